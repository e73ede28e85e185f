//! A copy of a store's files, gone when it is dropped.

use super::report::InspectError;
use crate::disk::sled_trees::DATABASES;
use crate::disk::space::Space;
use crate::disk::store_trees::SEGMENTS;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Bytes that must stay free beside the copy, for what sled writes while it opens.
const ROOM_BYTES: u64 = 32 << 20;
/// Where sled would put large values.
const BLOBS: &str = "blobs";

/// The files of a store.
#[derive(Debug)]
pub(super) struct StoreFiles {
    dir: PathBuf,
    files: Vec<PathBuf>,
    /// Bytes of all.
    pub bytes: u64,
    /// Whether some of them are large values.
    pub has_blobs: bool,
}

impl StoreFiles {
    /// Lists them: those in the folders of its databases, and of the log.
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

/// A folder of its own for the copy.
#[derive(Debug)]
pub(super) struct Scratch {
    path: PathBuf,
}

impl Scratch {
    /// Copies a store below `parent`. Where the file system can, the copy shares its blocks.
    pub async fn copy(store: &StoreFiles, parent: &Path) -> Result<Scratch, InspectError> {
        let uncopied = |error: &io::Error| InspectError::Uncopied {
            scratch: parent.to_path_buf(),
            what: error.to_string(),
        };
        let space = Space::of(parent).map_err(|error| uncopied(&error))?;
        let (needed, free) = (store.bytes + ROOM_BYTES, space.free_bytes);
        if needed > free {
            return Err(InspectError::NoRoom { scratch: parent.to_path_buf(), needed, free });
        }
        let name = format!(".anser-check-{}-{:x}", std::process::id(), fastrand::u64(..));
        let scratch = Scratch { path: parent.join(name) };
        let directories = DATABASES.into_iter().chain([SEGMENTS]);
        let directories = directories.map(|part| fs::create_dir_all(scratch.path.join(part)));
        directories.collect::<io::Result<()>>().map_err(|error| uncopied(&error))?;
        for file in &store.files {
            let target = scratch.path.join(file.strip_prefix(&store.dir).unwrap_or(file));
            let file = file.clone();
            let copied = tokio::task::spawn_blocking(move || fs::copy(file, target)).await;
            copied.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(|error| uncopied(&error))?;
        }
        Ok(scratch)
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // sled may still be writing to it; what is left then has a name that tells what it is.
        let _ignored = fs::remove_dir_all(&self.path);
    }
}
