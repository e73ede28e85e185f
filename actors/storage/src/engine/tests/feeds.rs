//! Tests of what change feeds need: stored LSNs, listings of changes, and purge markers.
//!
//! I-286: a listing of changes has exactly the keys whose newest entry is above the given LSN, and reads no
//! SSTable without such an entry in its tree.

use super::superseded;
use crate::compaction::choice::runs;
use crate::compaction::{CompactionChoice, ShardActivity, ShardConditions, choose};
use crate::conformance::shard::{fingerprint, state, tree};
use crate::conformance::table_store::MemoryTables;
use crate::store::recovery;
use crate::table::PURGED_STATE;
use crate::{BatchStep, BlockRange, Engine, EngineLimits, LookupBatch, Scan, ScanStep, StoreKey};
use anser_machine::{
    CompactionInputs, Damage, DamagedPart, DiskRequest, FeedHorizons, FetchId, Lsn, Outbox, Separation,
    TableId,
};
use anser_model::ring::KeyPosition;
use anser_model::{Key, KeyspaceId, PartitionId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A value of this size goes to a value table.
const LARGE: usize = 500;

fn key(number: u32) -> StoreKey {
    StoreKey::new(PartitionId(0), KeyspaceId(1), KeyPosition(number), &Key::new("key").unwrap())
}

fn feed(horizon: u64) -> FeedHorizons {
    Arc::new([(KeyspaceId(1), Lsn(horizon))].into())
}

/// An engine with its tables, and the states that it should have.
struct Fixture {
    engine: Engine,
    store: MemoryTables,
    states: BTreeMap<u32, Bytes>,
    last: Lsn,
    /// The tables that the last listing has read, and the number of its pages.
    read: BTreeSet<TableId>,
    pages: usize,
}

impl Fixture {
    fn new(feeds: FeedHorizons) -> Fixture {
        let mut engine = Engine::new(EngineLimits::default());
        engine.separate_values(Separation { inline_bytes_max: 200, table_bytes_min: 0 });
        engine.set_feeds(feeds);
        Fixture {
            engine,
            store: MemoryTables::default(),
            states: BTreeMap::new(),
            last: Lsn::NONE,
            read: BTreeSet::new(),
            pages: 0,
        }
    }

    fn insert(&mut self, number: u32, state: Bytes) {
        self.last.0 += 1;
        let key = key(number);
        let replaces = superseded(&key, self.states.insert(number, state.clone()).as_ref());
        let fingerprint = fingerprint(&key, &state);
        self.engine.insert(&key, state, fingerprint, self.last, replaces);
    }

    fn put(&mut self, number: u32, length: usize) {
        self.insert(number, state(self.last.0 + 1, length));
    }

    fn purge(&mut self, number: u32) {
        self.insert(number, Bytes::from_static(PURGED_STATE));
    }

    fn flush(&mut self) -> TableId {
        let (frozen, through) = self.engine.freeze_early().unwrap();
        let tables = self.store.flush(&frozen, through);
        let id = tables[0].id;
        self.engine.flushed(tables, through).unwrap();
        id
    }

    fn compact(&mut self, inputs: CompactionInputs) {
        self.store.horizons = self.engine.horizons();
        let replacement = self.store.compact(&inputs, &Arc::default()).unwrap();
        self.engine.replaced(&replacement.removed, replacement.added).unwrap();
    }

    fn merge_all(&mut self) {
        let tables = self.engine.tables().iter().map(|table| table.id).collect();
        self.compact(CompactionInputs::Adjacent(tables));
    }

    /// Restarts with the SSTables alone, and does not set the feeds.
    fn restart(&mut self) {
        let recovered = recovery::tables_of(&self.store.chunks, &self.store.manifest, 0).unwrap();
        self.engine = Engine::new(EngineLimits::default());
        self.engine.recovered_tables(recovered.tables).unwrap();
    }

    fn fetch(&mut self, range: &BlockRange) -> Vec<Bytes> {
        let DiskRequest::Fetch { table, block, count, .. } = range.request(FetchId(0)) else { panic!() };
        self.read.insert(table);
        recovery::read_blocks(&self.store.chunks, table, block, count).unwrap()
    }

    /// Lists key numbers with their LSNs, and checks their states.
    fn list(&mut self, after: Option<u64>) -> Vec<(u32, u64)> {
        let mut scan = Scan::new(PartitionId(0), None, 2, 1 << 20).with_lsns(after.map(Lsn));
        let mut listed = Vec::new();
        self.read.clear();
        self.pages = 0;
        for _ in 0..1000 {
            match self.engine.scan(&mut scan) {
                ScanStep::Page(page) => {
                    self.pages += 1;
                    for ((key, state), lsn) in page.entries.iter().zip(&page.lsns) {
                        assert_eq!(*state, self.states[&key.position().0]);
                        listed.push((key.position().0, lsn.0));
                    }
                    if !page.more {
                        return listed;
                    }
                }
                ScanStep::Fetch(ranges) => {
                    ranges.iter().for_each(|range| scan.hold(range, self.fetch(range)))
                }
                ScanStep::Corrupt(damage) => panic!("{damage:?}"),
            }
        }
        panic!("the listing does not end")
    }

    fn wants_compaction(&self) -> bool {
        let conditions =
            ShardConditions { activity: ShardActivity::Busy, low_space: false, free_bytes: u64::MAX };
        runs(&self.engine.tables()).values().any(|runs| choose(runs, conditions) != CompactionChoice::Nothing)
    }
}

/// I-282: an entry above its feed's horizon keeps its LSN through flushes, compactions and restarts.
#[test]
fn lsns_survive_flushes_compactions_and_restarts() {
    let mut fixture = Fixture::new(feed(0));
    fixture.put(1, 10);
    fixture.put(2, LARGE);
    fixture.put(3, 10);
    let older = fixture.flush();
    fixture.purge(3);
    fixture.put(4, LARGE);
    let expected = [(1, 1), (2, 2), (3, 4), (4, 5)];
    assert_eq!(fixture.list(None), expected);
    let newer = fixture.flush();
    fixture.compact(CompactionInputs::Relocation { table: older, value_tables: vec![TableId(0)] });
    fixture.compact(CompactionInputs::Split(newer));
    fixture.merge_all();
    fixture.restart();
    assert_eq!(fixture.list(None), expected);
    assert_eq!(fixture.list(Some(2)), [(3, 4), (4, 5)]);
}

/// I-283: a flush stores no LSN for a keyspace without a feed. An SSTable without LSNs has no additional
/// bytes.
#[test]
fn keyspace_without_a_feed_stores_no_lsns() {
    let stored = |feeds: FeedHorizons, last: u64| {
        let mut fixture = Fixture::new(feeds);
        fixture.last = Lsn(last);
        fixture.insert(1, state(1, 10));
        let table = fixture.flush();
        assert_eq!(fixture.list(None), [(1, 0)]);
        fixture.store.chunks.all_of(table)
    };
    assert_eq!(stored(Arc::new([(KeyspaceId(2), Lsn(0))].into()), 500), stored(Arc::default(), 0));
}

#[test]
fn listing_of_changes_reads_neither_older_sstables_nor_unchanged_values() {
    let mut fixture = Fixture::new(feed(0));
    fixture.put(1, 10);
    fixture.flush();
    fixture.put(2, LARGE);
    fixture.put(3, 10);
    let newer = fixture.flush();
    assert_eq!(fixture.list(Some(2)), [(3, 3)]);
    assert_eq!(fixture.read, BTreeSet::from([newer]));
    assert!(fixture.list(Some(3)).is_empty());
    assert!(fixture.read.is_empty());
}

#[test]
fn page_of_unchanged_entries_is_bounded() {
    let mut fixture = Fixture::new(feed(0));
    (1..=5000).for_each(|number| fixture.purge(number));
    assert_eq!(fixture.list(Some(4999)), [(5000, 5000)]);
    assert_eq!(fixture.pages, 2);
    fixture.flush();
    assert_eq!(fixture.list(Some(4999)), [(5000, 5000)]);
    assert_eq!(fixture.pages, 2);
}

/// I-284: a compaction omits a key's newest purge marker only if it has no LSN, or a known horizon has
/// reached that LSN.
#[test]
fn markers_stay_until_a_known_horizon_has_passed_them() {
    let mut fixture = Fixture::new(feed(0));
    fixture.put(1, 10);
    fixture.purge(2);
    fixture.purge(3);
    fixture.flush();
    fixture.restart();
    fixture.merge_all();
    assert_eq!(fixture.list(None), [(1, 1), (2, 2), (3, 3)]);
    fixture.engine.set_feeds(feed(2));
    fixture.merge_all();
    assert_eq!(fixture.list(None), [(1, 0), (3, 3)]);
    fixture.engine.set_feeds(Arc::default());
    assert_eq!(fixture.engine.horizons(), feed(3), "the markers of a later feed are not released");
    fixture.merge_all();
    assert_eq!(fixture.list(None), [(1, 0)]);
}

#[test]
fn released_markers_cause_one_compaction() {
    let mut fixture = Fixture::new(feed(0));
    (1..=20).for_each(|number| fixture.purge(number));
    fixture.put(21, 10);
    fixture.flush();
    assert!(!fixture.wants_compaction());
    let generation = fixture.engine.generation();
    fixture.engine.set_feeds(feed(20));
    assert!(fixture.engine.generation() > generation, "the shard reports its SSTables again");
    assert!(fixture.wants_compaction());
    fixture.merge_all();
    assert!(!fixture.wants_compaction());
    assert_eq!(fixture.list(None), [(21, 21)]);
}

/// I-285: no write to a tree with a feed is above both its horizon and its reported highest LSN. Also checked
/// by `anser store check`.
#[test]
fn highest_lsn_follows_the_writes_of_its_own_tree() {
    let mut fixture = Fixture::new(Arc::default());
    fixture.put(2, 10);
    fixture.put(1, 10);
    fixture.engine.set_feeds(feed(0));
    assert_eq!(fixture.engine.highest_lsn(tree(0)), Lsn(2));
    fixture.purge(1);
    assert_eq!(fixture.engine.highest_lsn(tree(0)), Lsn(3));
    fixture.flush();
    fixture.restart();
    fixture.engine.set_feeds(feed(0));
    assert_eq!([0, 1].map(|partition| fixture.engine.highest_lsn(tree(partition))), [Lsn(3), Lsn::NONE]);
    fixture.put(3, 10);
    let _request = fixture.engine.drop_trees(Arc::new([tree(0)].into()), fixture.last);
    assert_eq!(fixture.engine.highest_lsn(tree(0)), Lsn::NONE);
}

#[test]
fn pin_returns_the_lsns_of_its_moment() {
    let mut fixture = Fixture::new(feed(0));
    fixture.put(1, LARGE);
    fixture.purge(2);
    fixture.flush();
    fixture.put(3, 10);
    fixture.engine.freeze_early().unwrap();
    let mut pin = fixture.engine.pin(&[tree(0)].into()).unwrap();
    (1..=4).for_each(|number| fixture.put(number, 10));
    assert_eq!(pin.highest_lsn(tree(0)), Lsn(3));
    let mut batch = LookupBatch::new((1..=4).map(key).collect()).unwrap();
    // The SSTable's block, and then the value.
    for _ in 0..2 {
        let BatchStep::Fetch(ranges) = pin.batch(&mut batch, &mut Outbox::new()) else { panic!() };
        ranges.iter().for_each(|range| batch.hold(range, fixture.fetch(range)));
    }
    let BatchStep::Done(found) = pin.batch(&mut batch, &mut Outbox::new()) else { panic!() };
    assert_eq!(Vec::from_iter(found.iter().map(|found| found.entry_lsn.0)), [1, 2, 3, 0]);
}

/// I-287: damage to an SSTable can affect every tree that has LSNs in it, even one with only purge markers.
#[test]
fn loss_of_markers_affects_a_tree_without_keys() {
    let mut fixture = Fixture::new(feed(0));
    fixture.purge(1);
    let sstable = fixture.flush();
    let extent = fixture.engine.extent_of(&Damage { sstable, part: DamagedPart::Block(0) }).unwrap();
    assert!(fixture.engine.may_change(&extent.table, tree(0)));
    assert!(!fixture.engine.may_change(&extent.table, tree(1)));
}
