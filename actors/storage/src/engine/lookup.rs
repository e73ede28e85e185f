//! The lookup of one key.
//!
//! Every entry is a complete state, so the newest one ends the search:
//!
//! 1. The memtables are searched, from the active one to the oldest.
//! 2. So are the SSTables whose key range includes the key, from newest to oldest. The Bloom filter rules
//!    most of them out, and the index of each other one names a single block.
//! 3. The entry of a large state is only a *head*. Its values take one more block, from a value table.
//!
//! A lookup that needs an uncached block returns [`Lookup::Fetch`], and continues in [`Engine::resume`]. It
//! always ends with the complete state. A caller that needs no values may stop early, at
//! [`PendingLookup::head`].
//!
//! Invariant: a lookup never returns a state older than one inserted before the lookup finished.

use super::Engine;
use super::block_range::BlockId;
use super::tables::covering;
use crate::store_key::StoreKey;
use crate::table::block::BadBlock;
use crate::table::{Head, Stored, bloom};
use alloc::boxed::Box;
use anser_machine::{Count, Damage, DamagedPart, DiskRequest, FetchId, Lsn, MemtableEntry, Outbox, TableId};
use anser_model::merkle::Fingerprint;
use bytes::Bytes;

/// The result of a lookup.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// Found in a memtable. The state is durable once the log is synced up to `lsn`.
    Memory {
        /// The complete encoded state.
        state: Bytes,
        /// The LSN of the state's log record.
        lsn: Lsn,
        /// The state's fingerprint in its Merkle tree.
        fingerprint: Fingerprint,
    },
    /// Found in an SSTable, and therefore durable.
    Table {
        /// The complete encoded state.
        state: Bytes,
    },
    /// The key has no state.
    Absent,
    /// A block is needed: submit [`PendingLookup::request`], then call [`Engine::resume`].
    Fetch(PendingLookup),
    /// A block is malformed, so the replica is corrupt.
    Corrupt(Damage),
}

/// A lookup that waits for a block.
#[derive(Clone, Debug)]
pub struct PendingLookup {
    key: StoreKey,
    block: BlockId,
    stage: Stage,
    generation: u64,
}

/// What a lookup expects in its block.
#[derive(Clone, Debug)]
enum Stage {
    /// The key's entry, if the SSTable at this position in its group has one.
    Entry { position: usize },
    /// The state of this head.
    Value(Box<Head>),
}

impl PendingLookup {
    /// The key being looked up.
    pub fn key(&self) -> &StoreKey {
        &self.key
    }

    /// The table to read.
    pub fn table(&self) -> TableId {
        self.block.table
    }

    /// The table and the number of the block to read.
    pub fn place(&self) -> (TableId, u32) {
        (self.block.table, self.block.number)
    }

    /// The damage, should the block turn out to be bad.
    pub fn damage(&self) -> Damage {
        let part =
            self.head().map_or(DamagedPart::Block(self.block.number), |head| head.part(self.key.as_bytes()));
        Damage { sstable: self.block.sstable, part }
    }

    /// The head of the key's state, if only the values remain to be read. It is current until the next
    /// change to the engine.
    pub fn head(&self) -> Option<&Head> {
        match &self.stage {
            Stage::Entry { .. } => None,
            Stage::Value(head) => Some(head),
        }
    }

    /// The disk request for the block.
    pub fn request(&self, ticket: FetchId) -> DiskRequest {
        self.block.request(ticket)
    }
}

impl Lookup {
    fn corrupt(block: BlockId) -> Lookup {
        Lookup::Corrupt(Damage { sstable: block.sstable, part: DamagedPart::Block(block.number) })
    }

    /// The state of a head in `sstable`, given the content of its block.
    fn of_value(sstable: TableId, key: &StoreKey, head: &Head, content: &Bytes) -> Lookup {
        match head.state_in(content, key.as_bytes()) {
            Ok(state) => Lookup::Table { state },
            Err(BadBlock) => Lookup::Corrupt(Damage { sstable, part: head.part(key.as_bytes()) }),
        }
    }
}

impl Engine {
    /// Looks up a key.
    pub fn lookup(&mut self, key: &StoreKey, out: &mut Outbox) -> Lookup {
        self.in_memory(key).unwrap_or_else(|| self.in_tables(key, 0, out))
    }

    /// Continues a lookup with the block that it requested.
    pub fn resume(&mut self, search: PendingLookup, content: Bytes, out: &mut Outbox) -> Lookup {
        self.cache.insert(search.block.table, search.block.number, content.clone());
        self.resume_for_write(search, content, out)
    }

