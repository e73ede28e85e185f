//! Carries out a recovery plan. A segment that the tree store returns correctly is kept, and all other
//! records are appended to new segments. The tree store may therefore be the old one, or an empty one.
//!
//! Invariant: nothing is replaced or dropped before the tree store durably holds the whole plan.

use super::plan::RecoveryPlan;
use super::survey::is_live;
use crate::store::cell::{self, DurableCell, FramedSlot};
use crate::store::log::{self, Content, LogEntry, SegmentWriter};
use crate::store::log_files::{LogFile, LogFiles};
use crate::store::protection::{LogProtection, tail};
use crate::store::recovery::{RecoveredStore, Unflushed};
use crate::store::segments::{Segment, Segments};
use crate::store::tree_store::{StoreError, TreeName, TreeStore};
use alloc::vec::Vec;
use anser_machine::{LogRecord, Lsn};

/// A group of rewritten records is closed at this size.
const GROUP_BYTES: usize = 1 << 20;

/// A log that is ready for new segments.
#[derive(Debug)]
pub struct RestoredLog {
    /// Its segments and records. The caller must commit the manifest before it writes to the log.
    pub store: RecoveredStore,
    /// The state of its writer.
    pub protection: LogProtection,
}

impl RecoveryPlan {
    /// All records, each with its shard.
    fn all_records(&self) -> impl Iterator<Item = (u32, &LogRecord)> {
        self.records.iter().flat_map(|(shard, records)| records.iter().map(move |record| (*shard, record)))
    }

    /// Repairs the slot copies, and replaces the tail with one that names every record. The surveyed files
    /// must have been synced. Whatever then happens to the tree store costs no slot, and is not silent.
    pub fn rewrite_tail(&self, files: &mut impl LogFiles) -> Result<(), StoreError> {
        // The tail states that both copies are durable, so they come first.
        for (name, value) in &self.slots {
            if self.stale_copies.contains(name) {
                let copy = FramedSlot::new(self.salt, *name, value.generation, &value.bytes);
                files.replace(LogFile::Slot(*name), &copy.bytes())?;
            }
        }
        let generations = self.slots.iter().map(|(name, value)| (*name, value.generation)).collect();
        let entries = self.all_records().map(|(shard, record)| LogEntry {
            shard,
            lsn: record.lsn,
            bytes: &*record.bytes,
        });
        tail::rewrite(files, self.salt, generations, entries)
    }

