//! One segment's file. It is open while it is written to or read.

use super::record::{self, ALIGNED_BYTES, HEADER_BYTES, Header, LABEL_BYTES, Label};
use crate::disk::durable::forget_unwritten;
use crate::disk::retry::retry_refused;
use anser_storage::store::{StoreError, VALUE_BYTES_MAX};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The file is made longer by so many bytes at a time, which are written as zeros: then the file system has nothing of its own to
/// write when records take their place, and a sync takes a third less time.
const LONGER_BYTES: u64 = 256 << 10;
/// What is looked through at a time.
const WINDOW_BYTES: usize = 1 << 20;

/// A segment of the log.
#[derive(Debug)]
pub(super) struct SegmentFile {
    path: PathBuf,
    label: Label,
    /// Held over writing and syncing.
    tail: Mutex<Tail>,
}

/// How far a segment has come.
#[derive(Debug, Default)]
struct Tail {
    /// There is none once the segment has ended, or is damaged.
    file: Option<File>,
    end: End,
    /// So many records are durable.
    durable: u32,
    /// Bytes of the file.
    length: u64,
    /// What is wrong with it.
    damage: Option<&'static str>,
}

/// A place behind some records.
#[derive(Clone, Copy, Debug)]
struct End {
    /// How many there are: the next one's number.
    records: u32,
    /// Where the next one goes.
    at: u64,
}

impl Default for End {
    fn default() -> End {
        End { records: 0, at: LABEL_BYTES as u64 }
    }
}

impl End {
    fn pass(&mut self, header: &Header) {
        self.records += 1;
        self.at += header.record_bytes();
    }
}

/// Reads a file's records.
struct Reader<'a> {
    file: &'a File,
    label: Label,
    /// The last one that was read.
    content: Vec<u8>,
}

