//! Deletes a large directory gradually, so as not to stall nodes on the same disk. On many file systems,
//! freeing a large file in one step blocks every fsync.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// Bytes by which a file is truncated in each step.
const STEP_BYTES: u64 = 16 << 20;
/// Delay between steps.
const PAUSE: Duration = Duration::from_millis(5);

/// Deletes a directory recursively, without following symbolic links.
pub(super) fn remove_gradually(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            remove_gradually(&entry.path())?;
            continue;
        }
        if kind.is_file() {
            shrink(&entry.path())?;
        }
        fs::remove_file(entry.path())?;
    }
    fs::remove_dir(directory)
}

fn shrink(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let mut bytes = file.metadata()?.len();
    while bytes > STEP_BYTES {
        bytes -= STEP_BYTES;
        file.set_len(bytes)?;
        thread::sleep(PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_everything_but_not_link_targets() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("n5");
        let kept = root.path().join("kept");
        fs::create_dir_all(directory.join("data/log")).unwrap();
        fs::write(&kept, "x").unwrap();
        std::os::unix::fs::symlink(&kept, directory.join("link")).unwrap();
        let large = fs::File::create(directory.join("data/log/db")).unwrap();
        large.set_len(3 * STEP_BYTES + 1).unwrap();
        remove_gradually(&directory).unwrap();
        assert!(!directory.exists());
        assert_eq!(fs::read(&kept).unwrap(), b"x");
    }
}
