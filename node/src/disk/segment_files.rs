//! The commit log with `[storage] commit_log = "files"`: segment 17 is in `store/segments/17`.
//!
//! It is faster than the default log in sled: a group of the log takes one write and one `fdatasync` here. sled wakes four threads for
//! it, and waits for the disk twice. A segment that is no longer needed leaves its file to a later one, which then is written to
//! and synced without any change of the file system's own.
//!
//! Keeps: a damaged record that was durable is told from one that a crash has torn. Each record says how much was durable before it, and
//! a segment is ended before the next one is written to.
//! Deliberately absent: what records mean; that is the log's, in `actors/storage`.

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

/// The file that waits for the next segment.
const SPARE: &str = "spare";

/// See the module.
#[derive(Debug)]
pub(super) struct SegmentFiles {
    dir: PathBuf,
    files: RwLock<BTreeMap<u64, Arc<SegmentFile>>>,
    /// The one that was written to last: all others are durable. Held over writing and syncing.
    written: Mutex<Option<Arc<SegmentFile>>>,
    /// Whether there is a spare file. Held while that changes.
    has_spare: Mutex<bool>,
    is_broken: AtomicBool,
}

fn failed(error: io::Error) -> StoreError {
    StoreError::Failed(format!("the log: {error}"))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SegmentFiles {
    /// Opens those in a folder, if there are any, and reads them. What is damaged is told when it is walked: nobody may need it.
    pub fn open(dir: PathBuf) -> Result<SegmentFiles, StoreError> {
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
                files.insert(segment, Arc::new(SegmentFile::open(segment, entry.path())?));
            }
        }
        let last = files.iter().rev().find(|(_, file)| file.is_written()).map(|(segment, _)| *segment);
        files.range(..last.unwrap_or_default()).for_each(|(_, file)| file.check_ended());
        Ok(SegmentFiles {
            dir,
            files: RwLock::new(files),
            written: Mutex::new(None),
            has_spare: Mutex::new(has_spare),
            is_broken: AtomicBool::new(false),
        })
    }

    /// Writes, or syncs, unless that has failed before: what is left of it is not known.
    fn guard<T>(&self, change: impl FnOnce() -> io::Result<T>) -> Result<T, StoreError> {
        if self.is_broken.load(Ordering::Acquire) {
            return Err(StoreError::Failed("the log has failed before".into()));
        }
        change().map_err(|error| {
            self.give_up();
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

    /// Whether a segment has a file.
    pub fn has(&self, segment: u64) -> bool {
        self.files.read().unwrap_or_else(PoisonError::into_inner).contains_key(&segment)
    }

    /// The segments that there are.
    pub fn segments(&self) -> Vec<u64> {
        self.files.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        let spare = fs::metadata(self.dir.join(SPARE)).map_or(0, |spare| spare.len());
        self.all().iter().map(|(_, file)| file.bytes()).sum::<u64>() + spare
    }

    /// Makes a segment, durably.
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

    /// Writes a segment's next record; `key` is its number, big endian.
    pub fn append(&self, segment: u64, key: &[u8], content: &[u8]) -> Result<(), StoreError> {
        let file =
            self.file(segment).ok_or_else(|| StoreError::Failed(format!("segment {segment} is gone")))?;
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

    /// Makes durable what was written.
    pub fn sync(&self) -> Result<(), StoreError> {
        let written = lock(&self.written);
        self.guard(|| written.as_ref().map_or(Ok(()), |file| file.sync()))
    }

    /// Ends a segment, durably.
    pub fn end(&self, segment: u64) -> Result<(), StoreError> {
        let _alone = lock(&self.written);
        self.file(segment).map_or(Ok(()), |file| self.guard(|| file.end()))
    }

    /// The same of all.
    pub fn end_all(&self) -> Result<(), StoreError> {
        self.segments().into_iter().try_for_each(|segment| self.end(segment))
    }

    /// Visits a segment's records.
    pub fn walk(&self, segment: u64, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.file(segment)
            .map_or(Ok(()), |file| file.walk(&mut |number, content| visit(&number.to_be_bytes(), content)))
    }

    /// Removes a segment. Its file is kept for another one, if none is.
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

    /// Returns preallocated space to the file system: the spare file, and the unwritten end of each open segment.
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
    pub fn still(&self) -> impl Sized {
        (lock(&self.written), lock(&self.has_spare))
    }

    /// Whether a sync was issued for every record.
    #[cfg(test)]
    pub fn is_synced(&self) -> bool {
        self.all().iter().all(|(_, file)| file.is_synced())
    }

    /// The store has stopped: nothing more is written.
    pub fn give_up(&self) {
        self.is_broken.store(true, Ordering::Release);
        self.all().iter().for_each(|(_, file)| file.give_up());
    }
}
