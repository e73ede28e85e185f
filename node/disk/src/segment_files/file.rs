//! The file of one commit log segment: appending, sealing and recovery. It is open only while being written
//! or read.

use super::record::{self, ALIGNED_BYTES, HEADER_BYTES, LABEL_BYTES, Label, RecordHeader};
use crate::durable::drop_page_cache;
use crate::retry::retry_transient;
use anser_storage::store::{StoreError, VALUE_BYTES_MAX};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The file grows by this many zero bytes at a time. Records then overwrite allocated blocks and need no
/// metadata update, which makes a sync a third faster.
const GROWTH_BYTES: u64 = 256 << 10;
/// Buffer size for scanning past the last intact record.
const WINDOW_BYTES: usize = 1 << 20;

/// One segment of the commit log.
#[derive(Debug)]
pub(super) struct SegmentFile {
    path: PathBuf,
    label: Label,
    /// Locked during writes and syncs.
    tail: Mutex<Tail>,
}

/// The write state of a segment.
#[derive(Debug, Default)]
struct Tail {
    /// `None` once the segment is sealed or found corrupt.
    file: Option<File>,
    end: Position,
    /// The number of durable records.
    durable: u32,
    /// The file size in bytes.
    length: u64,
    /// The corruption found on opening.
    damage: Option<&'static str>,
}

/// A position between two records.
#[derive(Clone, Copy, Debug)]
struct Position {
    /// The number of preceding records, which is also the next record's number.
    records: u32,
    /// The file offset of the next record.
    at: u64,
}

impl Default for Position {
    fn default() -> Position {
        Position { records: 0, at: LABEL_BYTES as u64 }
    }
}

impl Position {
    fn pass(&mut self, header: &RecordHeader) {
        self.records += 1;
        self.at += header.record_bytes();
    }
}

/// Reads and verifies records.
struct Reader<'a> {
    file: &'a File,
    label: Label,
    /// The content of the record read last.
    content: Vec<u8>,
}

