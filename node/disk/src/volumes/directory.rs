//! The directory of volumes: volume 17 is the sled database `store/volumes/17`.
//!
//! Deliberately absent: syncs after a deletion. A volume that reappears is unlisted, and is deleted again.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

const LOG_TARGET: &str = "anser_node::disk::volumes";

/// Names, lists and deletes the volumes of a store.
#[derive(Debug)]
pub(super) struct VolumeDirectory {
    path: PathBuf,
    next_id: AtomicU64,
}

impl VolumeDirectory {
    pub fn new(path: PathBuf) -> VolumeDirectory {
        VolumeDirectory { path, next_id: AtomicU64::new(0) }
    }

    pub fn path_of(&self, id: u64) -> PathBuf {
        self.path.join(id.to_string())
    }

    /// Allocates the ID of a new volume.
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Keeps [`VolumeDirectory::next_id`] above `id`.
    pub fn reserve(&self, id: u64) {
        self.next_id.fetch_max(id.saturating_add(1), Ordering::Relaxed);
    }

    /// The volumes that exist, whether they are listed or not.
    pub fn list(&self) -> io::Result<Vec<u64>> {
        let mut ids = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            ids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
        }
        Ok(ids)
    }

    /// Deletes a volume. After a failure, the next start tries again.
    pub fn delete(&self, id: u64) {
        let path = self.path_of(id);
        if let Err(error) = fs::remove_dir_all(&path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(target: LOG_TARGET, "cannot delete the obsolete volume {}: {error}", path.display());
        }
    }
}
