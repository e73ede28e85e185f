//! A deleted keyspace is dropped from log, memtables and SSTables, and its space is reclaimed. These tests
//! use the real storage logic over in-memory tables.

use super::*;
use crate::EngineLimits;
use anser_machine::{LogRecord, Lsn, TableId, UncompressedKeyspaces};
use anser_model::KeyspaceName;
use anser_model::ring::Keyspace;
use anser_storage::compaction::choice::runs;
use anser_storage::compaction::{Compaction, CompactionChoice, ShardActivity, ShardConditions, choose};
use anser_storage::conformance::table_store::MemoryChunks;
use anser_storage::store::{Manifest, install, recovery};
use anser_storage::{Lookup, StoreKey};

const SECOND: KeyspaceId = KeyspaceId(2);
const KEYS: u64 = 80;
const IDLE: ShardConditions =
    ShardConditions { activity: ShardActivity::Idle, low_space: false, free_bytes: u64::MAX };

#[derive(Default)]
struct Store {
    chunks: MemoryChunks,
    manifest: Manifest,
    log: Vec<LogRecord>,
    next: u64,
    /// The number of trees that the shard has asked to drop.
    dropped: usize,
}

impl Store {
    fn next_id(&mut self) -> TableId {
        self.next += 1;
        TableId(self.next)
    }

    fn answer(&mut self, request: DiskRequest) -> Vec<Feedback> {
        match request {
            DiskRequest::Flush { frozen, through } => {
                let mut next = self.next;
                let mut next_id = || {
                    next += 1;
                    TableId(next)
                };
                let written = install::write_frozen(&self.chunks, &mut next_id, 0, &frozen).unwrap();
                self.next = next;
                let tables = written.iter().map(|(entry, meta)| entry.with(meta.clone())).collect();
                self.manifest.install(0, written.into_iter().map(|(entry, _)| entry), through);
                vec![Feedback::Flushed { tables, through }]
            }
            DiskRequest::Fetch { ticket, table, block, count, .. } => {
                let blocks = recovery::read_blocks(&self.chunks, table, block, count).unwrap();
                vec![Feedback::Fetched { ticket, blocks }]
            }
            DiskRequest::DropTrees { trees, through, is_log_done } => {
                self.dropped += trees.len();
                let number = self.next_id();
                self.manifest.drop_trees(0, number, &trees, through, is_log_done);
                vec![Feedback::TreesDropped { trees }]
            }
            DiskRequest::Load { slot } => vec![Feedback::Loaded { slot, bytes: None }],
            DiskRequest::Save { slot, .. } => vec![Feedback::Saved { slot }],
            DiskRequest::Recover => {
                let read = recovery::tables_of(&self.chunks, &self.manifest, 0).unwrap();
                let manifest = &self.manifest;
                let counts = |record: &&LogRecord| {
                    record.lsn > manifest.flushed(0) && !manifest.is_dropped(0, record.lsn, &record.bytes)
                };
                let records = self.log.iter().filter(counts).cloned().collect();
                let next = Some(Lsn(self.log.last().map_or(1, |record| record.lsn.0 + 1)));
                vec![
                    Feedback::RecoveredTables { tables: read.tables, corrupt: read.corrupt },
                    Feedback::RecoveredLog { records, next },
                ]
            }
            other => panic!("{other:?}"),
        }
    }

    /// Executes all disk requests of a shard.
    fn serve(&mut self, bench: &mut Bench) {
        loop {
            let appended = core::mem::take(&mut bench.disk.unsynced);
            if let Some(through) = appended.last().map(|record| record.lsn) {
                self.log.extend(appended);
                bench.own(Feedback::Durable { through });
            }
            let Some(request) = bench.disk.asked.pop_front() else { return };
            for feedback in self.answer(request) {
                bench.own(feedback);
            }
        }
    }

    /// Runs every worthwhile compaction.
    fn merge(&mut self, bench: &mut Bench) {
        loop {
            let groups = runs(&bench.replica.shard.engine.tables());
            let Some(CompactionChoice::Compaction { inputs, .. }) =
                groups.get(&0).map(|runs| choose(runs, IDLE))
            else {
                return;
            };
            let mut merge = Compaction::begin(
                &self.chunks,
                &self.manifest,
                0,
                &inputs,
                &UncompressedKeyspaces::default(),
            )
            .unwrap()
            .unwrap();
            while !merge
                .step(&self.chunks, 4096, &mut || {
                    self.next += 1;
                    TableId(self.next)
                })
                .unwrap()
            {}
            let merged = merge.finish();
            let added = merged.added.iter().map(|(entry, meta)| entry.with(meta.clone())).collect();
            let entries = merged.added.into_iter().map(|(entry, _)| entry);
            self.manifest.replace(&merged.removed, entries, merged.clear_through);
            bench.own(Feedback::TablesReplaced { removed: merged.removed, added });
        }
    }

    fn table_bytes(&self) -> u64 {
        self.manifest.tables.iter().map(|table| table.bytes).sum()
    }
}

/// Ring version 1 has two keyspaces; later versions have only the first.
fn record(ring_version: u64) -> Arc<Record> {
    let mut record = ring();
    record.ring_version = RingVersion(ring_version);
    let second =
        Keyspace { id: SECOND, name: KeyspaceName::new("second").unwrap(), ..record.keyspaces[0].clone() };
    record.keyspaces.extend((ring_version == 1).then_some(second));
    Arc::new(record)
}