impl Reader<'_> {
    /// Reads the record at `end` into `content`. Returns `None` unless it is intact.
    fn record(&mut self, end: Position) -> Result<Option<RecordHeader>, StoreError> {
        let mut head = [0; HEADER_BYTES];
        if !read(self.file, self.label.segment, end.at, &mut head)? {
            return Ok(None);
        }
        let header = RecordHeader::decode(&self.label, &head)
            .filter(|header| header.number == end.records && header.length <= VALUE_BYTES_MAX);
        let Some(header) = header else { return Ok(None) };
        self.content.resize(header.length, 0);
        let has_content =
            read(self.file, self.label.segment, end.at + HEADER_BYTES as u64, &mut self.content)?;
        Ok((has_content && header.matches_checksum(&self.content)).then_some(header))
    }

    /// Whether any header after `found` claims that more records were durable than were found.
    fn was_durable(&self, found: Position, length: u64) -> Result<bool, StoreError> {
        let mut window = vec![0; WINDOW_BYTES + HEADER_BYTES];
        for start in (found.at..length).step_by(WINDOW_BYTES) {
            let left = usize::try_from(length - start).unwrap_or(usize::MAX);
            let window = window.get_mut(..left.min(WINDOW_BYTES + HEADER_BYTES)).unwrap_or_default();
            read(self.file, self.label.segment, start, window)?;
            let heads = window.windows(HEADER_BYTES).step_by(ALIGNED_BYTES).filter_map(<[u8]>::first_chunk);
            let mut headers = heads.filter_map(|head| RecordHeader::decode(&self.label, head));
            if headers.any(|header| header.durable > found.records) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Fills `to` from offset `at`, retrying I/O errors. Returns `false` if the file is too short.
fn read(file: &File, segment: u64, at: u64, to: &mut [u8]) -> Result<bool, StoreError> {
    retry_transient(|| match file.read_exact_at(to, at) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(read_error(segment, &error)),
    })
}

/// Classifies a read error: only `EIO` may be transient.
fn read_error(segment: u64, error: &io::Error) -> StoreError {
    let message = format!("cannot read log segment {segment}: {error}");
    match error.raw_os_error() == Some(Errno::IO.raw_os_error()) {
        true => StoreError::Unreadable(message),
        false => StoreError::Failed(message),
    }
}

impl SegmentFile {
    /// Durably starts a segment. The file may still hold the records of an earlier one.
    pub fn begin(segment: u64, path: PathBuf) -> io::Result<SegmentFile> {
        let file = File::options().create(true).truncate(false).read(true).write(true).open(&path)?;
        let mut label = Label { segment, random: [0; 8] };
        getrandom::fill(&mut label.random).map_err(io::Error::other)?;
        file.write_all_at(&label.encode(), 0)?;
        file.sync_all()?;
        let length = file.metadata()?.len();
        Ok(SegmentFile {
            path,
            label,
            tail: Mutex::new(Tail { file: Some(file), length, ..Tail::default() }),
        })
    }

    /// Recovers a segment. Corruption is recorded and reported by [`SegmentFile::walk`], since the segment
    /// may be obsolete.
    ///
    /// The file is first synced and dropped from the page cache: a killed process's writes count as durable
    /// from now on, and a sync that failed in that process is not reported again. Data after the last intact
    /// record is a torn write, unless a later header says that it was durable.
    pub fn open(segment: u64, path: PathBuf) -> Result<SegmentFile, StoreError> {
        let failed = |error: io::Error| read_error(segment, &error);
        let file = File::options().read(true).write(true).open(&path).map_err(failed)?;
        let synced = file.sync_all();
        drop_page_cache(&file);
        synced.map_err(failed)?;
        let length = file.metadata().map_err(failed)?.len();
        let mut tail = Tail { length, ..Tail::default() };
        let mut head = [0; LABEL_BYTES];
        read(&file, segment, 0, &mut head)?;
        let Some(label) = Label::decode(segment, &head) else {
            tail.damage = Some("the label is corrupt");
            let label = Label { segment, random: [0; 8] };
            return Ok(SegmentFile { path, label, tail: Mutex::new(tail) });
        };
        let mut reader = Reader { file: &file, label, content: Vec::new() };
        let is_sealed = loop {
            match reader.record(tail.end)? {
                Some(header) if header.is_end() => break true,
                Some(header) => tail.end.pass(&header),
                None => break false,
            }
        };
        tail.durable = tail.end.records;
        if !is_sealed && reader.was_durable(tail.end, length)? {
            tail.damage = Some("a durable record is missing");
        } else if !is_sealed {
            tail.file = Some(file);
        }
        Ok(SegmentFile { path, label, tail: Mutex::new(tail) })
    }

    /// A segment that [`SegmentFile::open`] could not read.
    pub fn unreadable(segment: u64, path: PathBuf) -> SegmentFile {
        let tail = Tail { damage: Some("the file is unreadable"), ..Tail::default() };
        SegmentFile { path, label: Label { segment, random: [0; 8] }, tail: Mutex::new(tail) }
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The segment number.
    pub fn segment(&self) -> u64 {
        self.label.segment
    }

    /// Whether the segment has any records.
    pub fn is_written(&self) -> bool {
        self.tail().end.records > 0
    }

    /// The file size.
    pub fn bytes(&self) -> u64 {
        self.tail().length
    }

    /// Marks the segment as corrupt unless it is sealed. Call this if a later segment has records.
    pub fn require_sealed(&self) {
        let mut tail = self.tail();
        if tail.file.take().is_some() {
            tail.damage = Some("the last records are missing");
        }
    }

    /// Appends the next record. `key` must be its number.
    pub fn append(&self, key: &[u8], content: &[u8]) -> io::Result<()> {
        let mut tail = self.tail();
        let is_next = u64::from(tail.end.records).to_be_bytes() == key;
        if !is_next || content.is_empty() || content.len() > VALUE_BYTES_MAX {
            return Err(io::Error::other(format!("invalid record for log segment {}", self.segment())));
        }
        self.write(&mut tail, content)
    }

    fn write(&self, tail: &mut Tail, content: &[u8]) -> io::Result<()> {
        let Some(file) = &tail.file else {
            return Err(io::Error::other(format!("log segment {} is sealed", self.segment())));
        };
        let record = record::encode(&self.label, tail.end.records, tail.durable, content);
        let after = tail.end.at + record.len() as u64;
        if after > tail.length {
            let longer = vec![0; usize::try_from(after - tail.length + GROWTH_BYTES).unwrap_or_default()];
            file.write_all_at(&longer, tail.length)?;
            tail.length += longer.len() as u64;
        }
        file.write_all_at(&record, tail.end.at)?;
        tail.end = Position { records: tail.end.records + 1, at: after };
        Ok(())
    }

    /// Makes all appended records durable.
    pub fn sync(&self) -> io::Result<()> {
        let mut tail = self.tail();
        if let Some(file) = &tail.file
            && tail.durable < tail.end.records
        {
            file.sync_data()?;
            tail.durable = tail.end.records;
        }
        Ok(())
    }

    /// Durably seals the segment, and truncates excess preallocated space.
    pub fn seal(&self) -> io::Result<()> {
        let mut tail = self.tail();
        let records = tail.end.records;
        if tail.file.is_some() {
            self.write(&mut tail, &[])?;
        }
        if let Some(file) = &tail.file {
            file.sync_data()?;
            if tail.end.at + GROWTH_BYTES < tail.length {
                file.set_len(tail.end.at)?;
                tail.length = tail.end.at;
            }
            // Close only on success: after a failure, `disable_writes` needs the descriptor.
            tail.file = None;
            tail.end.records = records;
            tail.durable = records;
        }
        Ok(())
    }

    /// Drops unwritten data from the page cache; see [`drop_page_cache`].
    pub fn disable_writes(&self) {
        self.tail().file.iter().for_each(drop_page_cache);
    }

    /// Truncates an open segment's file after its last record.
    pub fn trim(&self) -> io::Result<()> {
        let mut tail = self.tail();
        if let Some(file) = &tail.file
            && tail.end.at < tail.length
        {
            file.set_len(tail.end.at)?;
            tail.length = tail.end.at;
        }
        Ok(())
    }

    /// Whether a sync was issued for every record.
    #[cfg(test)]
    pub fn is_synced(&self) -> bool {
        let tail = self.tail();
        tail.durable == tail.end.records
    }

    /// Visits the records appended so far, with their numbers. Concurrent appends are allowed.
    pub fn walk(&self, visit: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>) -> Result<(), StoreError> {
        let damaged = |reason: &str| StoreError::Corrupt(format!("log segment {}: {reason}", self.segment()));
        let (records, damage) = {
            let tail = self.tail();
            (tail.end.records, tail.damage)
        };
        if let Some(reason) = damage {
            return Err(damaged(reason));
        }
        let file = File::open(&self.path).map_err(|error| read_error(self.segment(), &error))?;
        let mut reader = Reader { file: &file, label: self.label, content: Vec::new() };
        let mut end = Position::default();
        while end.records < records {
            let header = reader.record(end)?.ok_or_else(|| damaged("a record is corrupt"))?;
            if visit(u64::from(end.records), &reader.content).is_break() {
                break;
            }
            end.pass(&header);
        }
        Ok(())
    }
}
