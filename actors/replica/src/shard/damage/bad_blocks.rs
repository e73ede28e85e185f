//! The bad blocks whose holes are not open yet, because their lost keys are still being determined.
//!
//! A hole opens only with its final keys. It does not start with the block's whole range, since a write that
//! was merged meanwhile would supersede the hidden entry of an undamaged key.
//!
//! Invariant (I-197): a hole omits a key of its block only if a newer entry is durable before the hole opens.
//! Until then no lookup skips the block, so that entry includes the lost one. If an earlier hole hid the key,
//! or if the newer entry is damaged too, the other hole refuses the key until it is restored.

use crate::ids::Ids;
use crate::shard::log_tail::LogTail;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, DiskRequest, FetchId, Outbox, TableId};
use anser_proto::replicate::KeySet;
use anser_storage::{Engine, hash_of_key};
use bytes::Bytes;
use core::ops::{Range, RangeInclusive};

/// Once this many keys are known, their holes open without waiting for further SSTables.
const BATCH_KEYS_MAX: usize = 1 << 20;
/// One search reads the hashes of at most this many SSTables, since flushes keep adding newer ones.
const SEARCHED_TABLES_MAX: usize = 1024;

/// The waiting blocks, which are at most all blocks of the shard.
#[derive(Debug, Default)]
pub(crate) struct BadBlocks {
    queued: BTreeMap<TableId, KeySearch>,
    /// One SSTable is read at a time, which bounds the memory of the replies.
    reading: Option<HashRead>,
    /// The blocks whose keys are known. They open their holes together, since that rewrites the status slot.
    batch: BTreeMap<Damage, KeySet>,
    batch_keys: usize,
}

/// A request for hashes of `table`, which is the damaged SSTable or a newer one.
#[derive(Debug)]
struct HashRead {
    ticket: FetchId,
    table: TableId,
    search: KeySearch,
}

/// The search for the keys that one SSTable has lost.
#[derive(Debug)]
struct KeySearch {
    sstable: TableId,
    /// A range that includes all parts.
    range: Range<Bytes>,
    /// The keys of each part that have no known newer entry. A block without hashes costs its whole range.
    parts: BTreeMap<DamagedPart, KeySet>,
    searched: BTreeSet<TableId>,
}

impl KeySearch {
    /// The hashes to read next: first those of the bad blocks, then those of the newer SSTables.
    fn next_read(&self, engine: &Engine) -> Option<(TableId, RangeInclusive<u32>)> {
        let mut blocks = self.parts.keys().filter_map(|part| match part {
            DamagedPart::Block(block) => Some(*block),
            DamagedPart::Index | DamagedPart::Value { .. } => None,
        });
        if self.searched.is_empty()
            && let Some(first) = blocks.next()
        {
            return Some((self.sstable, first..=blocks.next_back().unwrap_or(first)));
        }
        if self.searched.len() >= SEARCHED_TABLES_MAX || self.parts.values().all(|keys| keys.listed() == 0) {
            return None;
        }
        // The list is taken anew each time, since flushes and compactions move the entries.
        let newer = engine.newer_blocks(self.sstable, &self.range);
        newer.into_iter().find(|(table, _)| !self.searched.contains(table))
    }

    fn on_hashes(&mut self, table: TableId, mut hashes: BTreeMap<u32, Vec<u64>>) {
        self.searched.insert(table);
        if table != self.sstable {
            return self.omit(&hashes.into_values().flatten().collect());
        }
        for (part, keys) in &mut self.parts {
            if let DamagedPart::Block(block) = part
                && let Some(of_block) = hashes.remove(block)
            {
                *keys = KeySet::from_iter(of_block);
            }
        }
    }

    fn omit(&mut self, superseded: &KeySet) {
        for keys in self.parts.values_mut() {
            *keys = keys.without(superseded);
        }
    }
}

impl BadBlocks {
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.reading.is_none() && self.batch.is_empty()
    }

    pub fn contains(&self, damage: &Damage) -> bool {
        let has_part =
            |search: &KeySearch| search.sstable == damage.sstable && search.parts.contains_key(&damage.part);
        self.queued.get(&damage.sstable).is_some_and(has_part)
            || self.reading.as_ref().is_some_and(|read| has_part(&read.search))
            || self.batch.contains_key(damage)
    }

    /// Queues a bad block whose keys lie in `range`.
    pub fn add(&mut self, damage: &Damage, range: Range<Bytes>) {
        if self.contains(damage) {
            return;
        }
        let search = self.queued.entry(damage.sstable).or_insert_with(|| KeySearch {
            sstable: damage.sstable,
            range: range.clone(),
            parts: BTreeMap::new(),
            searched: BTreeSet::new(),
        });
        search.range.start = range.start.min(search.range.start.clone());
        search.range.end = range.end.max(search.range.end.clone());
        let keys = match &damage.part {
            DamagedPart::Value { key, .. } => KeySet::from_iter([hash_of_key(key)]),
            DamagedPart::Index | DamagedPart::Block(_) => KeySet::all(),
        };
        search.parts.insert(damage.part.clone(), keys);
    }

    /// Starts the queued searches, until a request is in flight.
    pub fn read_next(&mut self, engine: &Engine, log: &LogTail, ids: &mut Ids, out: &mut Outbox) {
        while self.reading.is_none()
            && let Some((_, search)) = self.queued.pop_first()
        {
            self.advance(search, engine, log, ids, out);
        }
    }

    /// Ends the request with this ticket, and continues its search.
    pub fn on_hashes(
        &mut self,
        ticket: FetchId,
        hashes: BTreeMap<u32, Vec<u64>>,
        engine: &Engine,
        log: &LogTail,
        ids: &mut Ids,
        out: &mut Outbox,
    ) {
        if let Some(mut read) = self.reading.take_if(|read| read.ticket == ticket) {
            read.search.on_hashes(read.table, hashes);
            self.advance(read.search, engine, log, ids, out);
        }
    }

    fn advance(
        &mut self,
        mut search: KeySearch,
        engine: &Engine,
        log: &LogTail,
        ids: &mut Ids,
        out: &mut Outbox,
    ) {
        if let Some((table, blocks)) = search.next_read(engine) {
            let ticket = ids.ticket();
            out.disk(DiskRequest::FetchKeyHashes { ticket, table, blocks });
            self.reading = Some(HashRead { ticket, table, search });
            return;
        }
        // A crash could keep the hole but lose an unsynced entry, which would uncover an outdated one.
        let mut entries = engine.memtable_hashes(&search.range);
        entries.retain(|(_, lsn)| log.is_durable(Some(*lsn)));
        search.omit(&entries.into_iter().map(|(hash, _)| hash).collect());
        for (part, keys) in search.parts {
            self.batch_keys += keys.listed();
            self.batch.insert(Damage { sstable: search.sstable, part }, keys);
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
