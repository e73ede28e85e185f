//! Collects what the files of a protected log still hold: intact records, slots, and statements of what was
//! durable. It keeps only unflushed records, which [`crate::LOG_PER_MEMTABLE`] bounds, and writes nothing.

use super::damage::LogDamage;
use super::slots::{FoundSlots, SlotValue};
use crate::store::cell;
use crate::store::frame::{
    FRAME_BYTES_MAX, Frame, FrameScanner, LogEnds, PartialValue, RecordKey, Salt, SlotGenerations, ValuePart,
};
use crate::store::log::LogEntry;
use crate::store::log_files::{LogFile, LogFiles};
use crate::store::manifest::Manifest;
use crate::store::protection::{SegmentSeals, raise};
use crate::store::tree_store::StoreError;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;
use anser_machine::{LogRecord, Lsn};
use bytes::Bytes;

/// The bytes of a file that are in memory at a time.
const WINDOW_BYTES: usize = 2 << 20;

/// A lower bound on what was durable.
#[derive(Clone, Debug, Default)]
pub struct DurablePosition {
    /// The last durable LSN of each shard.
    pub lsns: LogEnds,
    /// The last durable write of each slot.
    pub slots: SlotGenerations,
}

impl DurablePosition {
    /// Adds the first `shards` shards. Each then learns of an unknown end, even if no file mentions it.
    pub fn with_shards(mut self, shards: u32) -> DurablePosition {
        for shard in 0..shards {
            raise(&mut self.lsns, shard, 0);
        }
        self
    }
}

/// Identifies one append of a record. A relocated record has several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RecordPlace {
    shard: u32,
    lsn: Lsn,
    segment: u64,
}

/// Whether the records of a segment count. A start writes its segments before the manifest lists them.
pub(super) fn is_live(manifest: &Manifest, segment: u64) -> bool {
    segment >= manifest.next_segment || manifest.segments.contains(&segment)
}

/// The contents of the files.
#[derive(Debug)]
pub struct LogSurvey {
    pub(super) salt: Salt,
    pub(super) manifest: Manifest,
    records: BTreeMap<RecordPlace, Bytes>,
    partial: BTreeMap<RecordPlace, PartialValue>,
    pub(super) keys: Vec<RecordKey>,
    pub(super) durable: DurablePosition,
    pub(super) first_copies: FoundSlots,
    pub(super) second_copies: FoundSlots,
    /// Whether the tail file of the previous start is intact.
    pub(super) has_tail: bool,
    /// A segment number that no frame has.
    pub(super) next_segment: u64,
    /// The damage found so far.
    pub damage: Vec<LogDamage>,
}

impl LogSurvey {
    /// Scans all files. `durable` is what the caller knows from elsewhere.
    pub fn read(
        files: &mut impl LogFiles,
        salt: Salt,
        manifest: Manifest,
        durable: DurablePosition,
    ) -> Result<LogSurvey, StoreError> {
        let mut survey = LogSurvey {
            salt,
            next_segment: manifest.next_segment,
            manifest,
            records: BTreeMap::new(),
            partial: BTreeMap::new(),
            keys: Vec::new(),
            durable,
            first_copies: FoundSlots::default(),
            second_copies: FoundSlots::default(),
            has_tail: false,
            damage: Vec::new(),
        };
        for file in files.list()? {
            survey.scan(files, file)?;
        }
        Ok(survey)
    }

    fn scan(&mut self, files: &mut impl LogFiles, file: LogFile) -> Result<(), StoreError> {
        let salt = self.salt;
        let mut scanner = FrameScanner::new(&salt);
        let mut offset: u64 = 0;
        let mut is_last = false;
        while !is_last {
            let window = files.read(file, offset, WINDOW_BYTES)?;
            is_last = window.len() < WINDOW_BYTES;
            // A frame that may extend beyond the window is left to the next one.
            let limit = if is_last { window.len() } else { WINDOW_BYTES - FRAME_BYTES_MAX };
            offset += scanner.scan(&window, limit, &mut |frame| self.add(file, frame)) as u64;
        }
        let is_replaced_atomically = matches!(file, LogFile::Slot(_) | LogFile::StartTail);
        let excused = if is_replaced_atomically { 0 } else { scanner.possibly_torn };
        if scanner.corrected > excused {
            self.damage.push(LogDamage::FlippedBits(file));
        }
        // That file is replaced atomically, so a power failure leaves nothing but frames in it.
        if file == LogFile::StartTail {
            self.has_tail = offset > 0 && scanner.frame_bytes == offset;
        }
        Ok(())
    }

