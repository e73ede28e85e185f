//! Signals a test's processes, and inspects them through `/proc`.

use super::Signal;
use rustix::process::{Pid, kill_process};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Samples per count of open file descriptors.
const SAMPLES: usize = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Sends a signal to a process that the test started.
pub fn signal(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("a process id");
    // The process may already have exited.
    let _ = kill_process(pid, signal);
}

fn directory(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

/// Whether the process exists and has not exited.
pub fn is_alive(pid: u32) -> bool {
    let stat = fs::read_to_string(directory(pid).join("stat")).unwrap_or_default();
    // The state follows the name in parentheses; Z is a zombie and X is dead.
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

/// Counts the entries of a directory under `/proc/PID`: `fd` for descriptors, `task` for threads.
pub fn proc_entries(pid: u32, what: &str) -> usize {
    fs::read_dir(directory(pid).join(what)).expect("a directory under /proc").count()
}

/// Counts open descriptors. Takes the minimum of several samples, to ignore files that are open only briefly.
pub fn descriptors(pid: u32) -> usize {
    let looks = (0..SAMPLES).map(|_| {
        std::thread::sleep(SAMPLE_INTERVAL);
        proc_entries(pid, "fd")
    });
    looks.min().expect("at least one sample")
}
