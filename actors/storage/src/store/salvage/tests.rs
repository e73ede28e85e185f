//! Tests that a salvage finds the newest readable states, and marks those that may be stale.
//!
//! I-208: a salvage marks every entry that an unreadable one may have superseded.

use super::*;
use crate::conformance::table_store::MemoryChunks;
use crate::fingerprint_of;
use crate::record::HashedKey;
use crate::store::install;
use anser_machine::{FeedHorizons, FrozenMemtable, Lsn, MemtableEntry, Separation, Superseded, TableId};
use anser_model::ring::KeyPosition;
use anser_model::state::{Supersedes, Write};
use anser_model::{DotAuthor, Hlc, InstanceId, Key, KeyspaceId, NodeId, PartitionId, RequestId, VersionBody};

const KEYS: u32 = 100;

/// Each table is a volume of its own.
impl SalvageSource for MemoryChunks {
    fn volume_data(&self, span: &VolumeSpan) -> Option<Vec<u8>> {
        Some(self.all_of(TableId(span.volume)).concat()[span.bytes.clone()].to_vec())
    }
}

fn key(number: u32) -> StoreKey {
    StoreKey::new(PartitionId(0), KeyspaceId(1), KeyPosition(number), &Key::new("key").unwrap())
}

/// A key's state after `writes` writes. Each byte of its value is that number.
fn state(writes: u8) -> Bytes {
    let mut state = KeyState::default();
    for number in 1..=writes {
        let write = Write {
            rid: RequestId { writer: 1, seq: number.into() },
            issued: Hlc(number.into()),
            expires: None,
            body: VersionBody::Value(vec![number; 200].into()),
            seen: Supersedes::Present,
            retry: false,
        };
        state.mint(DotAuthor { node: NodeId([7; 16]), life: InstanceId(1) }, number.into(), &write).unwrap();
    }
    state.encode()
}

/// Two SSTables, with the first and the second write of every key.
fn sample() -> (MemoryChunks, Manifest) {
    sample_in(MemoryChunks::default(), Separation::default())
}

/// The same with index copies, and with the value tables 1 and 3.
fn separated_sample() -> (MemoryChunks, Manifest) {
    let tables = MemoryChunks::default();
    tables.keep_index_copies();
    sample_in(tables, Separation { inline_bytes_max: 100, table_bytes_min: 0 })
}

fn sample_in(tables: MemoryChunks, separation: Separation) -> (MemoryChunks, Manifest) {
    let mut manifest = Manifest::default();
    let mut last_id = 0;
    let mut next_id = || {
        last_id += 1;
        TableId(last_id)
    };
    for state in [state(1), state(2)] {
        let entry = |key: StoreKey| {
            let fingerprint = fingerprint_of(key.as_bytes(), &state).unwrap();
            let entry = MemtableEntry {
                state: state.clone(),
                lsn: Lsn(1),
                fingerprint,
                replaces: Superseded::NOTHING,
            };
            (key.memtable_key().clone(), entry)
        };
        let mut frozen: FrozenMemtable = (0..KEYS).map(key).map(entry).collect();
        frozen.separation = separation;
        // Only the newer SSTable has LSNs, as if a feed had been turned on in between.
        if !manifest.tables.is_empty() {
            frozen.feeds = FeedHorizons::new([(KeyspaceId(1), Lsn::NONE)].into());
        }
        let written = install::write_frozen(&tables, &mut next_id, 0, &frozen).unwrap();
        manifest.tables.extend(written.into_iter().map(|(entry, _)| entry));
    }
    (tables, manifest)
}

/// For each key, the number of its write, and whether it may be stale.
fn read(salvage: &mut StoreSalvage, tables: &MemoryChunks) -> Vec<(u8, bool)> {
    let mut found = Vec::new();
    let visit = |entry: SalvagedEntry| {
        assert_eq!(entry.key, key(found.len() as u32));
        let shown = entry.state.unwrap().shown(0);
        assert_eq!(shown.len(), 1);
        found.push((shown[0].value[0], entry.may_be_stale));
        Ok::<(), ()>(())
    };
    salvage.read(tables, SalvagePass::Complete, visit).unwrap();
    assert_eq!(found.len(), KEYS as usize);
    found
}

