//! The bad blocks whose holes are not open yet, because the hashes of their keys are still being read.
//!
//! A hole opens only with its final keys. It does not start with the block's whole range, since a write that
//! was merged meanwhile would supersede the hidden entry of an undamaged key.

use crate::ids::Ids;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, DiskRequest, FetchId, Outbox, TableId};
use anser_proto::replicate::KeySet;

/// Once this many keys are known, their holes open without waiting for further SSTables.
const BATCH_KEYS_MAX: usize = 1 << 20;

/// The waiting blocks, which are at most all blocks of the shard.
#[derive(Debug, Default)]
pub(crate) struct BadBlocks {
    queued: BTreeMap<TableId, BTreeSet<u32>>,
    /// One SSTable is read at a time, which bounds the memory of the replies.
    reading: Option<HashRead>,
    /// The blocks whose keys are known. They open their holes together, since that rewrites the status slot.
    batch: BTreeMap<Damage, KeySet>,
    batch_keys: usize,
}

/// A request for the hashes of some bad blocks.
#[derive(Debug)]
struct HashRead {
    ticket: FetchId,
    table: TableId,
    blocks: BTreeSet<u32>,
}

impl BadBlocks {
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.reading.is_none() && self.batch.is_empty()
    }

    pub fn contains(&self, damage: &Damage) -> bool {
        let Some((table, block)) = damage.block() else { return false };
        self.queued.get(&table).is_some_and(|blocks| blocks.contains(&block))
            || self.reading.as_ref().is_some_and(|read| read.table == table && read.blocks.contains(&block))
            || self.batch.contains_key(damage)
    }

    pub fn add(&mut self, damage: &Damage) {
        if let Some((table, block)) = damage.block()
            && !self.contains(damage)
        {
            self.queued.entry(table).or_default().insert(block);
        }
    }

    /// Requests the hashes for the next SSTable, unless a request is in flight.
    pub fn read_next(&mut self, ids: &mut Ids, out: &mut Outbox) {
        if self.reading.is_none()
            && let Some((table, blocks)) = self.queued.pop_first()
            && let Some((&first, &last)) = blocks.first().zip(blocks.last())
        {
            let ticket = ids.ticket();
            out.disk(DiskRequest::FetchKeyHashes { ticket, table, blocks: first..=last });
            self.reading = Some(HashRead { ticket, table, blocks });
        }
    }

    /// Ends the request with this ticket. A block without hashes costs its whole range.
    pub fn on_hashes(&mut self, ticket: FetchId, mut hashes: BTreeMap<u32, Vec<u64>>) {
        let Some(read) = self.reading.take_if(|read| read.ticket == ticket) else { return };
        for block in read.blocks {
            let keys = hashes.remove(&block).map_or_else(KeySet::all, KeySet::from_iter);
            self.batch_keys += keys.listed();
            self.batch.insert(Damage { sstable: read.table, part: DamagedPart::Block(block) }, keys);
        }
    }

    /// Takes the blocks whose holes open now, with their keys.
    pub fn take_batch(&mut self) -> BTreeMap<Damage, KeySet> {
        if self.reading.is_some() && self.batch_keys < BATCH_KEYS_MAX {
            return BTreeMap::new();
        }
        self.batch_keys = 0;
        core::mem::take(&mut self.batch)
    }
}
