//! The watchdog for a hung disk, which returns neither data nor errors. The node fails `/live` after a
//! minute, and exits soon after. If the kernel cannot end the blocked process, its peers still see it as
//! down.

use crate::disk::DiskHandle;
use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// No working disk takes this long for one call.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// How long `/live` reports the hang before the process exits.
const SAID_FOR: Duration = Duration::from_secs(10);
const LOOKS_EVERY: Duration = Duration::from_secs(1);
/// The timeout for logging, since the log may be on the hung disk.
const TOLD_WITHIN: Duration = Duration::from_secs(1);

/// Fails with a reason if a disk call has been pending for too long.
pub(crate) fn judge(lasts: Duration) -> Result<(), String> {
    if lasts < SILENT_MAX {
        return Ok(());
    }
    Err(format!("the disk has not responded for {} s", lasts.as_secs()))
}

/// Spawns the watchdog thread, which runs for the life of the process.
pub(crate) fn watch(disk: DiskHandle) -> io::Result<JoinHandle<()>> {
    Builder::new().name("silence".to_owned()).spawn(move || {
        let mut said = Duration::ZERO;
        // Count polls rather than elapsed time, so that a process that was suspended gets the full grace
        // period.
        while said < SAID_FOR {
            std::thread::sleep(LOOKS_EVERY);
            said = if judge(disk.silent_for()).is_err() { said + LOOKS_EVERY } else { Duration::ZERO };
        }
        tell(disk.silent_for());
        std::process::exit(1);
    })
}

/// Logs the reason for exiting, without blocking on a hung log.
fn tell(lasts: Duration) {
    let (told, is_told) = mpsc::channel();
    let tell = move || {
        tracing::error!("the disk has not responded for {} s; exiting; check the disk", lasts.as_secs());
        // The receiver is gone after the timeout.
        let _ = told.send(());
    };
    if Builder::new().spawn(tell).is_ok() {
        let _ = is_told.recv_timeout(TOLD_WITHIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_hung_after_a_minute() {
        assert_eq!(judge(Duration::from_millis(59_999)), Ok(()));
        assert_eq!(judge(SILENT_MAX), Err("the disk has not responded for 60 s".to_owned()));
    }
}
