//! A child process that cannot outlive its test or benchmark.

use crate::{STOP_WITHIN, Signal, is_alive, signal, wait_for};
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Lines printed from the end of a log after a failure.
const LOG_LINES_SHOWN: usize = 12;

/// A process that is killed on drop.
pub struct Running {
    child: Child,
    log: Option<PathBuf>,
}

impl Running {
    /// Starts `command` with the standard streams that it has.
    pub fn spawn(command: &mut Command) -> Running {
        Running { child: command.spawn().expect("the program starts"), log: None }
    }

    /// Starts `command`, and appends its output to `log`. A panic prints the end of the log.
    pub fn logged(command: &mut Command, log: PathBuf) -> Running {
        let open = || File::options().create(true).append(true).open(&log).expect("a log");
        let mut running = Running::spawn(command.stdin(Stdio::null()).stdout(open()).stderr(open()));
        running.log = Some(log);
        running
    }

    /// Sends SIGTERM, and asserts a clean exit.
    pub fn stop(mut self) {
        signal(self.id(), Signal::TERM);
        wait_for("the process exits", STOP_WITHIN, || !is_alive(self.id()));
        assert!(self.wait().expect("an exit status").success(), "the process did not exit cleanly");
    }
}

impl Deref for Running {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Running {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(log) = &self.log
            && std::thread::panicking()
        {
            show_log(log);
        }
    }
}

/// Prints the end of a log.
pub(crate) fn show_log(log: &Path) {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let end = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
    let thread = std::thread::current();
    let owner = thread.name().unwrap_or_default();
    // `eprintln!` can panic, and a second panic would abort before the other processes are ended.
    let _ = writeln!(io::stderr(), "--- {owner}: the end of {}\n{end}", log.display());
}