    /// Makes `trees` hold the plan, after [`RecoveryPlan::rewrite_tail`]. `install` is called once they are
    /// complete and synced. If they are a new database, it must durably put that in place of the old one.
    pub fn restore(
        mut self,
        trees: &impl TreeStore,
        files: &mut impl LogFiles,
        install: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<RestoredLog, StoreError> {
        let names = trees.names()?;
        let mut segments = Segments::default();
        let mut kept = Vec::new();
        for name in &names {
            let TreeName::Log(segment) = *name else { continue };
            self.next_segment = self.next_segment.max(segment.saturating_add(1));
            if is_live(&self.manifest, segment)
                && let Some(summary) = self.verify_segment(trees, segment, &mut kept)?
            {
                *segments.entry(segment) = summary;
            }
        }
        kept.sort_unstable();

        let ends = self.records.iter().filter_map(|(shard, records)| Some((*shard, records.last()?.lsn.0)));
        let protection = LogProtection { salt: self.salt, durable: ends.collect() };
        self.next_segment = self.append_missing(trees, &protection, &kept, &mut segments)?;

        // The old list of segments stays in force until the caller commits the new one.
        let listed = segments.sealed();
        let sealed = [self.manifest.segments.as_slice(), listed.as_slice()].concat();
        self.seals.seal(&sealed, &protection.durable);
        self.seals.unframed.retain(|segment| listed.contains(segment));
        // A scan may find the new seals without the writes before them, unless those are synced first.
        trees.sync()?;
        let seals = self.write_slots(trees)?;
        trees.sync()?;
        install()?;

        files.replace(LogFile::Slot(seals.name), &seals.bytes())?;
        cell::sweep_tree(trees, TreeName::Slots)?;
        let mut manifest = self.manifest;
        manifest.segments = listed;
        manifest.next_segment = self.next_segment;
        for name in manifest.unlisted(&names) {
            trees.drop_tree(name)?;
        }
        let unflushed = Unflushed::of(self.records);
        let store = RecoveredStore { manifest, segments, unflushed, ..RecoveredStore::default() };
        Ok(RestoredLog { store, protection })
    }

    /// Returns the summary of a segment that replays only planned records, and adds those to `kept`.
    fn verify_segment(
        &self,
        trees: &impl TreeStore,
        segment: u64,
        kept: &mut Vec<(u32, Lsn)>,
    ) -> Result<Option<Segment>, StoreError> {
        let mut summary = Segment { sealed: true, ..Segment::default() };
        let mut found = Vec::new();
        let mut is_as_planned = true;
        let replayed = log::replay(trees, segment, &mut |entry| {
            let first_unflushed = self.manifest.flushed(entry.shard).0 + 1;
            let Some(index) = entry.lsn.0.checked_sub(first_unflushed) else { return };
            let planned = self.records.get(&entry.shard).and_then(|records| records.get(index as usize));
            is_as_planned &= planned.is_some_and(|record| record.bytes == entry.bytes);
            summary.add(entry.shard, entry.lsn, entry.bytes.len() as u64);
            found.push((entry.shard, entry.lsn));
        });
        match replayed {
            Ok(replayed) if is_as_planned => {
                kept.append(&mut found);
                Ok(Some(Segment { bytes: replayed.bytes, ..summary }))
            }
            Ok(_) | Err(StoreError::Corrupt(_) | StoreError::Unreadable(_)) => Ok(None),
            Err(failed @ StoreError::Failed(_)) => Err(failed),
        }
    }

    /// Appends the records that are not `kept` to new segments. Returns the next unused segment number.
    fn append_missing(
        &self,
        trees: &impl TreeStore,
        protection: &LogProtection,
        kept: &[(u32, Lsn)],
        segments: &mut Segments,
    ) -> Result<u64, StoreError> {
        let mut missing = self
            .all_records()
            .filter(|(shard, record)| kept.binary_search(&(*shard, record.lsn)).is_err())
            .peekable();
        let mut segment = self.next_segment;
        while missing.peek().is_some() {
            log::begin(trees, segment)?;
            let mut writer = SegmentWriter::new(segment, log::SEGMENT_BYTES_MIN);
            let summary = segments.entry(segment);
            while !writer.is_full() && missing.peek().is_some() {
                let mut content = Content::default();
                while content.len() < GROUP_BYTES
                    && let Some((shard, record)) = missing.next()
                {
                    summary.add(shard, record.lsn, record.bytes.len() as u64);
                    content.push(shard, record.lsn, record.bytes.clone());
                }
                summary.bytes += protection.append(trees, &mut writer, &content)?;
            }
            summary.sealed = true;
            segment += 1;
        }
        Ok(segment)
    }

    /// Writes every slot that `trees` lack, and the new seals. Returns those, for their second copy.
    fn write_slots(&mut self, trees: &impl TreeStore) -> Result<FramedSlot, StoreError> {
        let old_seals = self.slots.remove(&cell::SEALS).unwrap_or_default();
        for (name, value) in &self.slots {
            let cell = DurableCell::named(*name);
            let is_current = cell.generation(trees) == Ok(value.generation) && cell.read(trees).is_ok();
            if !is_current {
                cell.overwrite(trees, &FramedSlot::new(self.salt, *name, value.generation, &value.bytes))?;
            }
        }
        let seals = FramedSlot::new(self.salt, cell::SEALS, old_seals.generation + 1, &self.seals.encode());
        DurableCell::named(cell::SEALS).overwrite(trees, &seals)?;
        Ok(seals)
    }
}
