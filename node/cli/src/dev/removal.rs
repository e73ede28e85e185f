//! Removes folders that may be large, beside nodes that write on the same disk. Where a large file is freed at once, many file systems let all
//! syncs wait for it.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// So much of a file is freed at a time.
const STEP_BYTES: u64 = 16 << 20;
/// Between two steps.
const PAUSE: Duration = Duration::from_millis(5);

/// Removes a folder and all that is in it.
pub(super) fn remove_gently(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            remove_gently(&entry.path())?;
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
    fn all_goes_and_what_links_lead_to_stays() {
        let root = tempfile::tempdir().unwrap();
        let (directory, kept) = (root.path().join("n5"), root.path().join("kept"));
        fs::create_dir_all(directory.join("data/log")).unwrap();
        fs::write(&kept, "x").unwrap();
        std::os::unix::fs::symlink(&kept, directory.join("link")).unwrap();
        let large = fs::File::create(directory.join("data/log/db")).unwrap();
        large.set_len(3 * STEP_BYTES + 1).unwrap();
        remove_gently(&directory).unwrap();
        assert!(!directory.exists());
        assert_eq!(fs::read(&kept).unwrap(), b"x");
    }
}
