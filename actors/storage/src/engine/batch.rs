//! Batched lookups: reads many keys from one snapshot, and fetches adjacent blocks together.
//!
//! Invariant: the result reflects the moment at which it is returned, because blocks are immutable and
//! everything else is read in a single step.
//!
//! The keys may belong to any of the shard's partitions. The result is held in memory in full, so a caller
//! that does not know the sizes of the states must use [`LookupBatch::with_bytes_max`].

use super::Engine;
use super::block_range::{BlockId, BlockRange, FetchedBlocks, MissingBlock, ranges};
use super::tables::covering;
use crate::store_key::StoreKey;
use crate::table::{Stored, ValueLocation, block, bloom};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Count, Damage, DamagedPart, Lsn, Outbox, TableId};
use bytes::Bytes;

/// Maximum keys per batch. At one typical block per key, a batch then holds a few megabytes.
pub const BATCH_KEYS_MAX: usize = 1024;
/// A batch with a size limit requests at most this many blocks at once, since it cannot know their sizes.
const LIMITED_FETCH_BLOCKS_MAX: usize = 32;
/// Such a batch ends as soon as it can once its blocks take this much memory.
const LIMITED_HELD_BYTES_MAX: usize = 2 << 20;

/// A set of keys that are looked up together, with the blocks fetched so far.
#[derive(Debug, Default)]
pub struct LookupBatch {
    keys: Vec<StoreKey>,
    fetched: FetchedBlocks,
    /// Whether this is a repeated attempt. Bloom filter and cache metrics count only the first.
    is_repeat: bool,
    bytes_max: Option<usize>,
    /// The requested blocks of value tables.
    values: BTreeMap<(TableId, u32), DamagedPart>,
}

/// The blocks that one attempt lacks.
#[derive(Default)]
struct MissingBlocks {
    blocks: BTreeSet<MissingBlock>,
    /// Those of value tables, and the size of their states.
    values: BTreeMap<(TableId, u32), DamagedPart>,
    value_bytes: usize,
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
    Corrupt(Damage),
}

impl LookupBatch {
    /// Creates a batch of keys in any order. Returns `None` for more than [`BATCH_KEYS_MAX`].
    pub fn new(keys: Vec<StoreKey>) -> Option<LookupBatch> {
        (keys.len() <= BATCH_KEYS_MAX).then(|| LookupBatch { keys, ..LookupBatch::default() })
    }

    /// Ends the result once its states reach a size. It then covers only the first keys, but at least one.
    #[must_use]
    pub fn with_bytes_max(self, bytes_max: usize) -> LookupBatch {
        LookupBatch { bytes_max: Some(bytes_max), ..self }
    }

    /// The damage, should the first block of a requested range turn out to be bad.
    pub fn damage_in(&self, range: &BlockRange) -> Damage {
        let BlockId { sstable, table, number, .. } = range.first();
        let value = self.values.get(&(table, number)).cloned();
        Damage { sstable, part: value.unwrap_or(DamagedPart::Block(number)) }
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
        let mut missing = MissingBlocks::default();
        let mut found_bytes = 0;
        let mut found: Vec<FoundState> = Vec::with_capacity(batch.keys.len());
        let is_full = batch.bytes_max.is_some() && batch.fetched.bytes() >= LIMITED_HELD_BYTES_MAX;
        for key in &batch.keys {
            let lookup = match self.remembered(key) {
                Some((state, lsn)) => {
                    Ok(Some(FoundState { state: Some(state), lsn: Some(lsn), entry_lsn: lsn }))
                }
                None => self.lookup_fetched(key, &batch.fetched, &mut missing, is_first.then_some(&mut *out)),
            };
            match lookup {
                Ok(Some(known)) => {
                    found_bytes += known.state.as_ref().map_or(0, Bytes::len);
                    found.push(known);
                }
                Ok(None) if is_full && found.is_empty() => break,
                Ok(None) if is_full => return BatchStep::Done(found),
                Ok(None) => {}
                Err(damage) => return BatchStep::Corrupt(damage),
            }
            if let Some(bytes_max) = batch.bytes_max
                && (found_bytes + missing.value_bytes >= bytes_max
                    || missing.blocks.len() >= LIMITED_FETCH_BLOCKS_MAX)
            {
                break;
            }
        }
        if missing.blocks.is_empty() {
            batch.fetched.cache(&mut self.cache);
            BatchStep::Done(found)
        } else {
            batch.values = missing.values;
            BatchStep::Fetch(ranges(missing.blocks))
        }
    }

    /// Looks up a key in the SSTables. Returns `None`, and extends `missing`, if a block is needed.
    fn lookup_fetched(
        &mut self,
        key: &StoreKey,
        fetched: &FetchedBlocks,
        missing: &mut MissingBlocks,
        mut out: Option<&mut Outbox>,
    ) -> Result<Option<FoundState>, Damage> {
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
                missing.blocks.insert(MissingBlock::entries(table, position, number));
                return Ok(None);
            };
            let damage = |part| Damage { sstable: table.id(), part };
            let bad_block = || damage(DamagedPart::Block(number));
            let Some(entry) = block::search(&content, key).map_err(|_| bad_block())? else { continue };
            let (stored, entry_lsn) = table.decode_with_lsn(entry).map_err(|_| bad_block())?;
            let state = match stored {
                Stored::State(state) => state,
                head if self.hides(open, key, &head) => break,
                Stored::Head(head) => {
                    let ValueLocation { table: values, block, .. } = head.location;
                    let cached =
                        fetched.get(values, block).cloned().or_else(|| self.cache.get(values, block));
                    let Some(content) = cached else {
                        missing.blocks.insert(MissingBlock::value(table.id(), &head));
                        missing.values.insert((values, block), head.part(key));
                        missing.value_bytes += head.state_bytes;
                        return Ok(None);
                    };
                    head.state_in(&content, key).map_err(|_| damage(head.part(key)))?
                }
            };
            return Ok(Some(FoundState { state: Some(state), lsn: None, entry_lsn }));
        }
        Ok(Some(FoundState { state: None, lsn: None, entry_lsn: Lsn::NONE }))
    }
}
