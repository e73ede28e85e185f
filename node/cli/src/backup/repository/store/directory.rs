//! Creates and lists the files of a repository in a directory.
//!
//! The library does neither well enough: its files are as readable as the umask allows, and its listing fails
//! at unusual names.

use crate::failure::Failure;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Most temporary files beside one file.
const LEFTOVERS_MAX: usize = 1000;
/// The mode bits of a directory that is meant for its group: setgid, and the group's read permission.
const SHARED_WITH_GROUP: u32 = 0o2040;

/// Creates the file `name` below `root`, whole and durably. Returns `false` if it exists.
pub(super) fn create(root: &Path, name: &str, content: &[u8]) -> io::Result<bool> {
    let path = root.join(name);
    let parent = path.parent().unwrap_or(root);
    fs::create_dir_all(parent)?;
    // A file gets the group of its own directory, which may be older than the root's setgid bit.
    let common_mode = fs::metadata(root)?.mode() & fs::metadata(parent)?.mode();
    let is_shared = common_mode & SHARED_WITH_GROUP == SHARED_WITH_GROUP;
    let (mut file, temporary) = create_temporary(&path, if is_shared { 0o640 } else { 0o600 })?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    let linked = written.and_then(|()| fs::hard_link(&temporary, &path));
    let _ignored = fs::remove_file(&temporary);
    let is_created = match linked {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        // The writer that has won has removed the temporary file.
        Err(error) if error.kind() == io::ErrorKind::NotFound && path.exists() => false,
        Err(error) => return Err(error),
    };
    // An attempt that was killed may have left the file or its directories unsynced.
    for directory in parent.ancestors().take_while(|directory| directory.starts_with(root)) {
        File::open(directory)?.sync_all()?;
    }
    remove_leftovers(&path);
    Ok(is_created)
}

fn create_temporary(path: &Path, mode: u32) -> io::Result<(File, PathBuf)> {
    for temporary in temporary_paths(path) {
        match OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            opened => return Ok((opened?, temporary)),
        }
    }
    Err(io::Error::other(format!("delete the temporary files {}#*", path.display())))
}

/// Removes the temporary files of killed writers. That is safe only once the file exists, since no running
/// writer can then publish its own.
pub(super) fn remove_leftovers(path: &Path) {
    for temporary in temporary_paths(path) {
        if fs::remove_file(temporary).is_err() {
            break;
        }
    }
}

fn temporary_paths(path: &Path) -> impl Iterator<Item = PathBuf> {
    (1..=LEFTOVERS_MAX).map(move |attempt| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!("#{attempt}"));
        PathBuf::from(name)
    })
}

/// The entries of a directory whose names can be parsed. A missing directory is empty, as in a bucket.
pub(super) async fn list<T: Send + 'static>(
    directory: PathBuf,
    parse: fn(&str) -> Option<T>,
) -> Result<Vec<(T, Metadata)>, Failure> {
    let list = move || match read_entries(&directory, parse) {
        Ok(entries) => Ok(entries),
        Err(error) if is_absent(&error) => Ok(Vec::new()),
        Err(error) => Err(Failure::usage(format!(
            "cannot list {}: {error}; check the directory's permissions",
            directory.display()
        ))),
    };
    tokio::task::spawn_blocking(list).await.map_err(Failure::bug)?
}

fn read_entries<T>(directory: &Path, parse: fn(&str) -> Option<T>) -> io::Result<Vec<(T, Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Some(name) = entry.file_name().to_str().and_then(parse) else { continue };
        match fs::metadata(entry.path()) {
            Ok(metadata) => entries.push((name, metadata)),
            // A writer has just deleted it, or it is a dangling link.
            Err(error) if is_absent(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(entries)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn segment_is_private_in_an_open_directory() {
        for (directory_mode, forbidden) in [(0o777, 0o077), (0o2775, 0o037)] {
            let root = tempfile::tempdir().unwrap();
            fs::set_permissions(root.path(), fs::Permissions::from_mode(directory_mode)).unwrap();
            assert!(create(root.path(), "1/2", b"first").unwrap());
            assert!(!create(root.path(), "1/2", b"second").unwrap());
            let path = root.path().join("1/2");
            assert_eq!(fs::read(&path).unwrap(), b"first");
            assert_eq!(fs::metadata(&path).unwrap().mode() & forbidden, 0);
            assert_eq!(fs::read_dir(root.path().join("1")).unwrap().count(), 1);
        }
    }

    #[test]
    fn older_generation_of_a_shared_directory_admits_no_other_group() {
        let root = tempfile::tempdir().unwrap();
        assert!(create(root.path(), "1/1", b"first").unwrap());
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o2750)).unwrap();
        assert!(create(root.path(), "1/2", b"second").unwrap());
        assert_eq!(fs::metadata(root.path().join("1/2")).unwrap().mode() & 0o077, 0);
    }
}
