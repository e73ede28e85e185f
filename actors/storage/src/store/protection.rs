//! The writer of a *protected* commit log, as in data format 12. Its records and slots are stored in frames,
//! each slot has a second copy, and the tail names the durable records.
//!
//! Invariant: neither a piece nor the tail states a position that a power failure could undo.

mod seals;
pub(super) mod tail;

pub use seals::SegmentSeals;

use super::cell::{self, DurableCell, FramedSlot, StalePieces};
use super::frame::{Frame, LogEnds, Salt, SlotGenerations};
use super::log::{Content, SegmentWriter};
use super::log_files::{LogFile, LogFiles};
use super::segments::Segments;
use super::tree_store::{StoreError, TreeName, TreeStore};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// Raises the number for `key` to at least `number`.
pub(super) fn raise<K: Ord>(numbers: &mut BTreeMap<K, u64>, key: K, number: u64) {
    let known = numbers.entry(key).or_default();
    *known = number.max(*known);
}

/// The state of the writer.
#[derive(Debug)]
pub struct LogProtection {
    pub(super) salt: Salt,
    pub(super) durable: LogEnds,
}

impl LogProtection {
    /// Starts to protect a log. Every segment with records must be synced and sealed.
    pub fn begin(
        trees: &impl TreeStore,
        files: &mut impl LogFiles,
        segments: &Segments,
        salt: Salt,
    ) -> Result<LogProtection, StoreError> {
        let protection = LogProtection { salt, durable: segments.ends() };
        let sealed = segments.sealed();
        let mut seals = SegmentSeals::default();
        seals.seal(&sealed, &protection.durable);
        seals.unframed.extend(sealed);

        let mut values = BTreeMap::new();
        for name in cell::names_in(trees, TreeName::Slots)? {
            values.insert(name, DurableCell::named(name).read(trees)?.unwrap_or_default());
        }
        values.insert(cell::SEALS, Bytes::from(seals.encode()));
        let mut written = Vec::new();
        for (name, value) in values {
            written.push(protection.save(trees, DurableCell::named(name), &value)?);
        }
        // The first file with the salt makes the next start rely on frames, so all must be durable before it.
        trees.sync()?;
        let mut generations = SlotGenerations::new();
        for (stale, slot) in written {
            files.replace(LogFile::Slot(slot.name), &slot.bytes())?;
            generations.insert(slot.name, slot.generation);
            stale.sweep(trees)?;
        }
        tail::rewrite(files, salt, generations, core::iter::empty())?;
        Ok(protection)
    }

    /// The position up to which the log is durable.
    pub fn durable(&self) -> &LogEnds {
        &self.durable
    }

    /// Writes the first copy of a slot. This must end the group: a record that depends on the slot must not
    /// become durable while the slot has only one copy.
    pub fn save(
        &self,
        trees: &impl TreeStore,
        cell: DurableCell,
        value: &[u8],
    ) -> Result<(StalePieces, FramedSlot), StoreError> {
        cell.write_framed(trees, value, self.salt)
    }

    /// Writes a group, and returns its stored size.
    pub fn append(
        &self,
        trees: &impl TreeStore,
        writer: &mut SegmentWriter,
        content: &Content,
    ) -> Result<u64, StoreError> {
        writer.append_framed(trees, content, self.salt, &self.durable)
    }

    /// Completes a group after its sync, by writing the second copy of its slot. Returns the frames to append
    /// to the tail of the group's segment.
    pub fn complete(
        &mut self,
        files: &mut impl LogFiles,
        content: &Content,
        saved: Option<&FramedSlot>,
    ) -> Result<Vec<u8>, StoreError> {
        let mut frames = Vec::new();
        if let Some(saved) = saved {
            files.replace(LogFile::Slot(saved.name), &saved.bytes())?;
            let generations = SlotGenerations::from([(saved.name, saved.generation)]);
            Frame::Generations(generations).put(&mut frames, self.salt);
        }
        for entry in content.entries() {
            raise(&mut self.durable, entry.shard, entry.lsn.0);
        }
        tail::put_keys(&mut frames, self.salt, content.entries());
        Ok(frames)
    }
}
