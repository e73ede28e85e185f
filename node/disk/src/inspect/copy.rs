//! A temporary copy of a store's databases and log, for inspection. Volumes are copied one at a time.

use super::report::InspectError;
use crate::log_files::LOG_DIRECTORIES;
use crate::sled_trees::database::has_blobs;
use crate::space::Space;
use crate::table_store::{TABLE_DATABASES, VOLUMES};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Free space required beyond the copy, because sled writes while opening.
const SPARE_BYTES: u64 = 32 << 20;
/// sled's directory for large values.
const BLOBS: &str = "blobs";

/// The entries of a directory; none if it does not exist.
fn entries(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

/// A listing of a store's files.
#[derive(Debug, Default)]
pub(super) struct StoreFiles {
    dir: PathBuf,
    files: Vec<PathBuf>,
    /// Their total size.
    copied_bytes: u64,
    /// The total size of the volumes, and that of the largest.
    volume_bytes: u64,
    volume_bytes_max: u64,
    /// Whether any `blobs` directory has a value.
    pub has_blobs: bool,
}

impl StoreFiles {
    /// Lists the files of the databases and of the log, and measures the volumes.
    pub fn list(dir: &Path) -> io::Result<StoreFiles> {
        let mut store = StoreFiles { dir: dir.to_path_buf(), ..StoreFiles::default() };
        for part in TABLE_DATABASES.into_iter().chain(LOG_DIRECTORIES) {
            entries(&dir.join(part))?.iter().try_for_each(|entry| store.take(entry))?;
        }
        for volume in entries(&store.volumes())? {
            let bytes = fs::metadata(volume.path().join("db")).map_or(0, |file| file.len());
            store.volume_bytes += bytes;
            store.volume_bytes_max = store.volume_bytes_max.max(bytes);
        }
        Ok(store)
    }

    /// The size of the store.
    pub fn bytes(&self) -> u64 {
        self.copied_bytes + self.volume_bytes
    }

    /// The directory of the volumes.
    pub fn volumes(&self) -> PathBuf {
        self.dir.join(VOLUMES)
    }

    fn take(&mut self, entry: &fs::DirEntry) -> io::Result<()> {
        if entry.file_type()?.is_dir() {
            let is_blobs = entry.file_name() == BLOBS;
            self.has_blobs |= is_blobs && has_blobs(&entry.path())?;
        } else {
            self.copied_bytes += entry.metadata()?.len();
            self.files.push(entry.path());
        }
        Ok(())
    }
}

/// The directory that holds the copy, removed on drop.
#[derive(Debug)]
pub(super) struct Scratch {
    pub path: PathBuf,
}

impl Scratch {
    /// Copies a store into a new directory in `parent`, sharing blocks if the file system supports that.
    pub async fn copy(store: &StoreFiles, parent: &Path) -> Result<Scratch, InspectError> {
        let copy_failed = |error: &io::Error| InspectError::CopyFailed {
            scratch: parent.to_path_buf(),
            description: error.to_string(),
        };
        let space = Space::of(parent).map_err(|error| copy_failed(&error))?;
        let needed = store.copied_bytes + store.volume_bytes_max + SPARE_BYTES;
        let free = space.free_bytes;
        if needed > free {
            return Err(InspectError::NoSpace { scratch: parent.to_path_buf(), needed, free });
        }
        let name = format!(".anser-check-{}-{:x}", std::process::id(), fastrand::u64(..));
        let scratch = Scratch { path: parent.join(name) };
        let directories = TABLE_DATABASES.into_iter().chain(LOG_DIRECTORIES);
        let directories = directories.map(|part| fs::create_dir_all(scratch.path.join(part)));
        directories.collect::<io::Result<()>>().map_err(|error| copy_failed(&error))?;
        for file in &store.files {
            let target = scratch.path.join(file.strip_prefix(&store.dir).unwrap_or(file));
            let file = file.clone();
            let copied = tokio::task::spawn_blocking(move || fs::copy(file, target)).await;
            copied
                .unwrap_or_else(|error| Err(io::Error::other(error)))
                .map_err(|error| copy_failed(&error))?;
        }
        Ok(scratch)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // sled may still be writing here. Any leftover is recognizable by its name.
        let _ignored = fs::remove_dir_all(&self.path);
    }
}
