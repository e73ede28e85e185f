//! Where a backup is written.
//!
//! Invariant: a regular file is replaced only by a complete and durable backup, and a file of a series never.
//! Until then the data goes to a [`Partial`] file, which is removed after any failure except SIGHUP, SIGKILL
//! or a machine crash. SIGHUP has no handler, since one would defeat `nohup`.

use super::partial::{self, Partial};
use super::series::Series;
use crate::bulk::sink::{self, write_failure};
use crate::failure::Failure;
use crate::files::{copy_secret_access, directory_of};
use crate::output;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Most names that a backup of a series tries, one per second.
const NAME_ATTEMPTS_MAX: usize = 10;

/// The destination of a backup that is being written.
pub(crate) enum Destination<'a> {
    /// Stdout, a pipe or a device, which is written directly.
    Stream,
    /// A temporary file that will be renamed to `path`.
    File { partial: Partial, path: PathBuf },
    /// A temporary file that will be renamed to `path`, or to a later name of the series if that is taken.
    Series { partial: Partial, path: PathBuf, series: &'a Series<'a> },
}

impl<'a> Destination<'a> {
    /// Opens the destination; `-` is stdout. A new file is readable only by its owner.
    /// Abandoned partial files are deleted first, since the backup may need their space.
    pub fn open(path: &Path, series: Option<&'a Series<'a>>) -> Result<(Destination<'a>, File), Failure> {
        if path.starts_with("s3:") && !Path::new("s3:").exists() {
            return Err(Failure::usage("this is a bucket; name a file, or pass --repository"));
        }
        if let Some(series) = series {
            partial::delete_abandoned(series.directory(), |name| series.contains(name));
            let (partial, file) = Partial::create(series.directory(), file_name(path)?)?;
            return Ok((Destination::Series { partial, path: path.to_owned(), series }, file));
        }
        let stream = if path == Path::new("-") {
            sink::stdout()?
        } else {
            match fs::metadata(path) {
                Ok(kind) if kind.is_dir() => return Err(Failure::usage("this is a directory; name a file")),
                Ok(kind) if kind.is_file() => return replacing(path),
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

    /// Gives the complete, synced backup its name. Returns that name for a backup of a series.
    pub fn commit(self) -> Result<Option<PathBuf>, Failure> {
        match self {
            Destination::Stream => Ok(None),
            Destination::File { partial, path } => {
                partial.rename(&path).map_err(|error| write_failure(&error))?;
                sync(directory_of(&path)).map(|()| None)
            }
            Destination::Series { partial, path, series } => {
                let path = add_to_series(partial, path, series)?;
                sync(series.directory()).map(|()| Some(path))
            }
        }
    }
}

/// Another job may have started in the same second, possibly for another cluster.
fn add_to_series(mut partial: Partial, mut path: PathBuf, series: &Series) -> Result<PathBuf, Failure> {
    for _ in 0..NAME_ATTEMPTS_MAX {
        match partial.rename_if_free(&path).map_err(|error| write_failure(&error))? {
            None => return Ok(path),
            Some(returned) => partial = returned,
        }
        std::thread::sleep(Duration::from_secs(1));
        path = series.at(SystemTime::now());
    }
    Err(Failure::usage("files with the current times exist already; check the clock; no file was changed"))
}

fn sync(directory: &Path) -> Result<(), Failure> {
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(|error| {
        Failure::usage(format!("the backup is complete, but its directory cannot be synced: {error}"))
    })
}

/// Whether `path` is `-` or another name of stdout, such as `/dev/fd/1`.
pub(crate) fn is_stdout(path: &Path) -> bool {
    let identity = |file: fs::Metadata| (file.dev(), file.ino());
    let stdout = sink::stdout().ok().and_then(|stdout| stdout.metadata().ok()).map(identity);
    path == Path::new("-") || fs::metadata(path).is_ok_and(|file| Some(identity(file)) == stdout)
}

/// Prepares the replacement of an existing file, or of the target of a symbolic link. It keeps the owner's
/// and the group's access if it can; that is no reason to go without a backup.
fn replacing<'a>(path: &Path) -> Result<(Destination<'a>, File), Failure> {
    let (destination, file) = beside(fs::canonicalize(path).map_err(Failure::usage)?)?;
    if let Err(error) = copy_secret_access(path, &file) {
        output::note(&format!("warning: {} will not keep its owner and mode: {error:#}", path.display()));
    }
    Ok((destination, file))
}

/// Creates the temporary file in the directory of `path`, since a rename cannot cross file systems.
fn beside<'a>(path: PathBuf) -> Result<(Destination<'a>, File), Failure> {
    let name = file_name(&path)?;
    let directory = directory_of(&path);
    partial::delete_abandoned(directory, |other| name == other);
    let (partial, file) = Partial::create(directory, name)?;
    Ok((Destination::File { partial, path }, file))
}

fn file_name(path: &Path) -> Result<&OsStr, Failure> {
    match path.file_name() {
        Some(name) if !path.as_os_str().as_encoded_bytes().ends_with(b"/") => Ok(name),
        _ => Err(Failure::usage("this is a directory; name a file")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn previous_file_is_replaced_only_by_a_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("nightly");
        let link = directory.path().join("latest");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let written = || {
            let (destination, mut file) = Destination::open(&link, None).unwrap();
            file.write_all(b"new").unwrap();
            destination
        };
        let state = || (fs::read_to_string(&path).unwrap(), fs::read_dir(directory.path()).unwrap().count());
        drop(written());
        assert_eq!(state(), ("old".to_owned(), 2));
        written().commit().unwrap();
        assert_eq!(state(), ("new".to_owned(), 2));
        assert!(link.is_symlink());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640, "only other users lose access");
    }

    #[test]
    fn jobs_of_one_second_keep_both_files_and_delete_an_abandoned_one() {
        let directory = tempfile::tempdir().unwrap();
        let pattern = directory.path().join("shop-{time}");
        let series = Series::of(&pattern).unwrap();
        let abandoned = directory.path().join("shop-29990101T000000Z.x1Y2z3.partial");
        fs::write(&abandoned, "").unwrap();
        let path = series.at(SystemTime::now());
        let jobs = ["first", "second"].map(|content| {
            let (destination, mut file) = Destination::open(&path, Some(&series)).unwrap();
            file.write_all(content.as_bytes()).unwrap();
            destination
        });
        assert!(!abandoned.exists(), "its space is free before the backup is written");
        let paths = jobs.map(|job| job.commit().unwrap().unwrap());
        assert_eq!(paths.map(|path| fs::read_to_string(path).unwrap()), ["first", "second"]);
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
            let failure = Destination::open(&directory.path().join(path), None).err().unwrap();
            assert!(failure.line.contains(expected), "{path}: {failure}");
        }
    }
}