fn written(number: u32, writes: u8) -> LogRecord {
    LogRecord { lsn: Lsn(1), bytes: record::encode(&key(number), &state(writes), Superseded::NOTHING).bytes }
}

#[test]
fn bad_blocks_yield_older_states_that_are_marked_as_stale() {
    let (tables, manifest) = sample();
    for block in [1, 3] {
        assert!(tables.edit(TableId(manifest.tables[1].id), block, |chunk| chunk[12] ^= 1));
    }
    let mut salvage = StoreSalvage::new(&tables, manifest, true);
    let mut found = read(&mut salvage, &tables);
    found.dedup();
    assert_eq!(found, [(2, false), (1, true), (2, false), (1, true), (2, false)]);
    assert!(salvage.problems()[0].ends_with("2 blocks are unreadable"));
}

#[test]
fn blocks_are_read_without_their_index() {
    let (tables, manifest) = sample();
    let newer = &manifest.tables[1];
    assert!(tables.edit(TableId(newer.id), newer.meta_at, |chunk| chunk[12] ^= 1));
    let found = read(&mut StoreSalvage::new(&tables, manifest, true), &tables);
    assert!(found.iter().all(|(write, _)| *write == 2), "{found:?}");
}

#[test]
fn lost_log_record_marks_its_key_until_a_later_write() {
    let (tables, manifest) = sample();
    let loss = |record: LossRecord| LogRecord { lsn: Lsn(1), bytes: record.encode() };
    let lost = |number| loss(LossRecord::Key(HashedKey::of(key(number).as_bytes()).unwrap()));
    let mut salvage = StoreSalvage::new(&tables, manifest, true);
    salvage.add_log(vec![lost(0), written(0, 4), written(1, 3), lost(1), lost(2)]);
    assert_eq!(read(&mut salvage, &tables)[..4], [(4, false), (3, true), (2, true), (2, false)]);
    salvage.add_log(vec![loss(LossRecord::UnknownKeys)]);
    assert!(read(&mut salvage, &tables).iter().all(|(_, may_be_stale)| *may_be_stale));
}

#[test]
fn states_are_merged_without_a_manifest() {
    let (tables, _) = sample();
    let mut salvage = StoreSalvage::new(&tables, Manifest::default(), false);
    for table in tables.tables().into_iter().rev() {
        salvage.add_volume(table.0, &tables.all_of(table).concat());
    }
    salvage.add_log(vec![written(0, 3), written(1, 1)]);
    let mut found = read(&mut salvage, &tables);
    found.dedup();
    assert_eq!(found, [(3, true), (2, true)]);
}

#[test]
fn unreadable_large_value_yields_the_older_one() {
    let (tables, manifest) = separated_sample();
    assert!(tables.edit(TableId(3), 0, |chunk| chunk[12] ^= 1));
    let mut found = read(&mut StoreSalvage::new(&tables, manifest, true), &tables);
    found.dedup();
    assert_eq!(found, [(1, true), (2, false)]);
}

#[test]
fn index_copy_leaves_no_doubt() {
    let (tables, manifest) = separated_sample();
    let newer = &manifest.tables[1];
    assert!(tables.edit(TableId(newer.id), newer.meta_at, |chunk| chunk[12] ^= 1));
    let mut salvage = StoreSalvage::new(&tables, manifest, true);
    assert!(read(&mut salvage, &tables).iter().all(|found| *found == (2, false)));
    assert!(salvage.problems().is_empty());
}

#[test]
fn search_takes_neither_index_copies_nor_heads_for_states() {
    let (tables, _) = separated_sample();
    let mut salvage = StoreSalvage::new(&tables, Manifest::default(), false);
    for table in tables.tables() {
        assert_eq!(salvage.add_volume(table.0, &tables.all_of(table).concat()), 0);
    }
    assert!(read(&mut salvage, &tables).iter().all(|found| *found == (2, true)));
}
