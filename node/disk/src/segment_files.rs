//! The commit log with `[storage] commit_log = "files"`: segment 17 is the file `store/segments/17`.
//!
//! It is faster than the default log in sled: a group commit takes one write and one `fdatasync`, whereas
//! sled wakes four threads and waits for the disk twice. The file of a dropped segment is reused, so that
//! writes and syncs need no file system metadata updates.
//!
//! Invariant: corruption of a durable record is distinguishable from a write torn by a crash. Each record
//! stores the number of records that were durable before it, and a segment is sealed before the next is
//! written.
//!
//! Deliberately absent: the meaning of records, which `actors/storage` defines.

mod file;
mod record;
#[cfg(test)]
mod tests;

use super::durable::sync_dir;
use anser_storage::store::{StoreError, Visit};
use file::SegmentFile;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// The name of the file kept for reuse by the next segment.
const SPARE: &str = "spare";

/// All segment files of a store.
#[derive(Debug)]
pub(super) struct SegmentFiles {
    dir: PathBuf,
    files: RwLock<BTreeMap<u64, Arc<SegmentFile>>>,
    /// The segment written last; all others are durable. Locked during writes and syncs.
    written: Mutex<Option<Arc<SegmentFile>>>,
    /// Whether the spare file exists. Locked while it is renamed or removed.
    has_spare: Mutex<bool>,
    is_broken: AtomicBool,
}

