//! Signals a test's processes, and inspects them through `/proc`.

use crate::{SOON, Signal, wait_for};
use rustix::process::{Pid, kill_process};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Samples per count of open file descriptors.
const SAMPLES: usize = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Sends a signal to a process that the test started. After SIGSTOP, waits until the process has stopped.
pub fn signal(pid: u32, signal: Signal) {
    let process = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("a process id");
    // The process may already have exited.
    let _ = kill_process(process, signal);
    if signal == Signal::STOP {
        wait_for("the paused process has stopped", SOON, || is_stopped(pid));
    }
}

fn directory(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

/// The states of the process's threads that have not exited, as letters of `ps`.
fn thread_states(pid: u32) -> impl Iterator<Item = char> {
    let tasks = fs::read_dir(directory(pid).join("task")).into_iter().flatten().flatten();
    let stats = tasks.filter_map(|task| fs::read_to_string(task.path().join("stat")).ok());
    // The state follows the name in parentheses; Z is a zombie and X is dead.
    let states = stats.filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next());
    states.filter(|state| !['Z', 'X'].contains(state))
}

/// Whether a thread of the process has not exited. The main thread can be a zombie while other threads still
/// hold the process's ports and file locks.
pub fn is_alive(pid: u32) -> bool {
    thread_states(pid).next().is_some()
}

/// Whether every thread has stopped. After SIGSTOP, they all continue until one has handled the signal.
fn is_stopped(pid: u32) -> bool {
    thread_states(pid).all(|state| state == 'T')
}

/// Counts open descriptors. Takes the minimum of several samples, to ignore files that are open only briefly.
pub fn descriptors(pid: u32) -> usize {
    descriptors_except(pid, |_| false)
}

/// Like [`descriptors`], but skips those of some files. The path of a deleted file does not exist.
pub fn descriptors_except(pid: u32, is_skipped: impl Fn(&Path) -> bool) -> usize {
    let looks = (0..SAMPLES).map(|_| {
        std::thread::sleep(SAMPLE_INTERVAL);
        let links = fs::read_dir(directory(pid).join("fd")).expect("a directory under /proc");
        let files = links.filter_map(|link| fs::read_link(link.ok()?.path()).ok());
        files.filter(|file| !is_skipped(file)).count()
    });
    looks.min().expect("at least one sample")
}

/// The number of a node's threads. Tokio's pool for blocking calls counts as at least one, since its first
/// thread starts only when the node polls its certificates.
pub fn threads(pid: u32) -> usize {
    let tasks = fs::read_dir(directory(pid).join("task")).expect("a directory under /proc").flatten();
    let names: Vec<_> = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok()).collect();
    names.len() + usize::from(!names.iter().any(|name| name.starts_with("tokio")))
}
