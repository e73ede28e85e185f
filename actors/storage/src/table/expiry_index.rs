//! The part of an SSTable's metadata that lists its *shrinkable* blocks: those with states whose bytes can be
//! freed once they are [due](KeyState::due_from_ms). It also counts the states with stubs.
//!
//! The tombstone index cannot serve instead, since it also lists every block of tombstones and stubs, and
//! those accumulate while tombstone GC is paused.
//!
//! Encoding (LEB128): the number of states with stubs; the number of blocks; for each block in order, its
//! index position as the difference from the previous one, the time at which its first state is due
//! (milliseconds since 1970), the milliseconds until its last one is, and the size of those states.

use alloc::vec::Vec;
use anser_model::KeyState;
use anser_model::encoding::{ByteReader, put_length, put_varint};
use core::iter::Sum;

/// Minimum encoded size of a block's entry.
const ENTRY_BYTES_MIN: usize = 4;

/// The expired data of SSTables or of a whole shard. A superseded state counts until compaction removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiredData {
    /// The number of states with stubs.
    pub stubs: u64,
    /// The estimated uncompressed size of the states that are due and still have their bytes.
    pub bytes: u64,
    /// The same for the states that will be due later.
    pub future_bytes: u64,
}

impl Sum for ExpiredData {
    fn sum<I: Iterator<Item = ExpiredData>>(parts: I) -> ExpiredData {
        parts.fold(ExpiredData::default(), |total, part| ExpiredData {
            stubs: total.stubs.saturating_add(part.stubs),
            bytes: total.bytes.saturating_add(part.bytes),
            future_bytes: total.future_bytes.saturating_add(part.future_bytes),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ShrinkableBlock {
    position: u32,
    bytes: u32,
    first_due_ms: u64,
    last_due_ms: u64,
}

impl ShrinkableBlock {
    /// Assumes that the states become due at a constant rate.
    fn expired(&self, at_ms: u64) -> ExpiredData {
        let total = u64::from(self.bytes);
        let bytes = if at_ms >= self.last_due_ms {
            total
        } else if at_ms <= self.first_due_ms {
            0
        } else {
            total.saturating_mul(at_ms - self.first_due_ms) / (self.last_due_ms - self.first_due_ms)
        };
        ExpiredData { stubs: 0, bytes, future_bytes: total.saturating_sub(bytes) }
    }
}

/// The shrinkable blocks and the stubs of one SSTable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ExpiryIndex {
    stubs: u64,
    /// In the order of their positions.
    blocks: Vec<ShrinkableBlock>,
}

impl ExpiryIndex {
    /// Counts a state's stubs.
    pub fn count_stubs(&mut self, metadata: &[u8]) {
        self.stubs += u64::from(KeyState::encoded_has_stubs(metadata));
    }

    /// Lists the current block if a state in it will be due. `state_bytes` includes the values.
    pub fn add(&mut self, position: u32, metadata: &[u8], state_bytes: usize) {
        let state = KeyState::decode_without_values(metadata).ok();
        let Some(due_ms) = state.and_then(|state| state.due_from_ms()) else { return };
        let bytes = u32::try_from(state_bytes).unwrap_or(u32::MAX);
        match self.blocks.last_mut().filter(|block| block.position == position) {
            Some(block) => {
                block.bytes = block.bytes.saturating_add(bytes);
                block.first_due_ms = block.first_due_ms.min(due_ms);
                block.last_due_ms = block.last_due_ms.max(due_ms);
            }
            None => {
                self.blocks.push(ShrinkableBlock {
                    position,
                    bytes,
                    first_due_ms: due_ms,
                    last_due_ms: due_ms,
                });
            }
        }
    }

    /// The first index position from `position` onwards whose block has a state that is due by `at_ms`.
    pub fn next_due(&self, position: usize, at_ms: u64) -> Option<usize> {
        let from = self.blocks.partition_point(|block| (block.position as usize) < position);
        let due = self.blocks.get(from..)?.iter().find(|block| block.first_due_ms <= at_ms)?;
        Some(due.position as usize)
    }

    pub fn expired(&self, at_ms: u64) -> ExpiredData {
        let blocks: ExpiredData = self.blocks.iter().map(|block| block.expired(at_ms)).sum();
        ExpiredData { stubs: self.stubs, ..blocks }
    }

    pub fn memory_bytes(&self) -> usize {
        self.blocks.capacity() * size_of::<ShrinkableBlock>()
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.stubs);
        put_length(out, self.blocks.len());
        let mut before = 0;
        for block in &self.blocks {
            put_varint(out, u64::from(block.position - before));
            put_varint(out, block.first_due_ms);
            put_varint(out, block.last_due_ms - block.first_due_ms);
            put_varint(out, u64::from(block.bytes));
            before = block.position;
        }
    }

    /// Decodes the index, in memory bounded by the size of the input.
    pub fn read(reader: &mut ByteReader<'_>) -> Option<ExpiryIndex> {
        let stubs = reader.varint()?;
        let count = usize::try_from(reader.varint()?).ok()?;
        if count > reader.rest().len() / ENTRY_BYTES_MIN {
            return None;
        }
        let mut blocks: Vec<ShrinkableBlock> = Vec::with_capacity(count);
        for _ in 0..count {
            let step = u32::try_from(reader.varint()?).ok()?;
            let position = match blocks.last() {
                Some(_) if step == 0 => return None,
                Some(last) => last.position.checked_add(step)?,
                None => step,
            };
            let first_due_ms = reader.varint()?;
            let last_due_ms = first_due_ms.checked_add(reader.varint()?)?;
            let bytes = u32::try_from(reader.varint()?).ok()?;
            blocks.push(ShrinkableBlock { position, bytes, first_due_ms, last_due_ms });
        }
        Some(ExpiryIndex { stubs, blocks })
    }
}
