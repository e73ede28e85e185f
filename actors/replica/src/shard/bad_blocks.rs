//! The bad blocks whose holes are not open yet, because the hashes of their keys are still being read.
//!
//! A hole opens only with its final keys. It does not start with the block's whole range, since a write that
//! was merged meanwhile would supersede the hidden entry of an undamaged key.

use crate::ids::Ids;
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{Damage, DiskRequest, FetchId, Outbox, TableId};

/// The waiting blocks, which are at most all blocks of the shard.
#[derive(Debug, Default)]
pub(crate) struct BadBlocks {
    queued: BTreeMap<TableId, BTreeSet<u32>>,
    /// One SSTable is read at a time, which bounds the memory of the replies.
    reading: Option<HashRead>,
}

/// A request for the hashes of some bad blocks.
#[derive(Debug)]
pub(crate) struct HashRead {
    ticket: FetchId,
    pub table: TableId,
    pub blocks: BTreeSet<u32>,
}

impl BadBlocks {
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.reading.is_none()
    }

    pub fn contains(&self, damage: &Damage) -> bool {
        let Some((table, block)) = damage.block() else { return false };
        self.queued.get(&table).is_some_and(|blocks| blocks.contains(&block))
            || self.reading.as_ref().is_some_and(|read| read.table == table && read.blocks.contains(&block))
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

    /// Ends the request with this ticket.
    pub fn take(&mut self, ticket: FetchId) -> Option<HashRead> {
        self.reading.take_if(|read| read.ticket == ticket)
    }
}
