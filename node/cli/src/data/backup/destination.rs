//! Where a backup is written.
//!
//! Invariant: a regular file is replaced only by a complete and durable backup. Until then the data goes to
//! `FILE.RANDOM.partial`, which is removed after any failure except SIGHUP, SIGKILL or a machine crash.
//! SIGHUP has no handler, since one would defeat `nohup`.

use crate::data::sink::{self, write_failure};
use crate::failure::Failure;
use std::fs::{self, File};
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tempfile::TempPath;

/// The destination of a backup that is being written.
pub(super) enum Destination {
    /// Stdout, a pipe or a device, which is written directly.
    Stream,
    /// A temporary file that will be renamed to `path`.
    File { partial: TempPath, path: PathBuf },
}

impl Destination {
    /// Opens the destination; `-` is stdout. A new file is readable only by its owner.
    pub fn open(path: &Path) -> Result<(Destination, File), Failure> {
        let stream = if path == Path::new("-") {
            sink::stdout()?
        } else {
            match fs::metadata(path) {
                Ok(kind) if kind.is_dir() => return Err(Failure::usage("this is a directory; name a file")),
                // The target of a symbolic link is replaced, not the link.
                Ok(kind) if kind.is_file() => return beside(fs::canonicalize(path).map_err(Failure::usage)?),
                Ok(_) => File::options().write(true).open(path).map_err(|error| write_failure(&error))?,
                Err(error) if error.kind() == ErrorKind::NotFound && path.is_symlink() => {
                    return Err(Failure::usage("this is a symbolic link to a missing file; name its target"));
                }
                Err(error) if error.kind() == ErrorKind::NotFound => return beside(path.to_owned()),
                Err(error) => return Err(write_failure(&error)),
            }
        };
        if stream.is_terminal() {
            return Err(Failure::usage("a backup is binary; name a file, or redirect stdout"));
        }
        Ok((Destination::Stream, stream))
    }

    /// Gives the complete, synced backup its name.
    pub fn commit(self) -> Result<(), Failure> {
        let Destination::File { partial, path } = self else { return Ok(()) };
        partial.persist(&path).map_err(|failed| write_failure(&failed.error))?;
        File::open(directory_of(&path)).and_then(|directory| directory.sync_all()).map_err(|error| {
            Failure::usage(format!("the backup is complete, but its directory cannot be synced: {error}"))
        })
    }
}

/// Whether `path` is `-` or another name of stdout, such as `/dev/fd/1`.
pub(super) fn is_stdout(path: &Path) -> bool {
    let identity = |file: fs::Metadata| (file.dev(), file.ino());
    let stdout = sink::stdout().ok().and_then(|stdout| stdout.metadata().ok()).map(identity);
    path == Path::new("-") || fs::metadata(path).is_ok_and(|file| Some(identity(file)) == stdout)
}

/// Creates the temporary file in the directory of `path`, since a rename cannot cross file systems.
fn beside(path: PathBuf) -> Result<(Destination, File), Failure> {
    let name = path.file_name().filter(|_| !path.as_os_str().as_encoded_bytes().ends_with(b"/"));
    let mut prefix = name.ok_or_else(|| Failure::usage("this is a directory; name a file"))?.to_owned();
    prefix.push(".");
    let directory = directory_of(&path);
    let created = tempfile::Builder::new().prefix(&prefix).suffix(".partial").tempfile_in(directory);
    let (file, partial) = created
        .map_err(|error| Failure::usage(format!("cannot create a temporary file: {error}")))?
        .into_parts();
    Ok((Destination::File { partial, path }, file))
}

pub(super) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn previous_file_is_replaced_only_by_a_commit() {
        let directory = tempfile::tempdir().unwrap();
        let (path, link) = (directory.path().join("nightly"), directory.path().join("latest"));
        fs::write(&path, "old").unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let written = || {
            let (destination, mut file) = Destination::open(&link).unwrap();
            file.write_all(b"new").unwrap();
            destination
        };
        let state = || (fs::read_to_string(&path).unwrap(), fs::read_dir(directory.path()).unwrap().count());
        drop(written());
        assert_eq!(state(), ("old".to_owned(), 2));
        written().commit().unwrap();
        assert_eq!(state(), ("new".to_owned(), 2));
        assert!(link.is_symlink());
    }

    #[test]
    fn directories_and_dangling_links_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("unmounted/nightly", directory.path().join("link")).unwrap();
        for (path, expected) in [
            ("", "is a directory"),
            ("new/", "is a directory"),
            ("new/file", "cannot create"),
            ("link", "missing file"),
        ] {
            let failure = Destination::open(&directory.path().join(path)).err().unwrap();
            assert!(failure.line.contains(expected), "{path}: {failure}");
        }
    }
}