/// A shard recovered from `store`.
fn started(store: &mut Store, instance_id: u64, step: u64) -> Bench {
    let mut config = config(instance_id);
    config.limits.engine = EngineLimits { memtable_bytes: 30_000, frozen_max: 2, cache_bytes: 1 << 20 };
    let mut bench = Bench::cold(config, FakeDisk::default());
    bench.step(Event::Fact(Fact::RingAdopted(record(step))));
    bench.timeout();
    store.serve(&mut bench);
    bench.check_directory(DirectoryTrust::Current);
    store.serve(&mut bench);
    assert_eq!(bench.facts.last(), Some(&true));
    bench
}

fn place(keyspace: KeyspaceId, name: &str) -> KeyLocation {
    KeyLocation {
        keyspace,
        partition: record(1).partition_of(keyspace, &key(name)),
        gc_generation: GcGeneration(0),
    }
}

/// Poorly compressible text.
fn noise(seed: u64) -> String {
    let mut word = seed | 1 << 40;
    let letter = |_| {
        word ^= word << 13;
        word ^= word >> 7;
        word ^= word << 17;
        char::from(33 + (word % 90) as u8)
    };
    (0..900).map(letter).collect()
}

/// Writes the same keys to both keyspaces, so that some are in SSTables and some in the log.
fn filled(store: &mut Store) -> Bench {
    let mut bench = started(store, 1, 1);
    for number in 0..KEYS {
        for keyspace in [KEYSPACE, SECOND] {
            let name = number.to_string();
            let value = noise(2 * number + u64::from(keyspace.0));
            let write = write(2 * number + u64::from(keyspace.0), &value, Supersedes::Nothing);
            let request = ReplicaRequest::MintVersion {
                place: place(keyspace, &name),
                key: key(&name),
                write: Box::new(write),
            };
            bench.ask(Header::default(), request);
            store.serve(&mut bench);
        }
    }
    store.merge(&mut bench);
    assert_eq!([KEYSPACE, SECOND].map(|keyspace| held(store, &mut bench, keyspace)), [KEYS as usize; 2]);
    assert!(bench.replica.memtable_bytes() > 0 && store.table_bytes() > 30_000);
    bench
}

/// Counts the stored keys of a keyspace.
fn held(store: &mut Store, bench: &mut Bench, keyspace: KeyspaceId) -> usize {
    let is_there = |number: &u64| {
        let key = key(&number.to_string());
        let (partition, within) = record(1).position_of(keyspace, &key);
        let key = StoreKey::new(partition, keyspace, within, &key);
        let engine = &mut bench.replica.shard.engine;
        let mut out = Outbox::new();
        let mut lookup = engine.lookup(&key, &mut out);
        while let Lookup::Fetch(search) = lookup {
            let (table, block) = search.place();
            let content = recovery::read_block(&store.chunks, table, block).unwrap();
            lookup = engine.resume(search, content, &mut out);
        }
        !matches!(lookup, Lookup::Absent)
    };
    (0..KEYS).filter(is_there).count()
}

/// Checks that the second keyspace is gone and the first is complete.
fn check(store: &mut Store, bench: &mut Bench, before: u64) {
    assert!(store.dropped > 0);
    assert_eq!([KEYSPACE, SECOND].map(|keyspace| held(store, bench, keyspace)), [KEYS as usize, 0]);
    assert!(bench.replica.leaves(place(SECOND, "1").partition, SECOND).is_none());
    store.merge(bench);
    let after = store.table_bytes();
    assert!(after * 10 < before * 6, "half of the space is reclaimed: {after} of {before} bytes are left");
    assert_eq!(held(store, bench, KEYSPACE), KEYS as usize);
    println!("SSTables shrank from {before} to {after} bytes");
}

#[test]
fn a_deleted_keyspace_is_dropped_and_its_space_is_reclaimed() {
    let mut store = Store::default();
    let mut bench = filled(&mut store);
    let before = store.table_bytes();
    assert_eq!((store.dropped, held(&mut store, &mut bench, SECOND)), (0, KEYS as usize));
    bench.step(Event::Fact(Fact::RingAdopted(record(2))));
    assert_eq!(held(&mut store, &mut bench, SECOND), 0, "the keys vanish immediately");
    let ask = Header { ring_version: RingVersion(2), ..Header::default() };
    let request = ReplicaRequest::MintVersion {
        place: place(SECOND, "1"),
        key: key("1"),
        write: Box::new(write(1000, "late", Supersedes::Nothing)),
    };
    let (seq, answers) = bench.ask(ask, request);
    assert_eq!(answers, [(seq, refused(Refusal::NotServing))], "writes are refused");
    store.serve(&mut bench);
    check(&mut store, &mut bench, before);
    let dropped = store.dropped;
    let mut bench = started(&mut store, 2, 2);
    check(&mut store, &mut bench, before);
    assert_eq!(store.dropped, dropped, "a restart drops nothing again");
}

#[test]
fn a_node_that_was_down_drops_the_keyspace_at_startup() {
    let mut store = Store::default();
    drop(filled(&mut store));
    let before = store.table_bytes();
    let mut bench = started(&mut store, 2, 2);
    check(&mut store, &mut bench, before);
}
