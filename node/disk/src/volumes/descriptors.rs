//! A bounded cache of open volume files.
//!
//! The file that was opened first is closed first. Keys are hashed, so reads are spread over all volumes, and
//! tracking the recent ones would only add a write to each read.

use rustix::io::Errno;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};

#[derive(Debug, Default)]
struct OpenFiles {
    files: BTreeMap<u64, Arc<File>>,
    /// The volumes of `files`, in the order of opening.
    order: VecDeque<u64>,
}

/// The open files, by volume. A read keeps its file open even if the cache drops it.
#[derive(Debug)]
pub(super) struct Descriptors {
    open: RwLock<OpenFiles>,
    files_max: usize,
}

impl Descriptors {
    pub fn new(files_max: usize) -> Descriptors {
        Descriptors { open: RwLock::default(), files_max }
    }

    fn write(&self) -> RwLockWriteGuard<'_, OpenFiles> {
        self.open.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// A volume's file, if it is open. Never blocks.
    pub fn try_get(&self, id: u64) -> Option<Arc<File>> {
        self.open.try_read().ok()?.files.get(&id).cloned()
    }

    /// A volume's file. If the process is out of descriptors, the cache gives up its own.
    pub fn get(&self, id: u64, path: impl FnOnce() -> PathBuf) -> io::Result<Arc<File>> {
        let cached = self.open.read().unwrap_or_else(PoisonError::into_inner).files.get(&id).cloned();
        if let Some(file) = cached {
            return Ok(file);
        }
        let path = path();
        let file = Arc::new(match File::open(&path) {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                self.close_all();
                File::open(&path)?
            }
            opened => opened?,
        });
        let mut open = self.write();
        if open.files.insert(id, file.clone()).is_none() {
            open.order.push_back(id);
        }
        if open.order.len() > self.files_max
            && let Some(oldest) = open.order.pop_front()
        {
            open.files.remove(&oldest);
        }
        Ok(file)
    }

    /// Closes a volume's file, so that deleting it frees its space.
    pub fn close(&self, id: u64) {
        let mut open = self.write();
        if open.files.remove(&id).is_some() {
            open.order.retain(|other| *other != id);
        }
    }

    pub fn close_all(&self) {
        *self.write() = OpenFiles::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_file_is_closed_first() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let descriptors = Descriptors::new(2);
        let open_volumes = || Vec::from_iter((0..4).filter(|id| descriptors.try_get(*id).is_some()));
        let get = |id| descriptors.get(id, || file.path().to_path_buf()).unwrap();
        [0, 1, 0, 2].into_iter().for_each(|id| drop(get(id)));
        assert_eq!(open_volumes(), [1, 2]);
        descriptors.close(2);
        get(3);
        assert_eq!(open_volumes(), [1, 3]);
    }
}
