//! The watchdog for a hung disk, which returns neither data nor errors. The node fails `/live` after a
//! minute, and exits soon after. If the kernel cannot end the blocked process, its peers still see it as
//! down.

use crate::disk::DiskHandle;
use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// How long `/live` reports the hang before the process exits.
const EXIT_AFTER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for logging, since the log may be on the hung disk.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails with a reason if a disk call has been pending for too long.
pub(crate) fn check(pending_for: Duration, timeout: Duration) -> Result<(), String> {
    if pending_for < timeout {
        return Ok(());
    }
    Err(format!("the disk has not responded for {} s", pending_for.as_secs()))
}

/// Spawns the watchdog thread, which runs for the life of the process.
pub(crate) fn watch(disk: DiskHandle, timeout: Duration) -> io::Result<JoinHandle<()>> {
    Builder::new().name("disk-watchdog".to_owned()).spawn(move || {
        let mut hung_for = Duration::ZERO;
        // Count polls rather than elapsed time, so that a process that was suspended gets the full grace
        // period.
        while hung_for < EXIT_AFTER {
            std::thread::sleep(POLL_INTERVAL);
            hung_for = if check(disk.oldest_call_age(), timeout).is_err() {
                hung_for + POLL_INTERVAL
            } else {
                Duration::ZERO
            };
        }
        log_exit(disk.oldest_call_age());
        std::process::exit(1);
    })
}

/// Logs the reason for exiting, without blocking on a hung log.
fn log_exit(pending_for: Duration) {
    let (done, is_done) = mpsc::channel();
    let log_exit = move || {
        tracing::error!(
            "the disk has not responded for {} s; exiting; check the disk",
            pending_for.as_secs()
        );
        // The receiver is gone after the timeout.
        let _ = done.send(());
    };
    if Builder::new().spawn(log_exit).is_ok() {
        let _ = is_done.recv_timeout(LOG_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_hung_after_the_timeout() {
        let timeout = Duration::from_secs(60);
        assert_eq!(check(Duration::from_millis(59_999), timeout), Ok(()));
        assert_eq!(check(timeout, timeout), Err("the disk has not responded for 60 s".to_owned()));
    }
}
