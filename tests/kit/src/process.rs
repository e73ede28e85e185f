//! Signals a test's processes, and tells whether they run.

use crate::platform::thread_states;
use crate::{SOON, Signal, wait_for};
use rustix::process::{Pid, kill_process};

/// Sends a signal to a process that the test started. After SIGSTOP, waits until the process has stopped.
pub fn signal(pid: u32, signal: Signal) {
    let process = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("a process id");
    // The process may already have exited.
    let _ = kill_process(process, signal);
    if signal == Signal::STOP {
        wait_for("the paused process has stopped", SOON, || is_stopped(pid));
    }
}

/// Whether a thread of the process has not exited. The main thread can be a zombie while other threads still
/// hold the process's ports and file locks.
pub fn is_alive(pid: u32) -> bool {
    !thread_states(pid).is_empty()
}

/// Whether every thread has stopped. After SIGSTOP, they all continue until one has handled the signal.
fn is_stopped(pid: u32) -> bool {
    thread_states(pid).into_iter().all(|state| state == 'T')
}
