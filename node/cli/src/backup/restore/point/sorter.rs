//! An external merge sort of events. Its files have no names, so they never outlive the process.
//!
//! Rounds are sorted already, but are not merged as they are: a generation has up to millions of small ones.

use super::events::{EventOrder, PointEvent};
use crate::failure::Failure;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::mem;
use std::path::PathBuf;

/// Most memory for the events that are not in a file yet.
pub(super) const BUFFER_BYTES_MAX: usize = 8 << 20;
/// The memory of a buffered event, beyond its encoding and its key.
const OVERHEAD_BYTES: usize = 320;
/// Most files that are merged at once.
const MERGED_FILES_MAX: usize = 32;

pub(super) struct EventSorter {
    scratch: PathBuf,
    buffer: BTreeMap<EventOrder, Vec<u8>>,
    buffer_bytes: usize,
    buffer_bytes_max: usize,
    /// Each file of a level is the merge of a full previous level.
    levels: Vec<Vec<SortedEvents>>,
}

/// A file of events in ascending order, each preceded by its length and its checksum.
pub(super) struct SortedEvents(BufReader<File>);

/// The failure for an I/O error of the sort.
pub(super) fn scratch_failure(error: io::Error) -> Failure {
    Failure::usage(format!(
        "cannot sort in temporary files: {error}; choose another directory with --scratch"
    ))
}

impl EventSorter {
    pub fn new(scratch: PathBuf, buffer_bytes_max: usize) -> EventSorter {
        EventSorter {
            scratch,
            buffer: BTreeMap::new(),
            buffer_bytes: 0,
            buffer_bytes_max,
            levels: Vec::new(),
        }
    }

    pub fn add(&mut self, event: PointEvent) -> io::Result<()> {
        let encoded = encode(&event)?;
        let key_bytes = event.order.place.key.as_ref().map_or(0, |key| key.as_bytes().len());
        self.buffer_bytes += OVERHEAD_BYTES + key_bytes + encoded.capacity();
        self.buffer.insert(event.order, encoded);
        if self.buffer_bytes < self.buffer_bytes_max {
            return Ok(());
        }
        let mut file = self.spill()?;
        for level in &mut self.levels {
            level.push(file);
            if level.len() < MERGED_FILES_MAX {
                return Ok(());
            }
            file = merge(mem::take(level), tempfile::tempfile_in(&self.scratch)?)?;
        }
        self.levels.push(vec![file]);
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<SortedEvents> {
        let mut file = self.spill()?;
        for mut level in self.levels.into_iter().filter(|level| !level.is_empty()) {
            level.push(file);
            file = merge(level, tempfile::tempfile_in(&self.scratch)?)?;
        }
        Ok(file)
    }

    fn spill(&mut self) -> io::Result<SortedEvents> {
        let mut output = BufWriter::new(tempfile::tempfile_in(&self.scratch)?);
        for encoded in mem::take(&mut self.buffer).into_values() {
            append(&mut output, &encoded)?;
        }
        self.buffer_bytes = 0;
        SortedEvents::rewound(output)
    }
}

impl SortedEvents {
    fn rewound(output: BufWriter<File>) -> io::Result<SortedEvents> {
        let mut file = output.into_inner()?;
        file.rewind()?;
        Ok(SortedEvents(BufReader::new(file)))
    }

    /// Another reader, from the first event on. It shares the file's position with this one.
    pub fn restart(&self) -> io::Result<SortedEvents> {
        let mut file = self.0.get_ref().try_clone()?;
        file.rewind()?;
        Ok(SortedEvents(BufReader::new(file)))
    }

    pub fn next(&mut self) -> io::Result<Option<PointEvent>> {
        if self.0.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let length = self.read_u32()?;
        let checksum = self.read_u32()?;
        let mut encoded = vec![0; length as usize];
        self.0.read_exact(&mut encoded)?;
        if crc32c::crc32c(&encoded) != checksum {
            return Err(io::Error::other("a file is corrupt"));
        }
        postcard::from_bytes(&encoded).map(Some).map_err(|error| io::Error::other(error.to_string()))
    }

    fn read_u32(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.0.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }
}

fn encode(event: &PointEvent) -> io::Result<Vec<u8>> {
    postcard::to_allocvec(event).map_err(|error| io::Error::other(error.to_string()))
}

fn append(output: &mut BufWriter<File>, encoded: &[u8]) -> io::Result<()> {
    output.write_all(&u32::try_from(encoded.len()).map_err(io::Error::other)?.to_le_bytes())?;
    output.write_all(&crc32c::crc32c(encoded).to_le_bytes())?;
    output.write_all(encoded)
}

fn merge(mut inputs: Vec<SortedEvents>, output: File) -> io::Result<SortedEvents> {
    let mut output = BufWriter::new(output);
    // A file is either here, with its next event, or in `inputs`.
    let mut heads = BTreeMap::new();
    loop {
        while let Some(mut input) = inputs.pop() {
            if let Some(event) = input.next()? {
                let encoded = encode(&event)?;
                heads.insert(event.order, (encoded, input));
            }
        }
        let Some((_, (encoded, input))) = heads.pop_first() else { return SortedEvents::rewound(output) };
        append(&mut output, &encoded)?;
        inputs.push(input);
    }
}