impl Reader<'_> {
    /// The record there, if it is whole; its content is at hand then.
    fn record(&mut self, end: End) -> Result<Option<Header>, StoreError> {
        let mut head = [0; HEADER_BYTES];
        if !read(self.file, self.label.segment, end.at, &mut head)? {
            return Ok(None);
        }
        let header = Header::decode(&self.label, &head)
            .filter(|header| header.number == end.records && header.length <= VALUE_BYTES_MAX);
        let Some(header) = header else { return Ok(None) };
        self.content.resize(header.length, 0);
        let has_content =
            read(self.file, self.label.segment, end.at + HEADER_BYTES as u64, &mut self.content)?;
        Ok((has_content && header.fits(&self.content)).then_some(header))
    }

    /// Whether any record behind the end that was found says that more was durable.
    fn was_durable(&self, found: End, length: u64) -> Result<bool, StoreError> {
        let mut window = vec![0; WINDOW_BYTES + HEADER_BYTES];
        for start in (found.at..length).step_by(WINDOW_BYTES) {
            let left = usize::try_from(length - start).unwrap_or(usize::MAX);
            let window = window.get_mut(..left.min(WINDOW_BYTES + HEADER_BYTES)).unwrap_or_default();
            read(self.file, self.label.segment, start, window)?;
            let heads = window.windows(HEADER_BYTES).step_by(ALIGNED_BYTES).filter_map(<[u8]>::first_chunk);
            let mut headers = heads.filter_map(|head| Header::decode(&self.label, head));
            if headers.any(|header| header.durable > found.records) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether the file is so long. It is read again for a while where the disk refuses.
fn read(file: &File, segment: u64, at: u64, to: &mut [u8]) -> Result<bool, StoreError> {
    retry_refused(|| match file.read_exact_at(to, at) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(unread(segment, &error)),
    })
}

/// What an error of reading tells of what is stored.
fn unread(segment: u64, error: &io::Error) -> StoreError {
    let told = format!("segment {segment} of the log can't be read: {error}");
    match error.raw_os_error() == Some(Errno::IO.raw_os_error()) {
        true => StoreError::Unreadable(told),
        false => StoreError::Failed(told),
    }
}

impl SegmentFile {
    /// Begins a segment, durably. The file may have the content of another one.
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

    /// Reads a segment back. Damage is told to whoever reads it then, since nobody may need it.
    ///
    /// What a process that was killed had written is made durable before, and read from the disk: it is taken for durable from now on, and
    /// a sync that failed in that process is told to nobody again. Behind the last whole record may lie what a crash has torn: it was
    /// not durable then, or a later record would say so.
    pub fn open(segment: u64, path: PathBuf) -> Result<SegmentFile, StoreError> {
        let failed = |error: io::Error| unread(segment, &error);
        let file = File::options().read(true).write(true).open(&path).map_err(failed)?;
        let synced = file.sync_all();
        forget_unwritten(&file);
        synced.map_err(failed)?;
        let length = file.metadata().map_err(failed)?.len();
        let mut tail = Tail { length, ..Tail::default() };
        let mut head = [0; LABEL_BYTES];
        read(&file, segment, 0, &mut head)?;
        let Some(label) = Label::decode(segment, &head) else {
            tail.damage = Some("its label is damaged");
            let label = Label { segment, random: [0; 8] };
            return Ok(SegmentFile { path, label, tail: Mutex::new(tail) });
        };
        let mut reader = Reader { file: &file, label, content: Vec::new() };
        let is_ended = loop {
            match reader.record(tail.end)? {
                Some(header) if header.is_end() => break true,
                Some(header) => tail.end.pass(&header),
                None => break false,
            }
        };
        tail.durable = tail.end.records;
        if !is_ended && reader.was_durable(tail.end, length)? {
            tail.damage = Some("a record that was durable is not there");
        } else if !is_ended {
            tail.file = Some(file);
        }
        Ok(SegmentFile { path, label, tail: Mutex::new(tail) })
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Its number.
    pub fn segment(&self) -> u64 {
        self.label.segment
    }

    /// Whether it has any record.
    pub fn is_written(&self) -> bool {
        self.tail().end.records > 0
    }

    /// Bytes that it takes.
    pub fn bytes(&self) -> u64 {
        self.tail().length
    }

    /// A later segment was written to. This one must have ended before.
    pub fn check_ended(&self) {
        let mut tail = self.tail();
        if tail.file.take().is_some() {
            tail.damage = Some("its last records are not there");
        }
    }

    /// Writes the next record; `key` is its number.
    pub fn append(&self, key: &[u8], content: &[u8]) -> io::Result<()> {
        let mut tail = self.tail();
        let is_next = u64::from(tail.end.records).to_be_bytes() == key;
        if !is_next || content.is_empty() || content.len() > VALUE_BYTES_MAX {
            return Err(io::Error::other(format!("segment {} takes no such record", self.segment())));
        }
        self.write(&mut tail, content)
    }

    fn write(&self, tail: &mut Tail, content: &[u8]) -> io::Result<()> {
        let Some(file) = &tail.file else {
            return Err(io::Error::other(format!("segment {} has ended", self.segment())));
        };
        let record = record::encode(&self.label, tail.end.records, tail.durable, content);
        let after = tail.end.at + record.len() as u64;
        if after > tail.length {
            let longer = vec![0; usize::try_from(after - tail.length + LONGER_BYTES).unwrap_or_default()];
            file.write_all_at(&longer, tail.length)?;
            tail.length += longer.len() as u64;
        }
        file.write_all_at(&record, tail.end.at)?;
        tail.end = End { records: tail.end.records + 1, at: after };
        Ok(())
    }

    /// Makes durable what was written before.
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

    /// Ends the segment, durably, and gives back the room that it has not used.
    pub fn end(&self) -> io::Result<()> {
        let mut tail = self.tail();
        let records = tail.end.records;
        if tail.file.is_some() {
            self.write(&mut tail, &[])?;
        }
        if let Some(file) = &tail.file {
            file.sync_data()?;
            if tail.end.at + LONGER_BYTES < tail.length {
                file.set_len(tail.end.at)?;
                tail.length = tail.end.at;
            }
            // Not before: after a failure it is to be forgotten what could not be written.
            tail.file = None;
            (tail.end.records, tail.durable) = (records, records);
        }
        Ok(())
    }

    /// See [`forget_unwritten`].
    pub fn give_up(&self) {
        self.tail().file.iter().for_each(forget_unwritten);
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

    /// Visits the records that were written before, by their numbers. More may be written meanwhile.
    pub fn walk(&self, visit: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>) -> Result<(), StoreError> {
        let damaged =
            |what: &str| StoreError::Damaged(format!("segment {} of the log: {what}", self.segment()));
        let (records, damage) = {
            let tail = self.tail();
            (tail.end.records, tail.damage)
        };
        if let Some(what) = damage {
            return Err(damaged(what));
        }
        let file = File::open(&self.path).map_err(|error| unread(self.segment(), &error))?;
        let mut reader = Reader { file: &file, label: self.label, content: Vec::new() };
        let mut end = End::default();
        while end.records < records {
            let header = reader.record(end)?.ok_or_else(|| damaged("a record is damaged"))?;
            if visit(u64::from(end.records), &reader.content).is_break() {
                break;
            }
            end.pass(&header);
        }
        Ok(())
    }
}
