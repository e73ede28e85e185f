//! An in-memory disk that loses unsynced data in a crash.

use anser_machine::{
    Damage, DamagedPart, DamagedTable, DiskRequest, Feedback, GroupTrees, LogRecord, Lsn, SlotName,
    StoredTable, TableId,
};
use anser_model::merkle::TreeId;
use anser_storage::conformance::table_store::MemoryTables;
use anser_storage::store::recovery;
use anser_storage::table::{self, block, chunk};
use anser_storage::{StoreKey, Stored, hash_of_key, record};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;

const FIRST_INDEX: Damage = Damage { sstable: TableId(1), part: DamagedPart::Index };

/// A compaction has found the first SSTable corrupt.
pub fn group_corrupt() -> Feedback {
    Feedback::GroupCorrupt { group: 0, damage: vec![FIRST_INDEX] }
}

/// A compaction could not read the first SSTable.
pub fn group_unreadable() -> Feedback {
    Feedback::GroupUnreadable { group: 0, damage: FIRST_INDEX }
}

/// The hashes of a block that is intact or has one flipped bit, as an index copy would list them.
fn hashes_in(store: &MemoryTables, table: TableId, number: u32) -> Option<(u32, Vec<u64>)> {
    let content = recovery::read_block(&store.chunks, table, number).or_else(|_| {
        store.flip_bit(table, number);
        let content = recovery::read_block(&store.chunks, table, number);
        store.flip_bit(table, number);
        content
    });
    let entries = block::entries(&content.ok()?).ok()?;
    Some((number, entries.iter().map(|(key, _)| hash_of_key(key)).collect()))
}

/// An SSTable's metadata and chunks.
#[derive(Clone)]
struct Table {
    listed: StoredTable,
    chunks: Vec<Bytes>,
}

#[derive(Clone, Default)]
pub struct FakeDisk {
    /// Synced log records that are in no SSTable.
    pub synced: Vec<LogRecord>,
    /// Log records that a crash loses.
    pub unsynced: Vec<LogRecord>,
    /// All other pending requests.
    pub asked: VecDeque<DiskRequest>,
    tables: Vec<Table>,
    tables_ever: u64,
    /// If set, it holds the SSTables instead of `tables`, in the real formats.
    pub store: Option<Rc<RefCell<MemoryTables>>>,
    /// The slot with the replica status.
    pub status_slot: Option<Bytes>,
    /// How often it was written.
    pub saves: usize,
    /// Makes SSTable metadata corrupt.
    pub unreadable: bool,
    /// Makes blocks corrupt.
    pub bad_blocks: bool,
    /// Makes block reads fail with an I/O error.
    pub refuses_blocks: bool,
    /// Whether the SSTables have the hashes of their keys, as those from format 12 on do.
    pub has_key_hashes: bool,
    /// The log is truncated through this position.
    dropped: Option<Lsn>,
}