fn failed(error: io::Error) -> StoreError {
    StoreError::Failed(format!("commit log: {error}"))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SegmentFiles {
    /// Opens and scans the segment files in `dir`, if it exists. Corruption is reported only when a segment
    /// is walked, since the segment may be obsolete.
    pub fn open(dir: PathBuf) -> Result<SegmentFiles, StoreError> {
        SegmentFiles::open_each(dir, SegmentFile::open)
    }

    /// Like [`SegmentFiles::open`], but a file with a persistent read error counts as corrupt.
    pub fn open_despite_read_errors(dir: PathBuf) -> Result<SegmentFiles, StoreError> {
        SegmentFiles::open_each(dir, |segment, path| match SegmentFile::open(segment, path.clone()) {
            Err(StoreError::Unreadable(_)) => Ok(SegmentFile::unreadable(segment, path)),
            opened => opened,
        })
    }

    fn open_each(
        dir: PathBuf,
        open: impl Fn(u64, PathBuf) -> Result<SegmentFile, StoreError>,
    ) -> Result<SegmentFiles, StoreError> {
        let mut files = BTreeMap::new();
        let mut has_spare = false;
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries.and_then(Iterator::collect).map_err(failed)?,
        };
        for entry in entries {
            let name = entry.file_name();
            has_spare |= name == SPARE;
            if let Some(segment) = name.to_str().and_then(|name| name.parse().ok()) {
                files.insert(segment, Arc::new(open(segment, entry.path())?));
            }
        }
        let last = files.iter().rev().find(|(_, file)| file.is_written()).map(|(segment, _)| *segment);
        files.range(..last.unwrap_or_default()).for_each(|(_, file)| file.require_sealed());
        Ok(SegmentFiles {
            dir,
            files: RwLock::new(files),
            written: Mutex::new(None),
            has_spare: Mutex::new(has_spare),
            is_broken: AtomicBool::new(false),
        })
    }

    /// Runs a write or sync, unless an earlier one failed and left the files in an unknown state.
    fn guard<T>(&self, change: impl FnOnce() -> io::Result<T>) -> Result<T, StoreError> {
        if self.is_broken.load(Ordering::Acquire) {
            return Err(StoreError::Failed("an earlier commit log write failed".into()));
        }
        change().map_err(|error| {
            self.disable_writes();
            failed(error)
        })
    }

    fn all(&self) -> Vec<(u64, Arc<SegmentFile>)> {
        let files = self.files.read().unwrap_or_else(PoisonError::into_inner);
        files.iter().map(|(segment, file)| (*segment, file.clone())).collect()
    }

    fn file(&self, segment: u64) -> Option<Arc<SegmentFile>> {
        self.files.read().unwrap_or_else(PoisonError::into_inner).get(&segment).cloned()
    }

    pub fn has(&self, segment: u64) -> bool {
        self.files.read().unwrap_or_else(PoisonError::into_inner).contains_key(&segment)
    }

    /// The segment numbers, in ascending order.
    pub fn segments(&self) -> Vec<u64> {
        self.files.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    /// The total size of the files, including the spare.
    pub fn bytes(&self) -> u64 {
        let spare = fs::metadata(self.dir.join(SPARE)).map_or(0, |spare| spare.len());
        self.all().iter().map(|(_, file)| file.bytes()).sum::<u64>() + spare
    }

    /// Durably creates a segment.
    pub fn begin(&self, segment: u64) -> Result<(), StoreError> {
        let begun = self.guard(|| {
            let mut has_spare = lock(&self.has_spare);
            let path = self.dir.join(segment.to_string());
            if *has_spare {
                fs::rename(self.dir.join(SPARE), &path)?;
                *has_spare = false;
            } else if self.segments().is_empty() {
                fs::create_dir_all(&self.dir)?;
                self.dir.parent().map_or(Ok(()), sync_dir)?;
            }
            let begun = SegmentFile::begin(segment, path)?;
            sync_dir(&self.dir)?;
            Ok(begun)
        })?;
        self.files.write().unwrap_or_else(PoisonError::into_inner).insert(segment, Arc::new(begun));
        Ok(())
    }

    /// Appends a record to a segment. `key` is the record's number, in big-endian order.
    pub fn append(&self, segment: u64, key: &[u8], content: &[u8]) -> Result<(), StoreError> {
        let file = self
            .file(segment)
            .ok_or_else(|| StoreError::Failed(format!("log segment {segment} does not exist")))?;
        let mut written = lock(&self.written);
        self.guard(|| {
            if let Some(before) = written.as_ref().filter(|before| before.segment() != segment) {
                before.sync()?;
            }
            file.append(key, content)
        })?;
        *written = Some(file);
        Ok(())
    }

    /// Makes all appended records durable.
    pub fn sync(&self) -> Result<(), StoreError> {
        let written = lock(&self.written);
        self.guard(|| written.as_ref().map_or(Ok(()), |file| file.sync()))
    }

    /// Durably seals a segment.
    pub fn seal(&self, segment: u64) -> Result<(), StoreError> {
        let _alone = lock(&self.written);
        self.file(segment).map_or(Ok(()), |file| self.guard(|| file.seal()))
    }

    /// Durably seals all segments.
    pub fn seal_all(&self) -> Result<(), StoreError> {
        self.segments().into_iter().try_for_each(|segment| self.seal(segment))
    }

    /// Visits a segment's records.
    pub fn walk(&self, segment: u64, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.file(segment)
            .map_or(Ok(()), |file| file.walk(&mut |number, content| visit(&number.to_be_bytes(), content)))
    }

    /// Removes a segment. Its file becomes the spare, unless one exists.
    pub fn remove(&self, segment: u64) -> Result<(), StoreError> {
        self.guard(|| {
            let mut has_spare = lock(&self.has_spare);
            let path = self.dir.join(segment.to_string());
            match *has_spare {
                true => fs::remove_file(path)?,
                false => fs::rename(path, self.dir.join(SPARE))?,
            }
            *has_spare = true;
            Ok(())
        })?;
        self.files.write().unwrap_or_else(PoisonError::into_inner).remove(&segment);
        Ok(())
    }

    /// Returns preallocated space to the file system: the spare file, and the unwritten end of each open
    /// segment.
    pub fn trim(&self) -> Result<(), StoreError> {
        self.guard(|| {
            let mut has_spare = lock(&self.has_spare);
            if std::mem::take(&mut *has_spare) {
                fs::remove_file(self.dir.join(SPARE))?;
            }
            self.all().iter().try_for_each(|(_, file)| file.trim())
        })
    }

    /// No file is written, synced, created or removed while this is held.
    #[cfg(test)]
    pub fn freeze(&self) -> impl Sized {
        (lock(&self.written), lock(&self.has_spare))
    }

    /// Whether a sync was issued for every record.
    #[cfg(test)]
    pub fn is_synced(&self) -> bool {
        self.all().iter().all(|(_, file)| file.is_synced())
    }

    /// Disables all further writes, and drops unwritten data from the page cache.
    pub fn disable_writes(&self) {
        self.is_broken.store(true, Ordering::Release);
        self.all().iter().for_each(|(_, file)| file.disable_writes());
    }
}
