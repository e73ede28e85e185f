//! Batched lookups: reads many keys from one snapshot, and fetches adjacent blocks together.
//!
//! Invariant: the result reflects the moment at which it is returned, because blocks are immutable and
//! everything else is read in a single step.
//!
//! The keys may belong to any of the shard's partitions. Deliberately absent: a bound on the size of the
//! result, which is held in memory in full. The caller is better placed to limit it.

use super::Engine;
use super::block_range::{BlockRange, FetchedBlocks, MissingBlock, ranges};
use super::tables::covering;
use crate::store_key::StoreKey;
use crate::table::{Stored, ValueLocation, block, bloom};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Count, Lsn, Outbox, TableId};
use bytes::Bytes;

/// Maximum keys per batch. At one typical block per key, a batch then holds a few megabytes.
pub const BATCH_KEYS_MAX: usize = 1024;

/// A set of keys that are looked up together, with the blocks fetched so far.
#[derive(Debug, Default)]
pub struct LookupBatch {
    keys: Vec<StoreKey>,
    fetched: FetchedBlocks,
    /// Whether this is a repeated attempt. Bloom filter and cache metrics count only the first.
    is_repeat: bool,
}

/// The result for one key of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundState {
    /// The complete encoded state, if the key has one.
    pub state: Option<Bytes>,
    /// The state is durable once the log is synced up to this LSN; `None` if it is known to be durable.
    pub lsn: Option<Lsn>,
    /// The LSN that wrote the state; [`Lsn::NONE`] if the key is absent, or its SSTable entry has no LSN.
    pub entry_lsn: Lsn,
}

/// The result of [`Engine::batch`].
#[derive(Debug)]
pub enum BatchStep {
    /// The results, in the order of the keys.
    Done(Vec<FoundState>),
    /// Fetch these ranges, pass each to [`LookupBatch::hold`], and call [`Engine::batch`] again.
    Fetch(Vec<BlockRange>),
    /// A block is malformed, so the replica is corrupt.
    Corrupt {
        /// The SSTable.
        table: TableId,
        /// The block number.
        block: u32,
    },
}

impl LookupBatch {
    /// Creates a batch of keys in any order. Returns `None` for more than [`BATCH_KEYS_MAX`].
    pub fn new(keys: Vec<StoreKey>) -> Option<LookupBatch> {
        (keys.len() <= BATCH_KEYS_MAX).then(|| LookupBatch { keys, ..LookupBatch::default() })
    }

    /// The keys, in the order given.
    pub fn keys(&self) -> &[StoreKey] {
        &self.keys
    }

    /// Stores the blocks fetched for a range. If the SSTable no longer exists, pass none; the keys are then
    /// looked up again.
    pub fn hold(&mut self, range: &BlockRange, contents: Vec<Bytes>) {
        self.fetched.hold(range, contents);
    }
}

impl Engine {
    /// Looks up all keys in the current state, or lists the blocks that are still needed.
    pub fn batch(&mut self, batch: &mut LookupBatch, out: &mut Outbox) -> BatchStep {
        let is_first = !core::mem::replace(&mut batch.is_repeat, true);
        let mut missing = BTreeSet::new();
        let mut found = Vec::with_capacity(batch.keys.len());
        for key in &batch.keys {
            let lookup = match self.remembered(key) {
                Some((state, lsn)) => {
                    Ok(Some(FoundState { state: Some(state), lsn: Some(lsn), entry_lsn: lsn }))
                }
                None => self.lookup_fetched(key, &batch.fetched, &mut missing, is_first.then_some(&mut *out)),
            };
            match lookup {
                Ok(known) => found.extend(known),
                Err((table, block)) => return BatchStep::Corrupt { table, block },
            }
        }
        if missing.is_empty() {
            batch.fetched.cache(&mut self.cache);
            BatchStep::Done(found)
        } else {
            BatchStep::Fetch(ranges(missing))
        }
    }

    /// Looks up a key in the SSTables. Returns `None`, and extends `missing`, if a block is needed.
    fn lookup_fetched(
        &mut self,
        key: &StoreKey,
        fetched: &FetchedBlocks,
        missing: &mut BTreeSet<MissingBlock>,
        mut out: Option<&mut Outbox>,
    ) -> Result<Option<FoundState>, (TableId, u32)> {
        let key = key.as_bytes();
        let hash = bloom::hash(key);
        for (_, open) in covering(self.tables.of(key), key, 0) {
            let table = &open.table;
            let ruled_out = !table.may_contain_hash(hash);
            if let Some(out) = &mut out {
                out.count(Count::Bloom { ruled_out });
            }
            if ruled_out || self.skips(open, key) {
                continue;
            }
            let Some((position, number)) = table.locate(key) else { continue };
            let cached =
                fetched.get(table.id(), number).cloned().or_else(|| self.cache.get(table.id(), number));
            if let Some(out) = &mut out {
                out.count(Count::Cache { hit: cached.is_some() });
            }
            let Some(content) = cached else {
                missing.insert(MissingBlock::entries(table, position, number));
                return Ok(None);
            };
            let place = (table.id(), number);
            let Some(entry) = block::search(&content, key).map_err(|_| place)? else { continue };
            let (stored, entry_lsn) = table.decode_with_lsn(entry).map_err(|_| place)?;
            let state = match stored {
                Stored::State(state) => state,
                head if self.hides(open, key, &head) => break,
                Stored::Head(head) => {
                    let ValueLocation { table: values, block, .. } = head.location;
                    let cached =
                        fetched.get(values, block).cloned().or_else(|| self.cache.get(values, block));
                    let Some(content) = cached else {
                        missing.insert(MissingBlock::value(table.id(), &head));
                        return Ok(None);
                    };
                    head.state_in(&content, key).map_err(|_| (table.id(), block))?
                }
            };
            return Ok(Some(FoundState { state: Some(state), lsn: None, entry_lsn }));
        }
        Ok(Some(FoundState { state: None, lsn: None, entry_lsn: Lsn::NONE }))
    }
}
