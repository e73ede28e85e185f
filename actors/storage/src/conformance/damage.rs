//! Conformance checks for a disk's index copies, and for a start that finds a volume missing.

use super::disk::{recover, upgrade_format};
use super::shard::{fingerprint, key, state};
use super::under_test::DiskUnderTest;
use crate::hash_of_key;
use crate::store::IndexCopy;
use crate::table::TableMeta;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    CompactionInputs, Damage, DamagedPart, DiskClient, DiskRequest, Feedback, FetchId, FrozenMemtable, Lsn,
    MemtableEntry, StoredTable, Superseded, TableId, Version,
};

const SHARD: DiskClient = DiskClient::Shard(0);
/// The number of keys in [`sample`]. Their hashes fill several chunks.
pub const SAMPLE_KEYS: u32 = 1000;

/// A disk under test that can lose volumes.
pub trait DamageableDisk: DiskUnderTest {
    /// Shuts down, deletes the volumes that hold a table, and reopens the directory.
    fn without_volumes_of(self, table: TableId) -> Self;
    /// Lets the disk's background work run until a condition holds. Panics if it never does.
    fn run_until(&mut self, condition: impl FnMut(&mut Self) -> bool);
}

/// Runs all checks. `fresh` must return an empty disk.
pub fn check<P: DamageableDisk>(mut fresh: impl FnMut() -> P) {
    copy_lasts_as_long_as_its_sstable(fresh());
    older_sstable_gets_its_copy_from_a_scrub(fresh());
    lost_copy_is_replaced_and_then_names_the_lost_keys(fresh());
}

/// A memtable with small entries in one partition group.
pub fn sample() -> FrozenMemtable {
    let entry = |number: u32| {
        let key = key(number);
        let state = state(number.into(), 50);
        let fingerprint = fingerprint(&key, &state);
        let entry = MemtableEntry { state, lsn: Lsn(0), fingerprint, replaces: Superseded::NOTHING };
        (key.memtable_key().clone(), entry)
    };
    (0..SAMPLE_KEYS).map(entry).collect()
}

/// The hashes of each block in an SSTable of the [`sample`].
pub fn sample_hashes(stored: &StoredTable) -> BTreeMap<u32, Vec<u64>> {
    let table = TableMeta::open(stored.id, stored.meta.clone()).unwrap();
    let mut keys = Vec::from_iter((0..SAMPLE_KEYS).map(|number| key(number).as_bytes().clone()));
    keys.sort();
    let mut hashes: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    for key in keys {
        hashes.entry(table.block_of(&key).unwrap()).or_default().push(hash_of_key(&key));
    }
    hashes
}

fn flush_sample(disk: &mut impl DiskUnderTest) -> StoredTable {
    disk.ask(SHARD, DiskRequest::Flush { frozen: Arc::new(sample()), through: Lsn(0) });
    match disk.answer(SHARD) {
        Feedback::Flushed { mut tables, .. } => tables.remove(0),
        other => panic!("{other:?}"),
    }
}

fn fetch_hashes(disk: &mut impl DiskUnderTest, table: TableId) -> Option<BTreeMap<u32, Vec<u64>>> {
    disk.ask(SHARD, DiskRequest::FetchKeyHashes { ticket: FetchId(7), table, blocks: 0..=u32::MAX });
    match disk.answer(SHARD) {
        Feedback::KeyHashes { ticket: FetchId(7), hashes } => hashes,
        other => panic!("{other:?}"),
    }
}

fn copy_lasts_as_long_as_its_sstable(mut disk: impl DiskUnderTest) {
    upgrade_format(&mut disk, Version::NEWEST);
    let flushed = flush_sample(&mut disk);
    disk = disk.killed();
    assert_eq!(fetch_hashes(&mut disk, flushed.id), Some(sample_hashes(&flushed)));

    let inputs = CompactionInputs::Single(flushed.id);
    let request = DiskRequest::Compaction {
        shard: 0,
        inputs,
        plain: Default::default(),
        horizons: Default::default(),
        duty: 100,
    };
    disk.ask(DiskClient::Compactor, request);
    let Feedback::TablesReplaced { added, .. } = disk.answer(SHARD) else { panic!("nothing was replaced") };
    assert_eq!(fetch_hashes(&mut disk, flushed.id), None);
    assert_eq!(fetch_hashes(&mut disk, added[0].id), Some(sample_hashes(&added[0])));
}

fn older_sstable_gets_its_copy_from_a_scrub(mut disk: impl DamageableDisk) {
    let table = flush_sample(&mut disk);
    upgrade_format(&mut disk, Version::NEWEST);
    assert_eq!(fetch_hashes(&mut disk, table.id), None, "the previous release reads no copy");
    disk.ask(DiskClient::Compactor, DiskRequest::Scrub { table: table.id });
    assert!(matches!(disk.answer(DiskClient::Compactor), Feedback::Scrubbed { is_damaged: false }));
    disk.run_until(|disk| fetch_hashes(disk, table.id).is_some());
    assert_eq!(fetch_hashes(&mut disk.killed(), table.id), Some(sample_hashes(&table)));
}

fn lost_copy_is_replaced_and_then_names_the_lost_keys(mut disk: impl DamageableDisk) {
    upgrade_format(&mut disk, Version::NEWEST);
    let table = flush_sample(&mut disk);
    let hashes = sample_hashes(&table);
    disk = disk.without_volumes_of(IndexCopy::id_for(table.id.0));
    assert_eq!(recover(&mut disk, SHARD).0[0], table);
    // A report of damage would precede the reply to the fetch.
    disk.run_until(|disk| fetch_hashes(disk, table.id).is_some());

    disk = disk.without_volumes_of(table.id);
    let lost = Vec::from_iter(
        hashes.keys().map(|block| Damage { sstable: table.id, part: DamagedPart::Block(*block) }),
    );
    // The second recovery follows a restart of the shard, and the third a restart of the process.
    for round in 0..3 {
        if round == 2 {
            disk = disk.reopened();
        }
        assert_eq!(recover(&mut disk, SHARD).0[0], table);
        assert!(matches!(disk.answer(SHARD), Feedback::GroupCorrupt { damage, .. } if damage == lost));
        assert_eq!(fetch_hashes(&mut disk, table.id).as_ref(), Some(&hashes));
    }
}
