//! The files that hold frames, as raw bytes: the commit log, the second copies of the slots, and the tail.

use super::frame::{FRAME_BYTES_MAX, Salt};
use super::tree_store::StoreError;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

/// A file that holds frames. It is displayed as its path within the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogFile {
    /// The file of the log database, with segments and the first copy of each slot.
    Database,
    /// A segment that has its own file.
    Segment(u64),
    /// The second copy of a slot, by the name of its cell.
    Slot(u8),
    /// The tail for the records that a start has recovered.
    StartTail,
    /// The tail for the records of a segment that was written since.
    Tail(u64),
}

impl LogFile {
    /// Identifies a file by its directory within the store, and its name.
    pub fn parse(directory: &str, name: &str) -> Option<LogFile> {
        match (directory, name) {
            ("log", "db") => Some(LogFile::Database),
            ("segments", _) => name.parse().ok().map(LogFile::Segment),
            ("slots", _) => name.parse().ok().map(LogFile::Slot),
            ("tail", "start") => Some(LogFile::StartTail),
            ("tail", _) => name.parse().ok().map(LogFile::Tail),
            _ => None,
        }
    }

    /// Whether the file holds log records.
    pub fn has_records(self) -> bool {
        matches!(self, LogFile::Database | LogFile::Segment(_))
    }
}

impl fmt::Display for LogFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogFile::Database => f.write_str("log/db"),
            LogFile::Segment(segment) => write!(f, "segments/{segment}"),
            LogFile::Slot(name) => write!(f, "slots/{name}"),
            LogFile::StartTail => f.write_str("tail/start"),
            LogFile::Tail(segment) => write!(f, "tail/{segment}"),
        }
    }
}

/// Raw access to the files. Those with log records are only read.
pub trait LogFiles {
    /// The existing files.
    fn list(&self) -> Result<Vec<LogFile>, StoreError>;
    /// Reads `bytes_max` bytes, or up to the end of the file. Bytes that stay unreadable are zero.
    fn read(&mut self, file: LogFile, offset: u64, bytes_max: usize) -> Result<Vec<u8>, StoreError>;
    /// Atomically and durably creates or replaces a file.
    fn replace(&mut self, file: LogFile, content: &[u8]) -> Result<(), StoreError>;
    /// Deletes a file, if it exists.
    fn delete(&mut self, file: LogFile) -> Result<(), StoreError>;
}

/// The directory's salt, or `None` if its log is not protected. Each slot copy and each tail file starts
/// with the salt. The majority decides, since a misdirected write may come from another directory.
pub fn find_salt(files: &mut impl LogFiles) -> Result<Option<Salt>, StoreError> {
    let mut votes: BTreeMap<Salt, u32> = BTreeMap::new();
    for file in files.list()? {
        if !file.has_records()
            && let Some(salt) = Salt::of_frame(&files.read(file, 0, FRAME_BYTES_MAX)?)
        {
            *votes.entry(salt).or_default() += 1;
        }
    }
    Ok(votes.into_iter().max_by_key(|(_, count)| *count).map(|(salt, _)| salt))
}

/// Files in memory, for simulations.
pub type MemoryLogFiles = BTreeMap<LogFile, Vec<u8>>;

impl LogFiles for MemoryLogFiles {
    fn list(&self) -> Result<Vec<LogFile>, StoreError> {
        Ok(self.keys().copied().collect())
    }

    fn read(&mut self, file: LogFile, offset: u64, bytes_max: usize) -> Result<Vec<u8>, StoreError> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let rest = self.get(&file).and_then(|content| content.get(offset..)).unwrap_or_default();
        Ok(rest.get(..bytes_max).unwrap_or(rest).to_vec())
    }

    fn replace(&mut self, file: LogFile, content: &[u8]) -> Result<(), StoreError> {
        self.insert(file, content.to_vec());
        Ok(())
    }

    fn delete(&mut self, file: LogFile) -> Result<(), StoreError> {
        self.remove(&file);
        Ok(())
    }
}