    /// Like [`Engine::resume`], but does not cache the block: the key's next state will be in the memtable.
    pub fn resume_for_write(&mut self, search: PendingLookup, content: Bytes, out: &mut Outbox) -> Lookup {
        let PendingLookup { key, block, stage, generation } = search;
        // A write since the fetch began is newer than any SSTable.
        if let Some(found) = self.in_memory(&key) {
            return found;
        }
        // A flush or compaction since the fetch began can change the positions of the SSTables, or add a
        // newer one. The search then starts again.
        let is_unchanged = generation == self.generation;
        match stage {
            Stage::Entry { position } if is_unchanged => {
                let open = self.tables.of(key.as_bytes()).get(position);
                match open.map_or(Ok(None), |open| open.table.search(&content, key.as_bytes())) {
                    Ok(Some(stored)) => self.resolve(&key, position, block.sstable, stored),
                    Ok(None) => self.in_tables(&key, position + 1, out),
                    Err(BadBlock) => Lookup::corrupt(block),
                }
            }
            // Unrelated flushes and compactions must not make a large value be read again and again.
            Stage::Value(head) if is_unchanged || self.is_newest_for(block.sstable, &key) => {
                Lookup::of_value(block.sstable, &key, &head, &content)
            }
            Stage::Entry { .. } | Stage::Value(_) => self.in_tables(&key, 0, out),
        }
    }

    /// Restarts a lookup whose table no longer exists.
    pub fn again(&mut self, search: &PendingLookup, out: &mut Outbox) -> Lookup {
        self.lookup(&search.key, out)
    }

    fn in_memory(&self, key: &StoreKey) -> Option<Lookup> {
        let MemtableEntry { state, lsn, fingerprint, .. } = self.stored(key)?;
        Some(Lookup::Memory { state: state.clone(), lsn: *lsn, fingerprint: *fingerprint })
    }

    /// Whether an SSTable is the newest that may have a visible entry for the key, and no damage can hide
    /// that.
    fn is_newest_for(&self, sstable: TableId, key: &StoreKey) -> bool {
        let key = key.as_bytes();
        self.tables
            .newest_admitting(key)
            .is_some_and(|open| open.table.id() == sstable && !self.awaits_repair(open.group(), open.age()))
    }

    /// Searches the key's SSTables from newest to oldest, skipping the first `from`.
    fn in_tables(&mut self, key: &StoreKey, from: usize, out: &mut Outbox) -> Lookup {
        let hash = bloom::hash(key.as_bytes());
        for (position, open) in covering(self.tables.of(key.as_bytes()), key.as_bytes(), from) {
            let table = &open.table;
            // The filter comes first, since a search of the index has several times its CPU cache misses.
            let ruled_out = !table.may_contain_hash(hash);
            out.count(Count::Bloom { ruled_out });
            if ruled_out || self.skips(open, key.as_bytes()) {
                continue;
            }
            let Some((index_position, number)) = table.locate(key.as_bytes()) else { continue };
            let block = BlockId::of_entries(table, index_position, number);
            let cached = self.cache.get(block.table, number);
            out.count(Count::Cache { hit: cached.is_some() });
            let Some(content) = cached else { return self.suspend(key, block, Stage::Entry { position }) };
            match table.search(&content, key.as_bytes()) {
                Ok(Some(stored)) => return self.resolve(key, position, block.sstable, stored),
                Ok(None) => {}
                Err(BadBlock) => return Lookup::corrupt(block),
            }
        }
        Lookup::Absent
    }

    /// Continues from the key's entry in an SSTable to its complete state. The cache metric omits the blocks
    /// of value tables, since the caller may not need them.
    fn resolve(&mut self, key: &StoreKey, position: usize, sstable: TableId, stored: Stored) -> Lookup {
        let is_hidden = |head: &Stored| {
            let open = self.tables.of(key.as_bytes()).get(position);
            open.is_some_and(|open| self.hides(open, key.as_bytes(), head))
        };
        let head = match stored {
            Stored::State(state) => return Lookup::Table { state },
            Stored::Head(_) if is_hidden(&stored) => return Lookup::Absent,
            Stored::Head(head) => head,
        };
        let block = BlockId::of_value(sstable, &head);
        match self.cache.get(block.table, block.number) {
            Some(content) => Lookup::of_value(sstable, key, &head, &content),
            None => self.suspend(key, block, Stage::Value(Box::new(head))),
        }
    }

    fn suspend(&self, key: &StoreKey, block: BlockId, stage: Stage) -> Lookup {
        Lookup::Fetch(PendingLookup { key: key.clone(), block, stage, generation: self.generation })
    }
}
