//! Tests of the order of a commit's writes, and of the choice of a catalogue, on trees in memory.

use super::records::{CatalogueListing, CatalogueRoot, ListedVolume};
use super::*;
use crate::conformance::records::{decode_catalogue_record, small_map};
use crate::conformance::table_store::MemoryChunks;
use crate::store::TableEntry;
use crate::store::memory::Memory;
use crate::volume::tests::MemoryFiles;
use anser_machine::TableId;
use bytes::Bytes;
use proptest::prelude::*;
use std::sync::Arc;

/// The catalogues that exist. Updates of a missing one fail.
#[derive(Default)]
struct MemoryCatalogues(BTreeMap<&'static str, Memory>);

impl CatalogueStore for MemoryCatalogues {
    /// Reads only what was synced.
    fn load(&mut self, name: &'static str) -> Result<CatalogueContents, StoreError> {
        let trees = self.0.get(name).ok_or_else(|| StoreError::Corrupt("it is missing".into()))?;
        tree::read(&trees.crash(0))
    }

    fn replace(&mut self, name: &'static str, contents: &CatalogueContents) -> Result<(), StoreError> {
        self.0.insert(name, Memory::default());
        tree::write(&self.0[name], None, contents)
    }

    fn update(
        &mut self,
        name: &'static str,
        current: &CatalogueContents,
        next: &CatalogueContents,
    ) -> Result<(), StoreError> {
        let trees = self.0.get(name).ok_or_else(|| StoreError::Failed("it is missing".into()))?;
        tree::write(trees, Some(current), next)
    }
}

impl MemoryCatalogues {
    /// The number of durable commits in each catalogue.
    fn changes(&mut self) -> [u64; 2] {
        CATALOGUES.map(|name| self.load(name).unwrap().root.changes)
    }
}

/// Commits a new volume, whose table replaces the previous one.
fn commit_next(pair: &mut CataloguePair, store: &mut MemoryCatalogues) -> Result<(), StoreError> {
    let changes = pair.contents().root.changes + 1;
    let tables = vec![TableEntry { id: changes, bytes: 300, ..TableEntry::default() }];
    let added = vec![Arc::new(small_map(changes, [TableId(changes), TableId(0)]))];
    let manifest = Manifest { changes, tables, ..Manifest::default() };
    pair.commit(store, &manifest, &VolumeChange { added, replaced: Vec::new() })
}

fn after_commits(count: u64) -> (CataloguePair, MemoryCatalogues) {
    let mut store = MemoryCatalogues::default();
    let mut pair = CataloguePair::new(&Manifest::default()).unwrap();
    pair.repair(&mut store).unwrap();
    (0..count).for_each(|_| commit_next(&mut pair, &mut store).unwrap());
    (pair, store)
}

/// Commits each manifest in turn, with its new tables in new volumes. Returns every distinct manifest that a
/// crash after the first commit can leave, with the tables that are then readable.
pub(crate) fn after_each_crash(
    written: &MemoryChunks,
    manifests: &[Manifest],
) -> Vec<(Manifest, MemoryChunks)> {
    let (mut pair, mut store) = after_commits(0);
    let mut files = MemoryFiles::default();
    for (changes, manifest) in (1..).zip(manifests) {
        let mut new = written.tables();
        new.retain(|table| manifest.lists(*table) && !pair.contents().tables.contains_key(table));
        let change = files.write(new.into_iter().map(|table| (table, written.all_of(table))));
        pair.commit(&mut store, &Manifest { changes, ..manifest.clone() }, &change).unwrap();
        store.0.values_mut().for_each(|trees| trees.ignores_syncs = true);
    }
    let trees = &store.0[CATALOGUES[0]];
    let mut states =
        Vec::from_iter((0..=trees.unsynced()).map(|kept| tree::read(&trees.crash(kept)).unwrap()));
    states.dedup_by_key(|contents| contents.root);
    let open = |contents: &CatalogueContents| {
        let index = contents.index();
        let readable = MemoryChunks::default();
        index.tables().into_iter().for_each(|table| readable.replace(table, &files.read(&index, table)));
        (Manifest::decode(&contents.manifest).unwrap(), readable)
    };
    states.iter().map(open).collect()
}

#[test]
fn volume_with_an_sstable_and_its_copy_is_refused() {
    let (mut pair, mut store) = after_commits(0);
    let copy = crate::store::IndexCopy { number: 1, meta_at: 1, bytes: 7 };
    let tables = vec![TableEntry { id: 1, bytes: 300, copy: Some(copy), ..TableEntry::default() }];
    let added = vec![Arc::new(small_map(1, [TableId(1), copy.id()]))];
    let manifest = Manifest { changes: 1, tables, ..Manifest::default() };
    assert!(pair.commit(&mut store, &manifest, &VolumeChange { added, replaced: Vec::new() }).is_err());
}

#[test]
fn commit_is_durable_in_both_catalogues() {
    let (_, mut store) = after_commits(3);
    assert_eq!(store.changes(), [3, 3]);
}

#[test]
fn second_catalogue_is_written_only_after_the_first() {
    let (mut pair, mut store) = after_commits(1);
    let first = store.0.remove(CATALOGUES[0]).unwrap();
    assert!(commit_next(&mut pair, &mut store).is_err());
    store.0.insert(CATALOGUES[0], first);
    assert!(commit_next(&mut pair, &mut store).is_err(), "a failed write is never retried");
    assert_eq!(store.changes(), [1, 1]);
}

#[test]
fn start_chooses_the_newest_catalogue_that_the_witness_allows() {
    // The commits in each catalogue that exists, those in the witness, and those that a start finds.
    let table: [([Option<u64>; 2], u64, Option<u64>); 8] = [
        ([Some(2), Some(1)], 1, Some(2)),
        ([Some(1), Some(3)], 0, Some(3)),
        ([Some(1), Some(3)], 3, Some(3)),
        ([None, Some(2)], 2, Some(2)),
        ([Some(2), None], 2, Some(2)),
        ([Some(1), None], 2, None),
        ([Some(1), Some(1)], 2, None),
        ([None, None], 0, None),
    ];
    for (commits, changes_min, expected) in table {
        let mut store = MemoryCatalogues::default();
        for (name, count) in CATALOGUES.into_iter().zip(commits) {
            store.0.extend(count.and_then(|count| after_commits(count).1.0.remove_entry(name)));
        }
        let opened = CataloguePair::open(&mut store, changes_min);
        match expected {
            Some(changes) => {
                opened.unwrap().repair(&mut store).unwrap();
                assert_eq!(store.changes(), [changes; 2], "{commits:?}");
            }
            None => assert!(matches!(opened, Err(StoreError::Corrupt(_))), "{commits:?}"),
        }
    }
}

#[test]
fn records_have_their_golden_bytes() {
    let listing = CatalogueListing {
        manifest: Manifest::default().encode().into(),
        volumes: vec![ListedVolume { id: 300, map_hash: records::hash_of(b"row map") }],
    };
    let root = CatalogueRoot { changes: 5, listing_hash: records::hash_of(&listing.encode()) };
    let found =
        format!("root {:x}\nlisting {:x}\n", Bytes::from(root.encode()), Bytes::from(listing.encode()));
    assert_eq!(found, include_str!("golden.txt"));
    assert_eq!(CatalogueRoot::decode(&root.encode()), Some(root));
    assert_eq!(CatalogueListing::decode(&listing.encode()), Some(listing));
}

proptest! {
    #[test]
    fn decoding_arbitrary_records_does_not_panic(
        fields in prop::collection::vec(prop_oneof![4 => 0..3_u8, 1 => any::<u8>()], 0..8),
    ) {
        decode_catalogue_record(&[&[1], fields.as_slice()].concat());
    }
}