impl FakeDisk {
    pub fn ask(&mut self, request: DiskRequest) {
        match request {
            DiskRequest::Append(record) => {
                let last = self.unsynced.last().or(self.synced.last()).map(|record| record.lsn);
                assert!(last.max(self.dropped) < Some(record.lsn), "log positions increase");
                self.unsynced.push(record);
            }
            DiskRequest::PinTables { ticket, tables } => {
                if let Some(store) = &self.store
                    && !store.borrow_mut().pins.pin(0, ticket, tables.clone())
                {
                    self.asked.push_back(DiskRequest::PinTables { ticket, tables });
                }
            }
            DiskRequest::UnpinTables { ticket, .. } => {
                self.store.iter().for_each(|store| store.borrow_mut().unpin(ticket))
            }
            other => self.asked.push_back(other),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.unsynced.is_empty() && self.asked.is_empty()
    }

    /// Consumes the `Recover` request, and returns the SSTables and the log in two batches.
    pub fn recover(&mut self) -> Vec<Feedback> {
        let asked = self.asked.pop_back();
        assert!(matches!(asked, None | Some(DiskRequest::Recover)), "{asked:?}");
        let recovery::ShardTables { tables, corrupt } = self.recover_tables();
        if let Some(flushed) = self.store.as_ref().map(|store| store.borrow().manifest.flushed(0)) {
            // Records may have been synced after their flush.
            self.truncate_log(flushed);
        }
        let (first, second) = self.synced.split_at(self.synced.len() / 2);
        let last = self.synced.last().map(|record| record.lsn).max(self.dropped);
        let next = Lsn(last.map_or(1, |lsn| lsn.0 + 1));
        vec![
            Feedback::RecoveredTables { tables, corrupt },
            Feedback::RecoveredLog { records: first.to_vec(), next: None },
            Feedback::RecoveredLog { records: second.to_vec(), next: Some(next) },
        ]
    }

    fn recover_tables(&self) -> recovery::ShardTables {
        if let Some(store) = self.store.as_deref().map(RefCell::borrow) {
            return recovery::tables_of(&store.chunks, &store.manifest, 0).unwrap();
        }
        let tables = self.tables.iter().map(|table| table.listed.clone());
        let lost = |StoredTable { id, group, age, .. }| DamagedTable {
            id,
            group,
            age,
            is_index_lost: true,
            blocks: BTreeSet::new(),
        };
        match self.unreadable {
            true => recovery::ShardTables { tables: Vec::new(), corrupt: tables.map(lost).collect() },
            false => recovery::ShardTables { tables: tables.collect(), corrupt: Vec::new() },
        }
    }

    /// Syncs all appended records as one group.
    pub fn sync(&mut self) -> Option<Feedback> {
        let through = self.unsynced.last()?.lsn;
        self.synced.append(&mut self.unsynced);
        Some(Feedback::Durable { through })
    }

    /// Executes the oldest pending request.
    pub fn serve_one(&mut self) -> Option<Feedback> {
        Some(match self.asked.pop_front()? {
            DiskRequest::Flush { frozen, through } if let Some(store) = self.store.clone() => {
                self.truncate_log(through);
                Feedback::Flushed { tables: store.borrow_mut().flush(&frozen, through), through }
            }
            DiskRequest::Flush { frozen, through } => {
                assert!(!frozen.entries.is_empty());
                self.tables_ever += 1;
                let id = TableId(self.tables_ever);
                let mut writer = table::TableEncoder::new(id, frozen.indexes, Default::default());
                for (key, stored) in frozen.entries.iter() {
                    let (_, keyspace, _) = StoreKey::parse(key.as_bytes().clone()).unwrap().parts().unwrap();
                    let state = Stored::State(stored.state.clone());
                    writer.push_stored(key.as_bytes(), &state, frozen.stored_lsn(keyspace, stored));
                }
                let finished = writer.finish(&Default::default());
                let chunks = finished.chunks.into_iter().map(Bytes::from).collect();
                // The test ring is so small that all partitions are in one group.
                let age = id.0;
                let listed = StoredTable {
                    id,
                    group: 0,
                    age,
                    bytes: 1,
                    data_bytes: frozen.entries.iter().map(|(_, stored)| stored.state.len() as u64).sum(),
                    obsoletes: 0,
                    pruned: age,
                    dropped: GroupTrees::new(),
                    meta: finished.meta,
                };
                self.tables.push(Table { listed: listed.clone(), chunks });
                self.truncate_log(through);
                Feedback::Flushed { tables: vec![listed], through }
            }
            DiskRequest::Fetch { ticket, .. } if self.bad_blocks => Feedback::FetchFailed { ticket },
            DiskRequest::Fetch { ticket, .. } if self.refuses_blocks => Feedback::BlockUnreadable { ticket },
            DiskRequest::Fetch { ticket, table, block, count, .. } if let Some(store) = &self.store => {
                store.borrow().fetch(ticket, table, block, count)
            }
            DiskRequest::Fetch { ticket, table, .. }
                if !self.tables.iter().any(|data_bytes| data_bytes.listed.id == table) =>
            {
                Feedback::TableGone { ticket }
            }
            DiskRequest::FetchKeyHashes { ticket, table, blocks } => {
                let hashes =
                    if self.has_key_hashes { self.key_hashes(table, blocks) } else { BTreeMap::new() };
                Feedback::KeyHashes { ticket, hashes: Some(hashes) }
            }
            DiskRequest::Save { slot: SlotName::ReplicaStatus, bytes } => {
                self.status_slot = Some(bytes);
                self.saves += 1;
                Feedback::Saved { slot: SlotName::ReplicaStatus }
            }
            DiskRequest::Load { slot: SlotName::ReplicaStatus } => {
                Feedback::Loaded { slot: SlotName::ReplicaStatus, bytes: self.status_slot.clone() }
            }
            DiskRequest::DropTrees { trees, through, .. } => {
                self.drop_from_log(&trees, through);
                Feedback::TreesDropped { trees }
            }
            // Only an incomplete pin is queued.
            DiskRequest::PinTables { ticket, .. } => Feedback::TableGone { ticket },
            DiskRequest::Wipe { group } => {
                self.store.as_deref().unwrap().borrow_mut().manifest.wipe(0, group);
                Feedback::Wiped { group }
            }
            DiskRequest::Fetch { ticket, table, block, count, .. } => {
                Feedback::Fetched { ticket, blocks: self.blocks(table, block, count) }
            }
            other => panic!("{other:?}"),
        })
    }

    /// Serves the next request for the hashes of keys, ahead of all others.
    pub fn serve_key_hashes(&mut self) -> Option<Feedback> {
        let at = self.asked.iter().position(|asked| matches!(asked, DiskRequest::FetchKeyHashes { .. }))?;
        let request = self.asked.remove(at)?;
        self.asked.push_front(request);
        self.serve_one()
    }

    fn blocks(&self, table: TableId, block: u32, count: u32) -> Vec<Bytes> {
        let table = self.tables.iter().find(|data_bytes| data_bytes.listed.id == table).unwrap();
        let get = |number: u32| -> Result<_, chunk::BadChunk> {
            Ok(table.chunks.get(usize::try_from(number).unwrap()).cloned())
        };
        let mut next = block;
        let blocks = (0..count).map(|_| {
            let (packed, chunks) = chunk::join(table.listed.id, next, get).unwrap();
            next += chunks;
            block::unpack(&packed).unwrap()
        });
        blocks.collect()
    }

    fn key_hashes(&self, table: TableId, blocks: RangeInclusive<u32>) -> BTreeMap<u32, Vec<u64>> {
        let store = self.store.as_deref().unwrap().borrow();
        blocks.filter_map(|number| hashes_in(&store, table, number)).collect()
    }

    fn truncate_log(&mut self, through: Lsn) {
        self.synced.retain(|record| record.lsn > through);
        self.dropped = self.dropped.max(Some(through));
    }

    /// Drops trees that were never flushed.
    fn drop_from_log(&mut self, trees: &BTreeSet<TreeId>, through: Lsn) {
        self.synced.retain(|logged| {
            let (partition, keyspace, _) = record::decode(&logged.bytes).unwrap().key.parts().unwrap();
            logged.lsn > through || !trees.contains(&TreeId { partition, keyspace })
        });
        self.dropped = self.dropped.max(Some(through));
    }

    /// Simulates a power cut.
    pub fn crash(&mut self) {
        self.unsynced.clear();
        self.asked.clear();
    }

    pub fn tables(&self) -> usize {
        self.tables.len()
    }
}
