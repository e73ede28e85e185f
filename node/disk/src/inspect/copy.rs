//! A temporary copy of a store's files, for inspection.

use super::report::InspectError;
use crate::sled_trees::DATABASES;
use crate::space::Space;
use crate::store_trees::SEGMENTS;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Free space required beyond the copy, because sled writes while opening.
const SPARE_BYTES: u64 = 32 << 20;
/// sled's directory for large values.
const BLOBS: &str = "blobs";

/// A listing of a store's files.
#[derive(Debug)]
pub(super) struct StoreFiles {
    dir: PathBuf,
    files: Vec<PathBuf>,
    /// Total size.
    pub bytes: u64,
    /// Whether any `blobs` directory is non-empty.
    pub has_blobs: bool,
}

impl StoreFiles {
    /// Lists the files of both databases and of the log.
    pub fn list(dir: &Path) -> io::Result<StoreFiles> {
        let mut store = StoreFiles { dir: dir.to_path_buf(), files: Vec::new(), bytes: 0, has_blobs: false };
        for part in DATABASES.into_iter().chain([SEGMENTS]) {
            match fs::read_dir(dir.join(part)) {
                Err(error) if part == SEGMENTS && error.kind() == io::ErrorKind::NotFound => {}
                entries => entries?.try_for_each(|entry| store.take(&entry?))?,
            }
        }
        Ok(store)
    }

    fn take(&mut self, entry: &fs::DirEntry) -> io::Result<()> {
        if entry.file_type()?.is_dir() {
            let is_blobs = entry.file_name() == BLOBS;
            self.has_blobs |= is_blobs && fs::read_dir(entry.path())?.next().is_some();
        } else {
            self.bytes += entry.metadata()?.len();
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
        let needed = store.bytes + SPARE_BYTES;
        let free = space.free_bytes;
        if needed > free {
            return Err(InspectError::NoSpace { scratch: parent.to_path_buf(), needed, free });
        }
        let name = format!(".anser-check-{}-{:x}", std::process::id(), fastrand::u64(..));
        let scratch = Scratch { path: parent.join(name) };
        let directories = DATABASES.into_iter().chain([SEGMENTS]);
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