    fn add(&mut self, file: LogFile, frame: Frame<'_>) {
        match frame {
            Frame::Record { segment, shard, lsn, part } => {
                self.next_segment = self.next_segment.max(segment.saturating_add(1));
                if lsn > self.manifest.flushed(shard) && is_live(&self.manifest, segment) {
                    self.add_part(RecordPlace { shard, lsn, segment }, part);
                }
            }
            Frame::Trailer(trailer) => {
                for (shard, end) in trailer.durable {
                    raise(&mut self.durable.lsns, shard, end);
                }
            }
            Frame::Slot { name, generation, hash, part } => {
                // A frame that a misdirected write has put elsewhere does not count as a copy.
                if file == LogFile::Database {
                    self.first_copies.add(name, generation, hash, part);
                } else if file == LogFile::Slot(name) {
                    self.second_copies.add(name, generation, hash, part);
                }
            }
            Frame::Keys(keys) => {
                for named in keys {
                    if named.lsn > self.manifest.flushed(named.shard) {
                        raise(&mut self.durable.lsns, named.shard, named.lsn.0);
                        self.keys.push(named);
                    }
                }
            }
            Frame::Generations(generations) => {
                for (name, generation) in generations {
                    raise(&mut self.durable.slots, name, generation);
                }
            }
        }
    }

    fn add_part(&mut self, place: RecordPlace, part: ValuePart<'_>) {
        // The free space of a database may hold further copies.
        let Entry::Vacant(record) = self.records.entry(place) else { return };
        if part.bytes.len() == part.total {
            record.insert(Bytes::copy_from_slice(part.bytes));
        } else if let Some(bytes) = self.partial.entry(place).or_default().add(part) {
            record.insert(bytes);
            self.partial.remove(&place);
        }
    }

    /// The newer copy of each slot, by the name of its cell.
    pub fn slots(&self) -> BTreeMap<u8, SlotValue> {
        let mut slots = self.first_copies.newest.clone();
        for (name, second) in &self.second_copies.newest {
            if second.generation > self.first_copies.generation(*name) {
                slots.insert(*name, second.clone());
            }
        }
        slots
    }

    pub(super) fn seals(&self) -> Option<SegmentSeals> {
        SegmentSeals::decode(&self.slots().get(&cell::SEALS)?.bytes)
    }

    /// The segments that the caller must replay, since they were written before the log was protected.
    pub fn unframed_segments(&self) -> Vec<u64> {
        let unframed = self.seals().unwrap_or_default().unframed;
        unframed.into_iter().filter(|segment| is_live(&self.manifest, *segment)).collect()
    }

    /// Adds a record of such a segment.
    pub fn add_unframed(&mut self, segment: u64, entry: LogEntry) {
        let LogEntry { shard, lsn, bytes } = entry;
        if lsn > self.manifest.flushed(shard) {
            self.records.insert(RecordPlace { shard, lsn, segment }, bytes);
        }
    }

    /// Takes the intact, unflushed records, by shard and in LSN order. They may have gaps.
    pub fn take_records(&mut self) -> BTreeMap<u32, Vec<LogRecord>> {
        let seals = self.seals().unwrap_or_default();
        let mut by_shard: BTreeMap<u32, Vec<LogRecord>> = BTreeMap::new();
        for (RecordPlace { shard, lsn, segment }, bytes) in core::mem::take(&mut self.records) {
            if seals.excludes(segment, shard, lsn) {
                continue;
            }
            // The newest segment wins, so that a shard sees a loss record again once it has seen it.
            let records = by_shard.entry(shard).or_default();
            records.pop_if(|last| last.lsn == lsn);
            records.push(LogRecord { lsn, bytes });
        }
        by_shard
    }
}
