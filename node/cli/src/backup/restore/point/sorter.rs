//! An external merge sort of events.
//!
//! Rounds are sorted already, but are not merged as they are: a generation has up to millions of small ones.

use super::events::{EventOrder, PointEvent};
use crate::backup::restore::scratch::{ScratchReader, ScratchWriter, encode};
use crate::failure::Failure;
use std::collections::BTreeMap;
use std::io;
use std::mem;
use std::path::{Path, PathBuf};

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

/// A file of events in ascending order.
pub(super) type SortedEvents = ScratchReader<PointEvent>;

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
            file = merge(mem::take(level), &self.scratch)?;
        }
        self.levels.push(vec![file]);
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<SortedEvents> {
        let mut file = self.spill()?;
        for mut level in self.levels.into_iter().filter(|level| !level.is_empty()) {
            level.push(file);
            file = merge(level, &self.scratch)?;
        }
        Ok(file)
    }

    fn spill(&mut self) -> io::Result<SortedEvents> {
        let mut output = ScratchWriter::new(&self.scratch)?;
        for encoded in mem::take(&mut self.buffer).into_values() {
            output.append(&encoded)?;
        }
        self.buffer_bytes = 0;
        output.finish()
    }
}

fn merge(mut inputs: Vec<SortedEvents>, scratch: &Path) -> io::Result<SortedEvents> {
    let mut output = ScratchWriter::new(scratch)?;
    // A file is either here, with its next event, or in `inputs`.
    let mut heads = BTreeMap::new();
    loop {
        while let Some(mut input) = inputs.pop() {
            if let Some(event) = input.next()? {
                let encoded = encode(&event)?;
                heads.insert(event.order, (encoded, input));
            }
        }
        let Some((_, (encoded, input))) = heads.pop_first() else { return output.finish() };
        output.append(&encoded)?;
        inputs.push(input);
    }
}
