//! Tests of the two catalogues: commits, crashes between them, and damage to either.

use super::database::SPARE_BYTES;
use super::*;
use crate::tests::copy;
use crate::volumes::tests::flip;
use anser_machine::TableId;
use anser_storage::catalogue::CATALOGUES;
use anser_storage::conformance::records::small_map;
use anser_storage::store::TableEntry;
use std::fs;

/// Two catalogues in a temporary directory, and their manifest.
struct Fixture {
    manifest: Manifest,
    catalogues: Catalogues,
    store: tempfile::TempDir,
}

impl Fixture {
    fn with_volumes(count: u64) -> Fixture {
        let store = tempfile::tempdir().unwrap();
        let manifest = Manifest::default();
        let catalogues = create(store.path(), &manifest);
        let mut fixture = Fixture { manifest, catalogues, store };
        (0..count).for_each(|id| fixture.add_volume(id));
        fixture
    }

    fn commit(
        &mut self,
        volumes: VolumeChange,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), StoreError> {
        let mut manifest = Manifest { changes: self.manifest.changes + 1, ..self.manifest.clone() };
        change(&mut manifest);
        self.catalogues.commit(&manifest, &volumes)?;
        self.manifest = manifest;
        Ok(())
    }

    /// Adds a volume with the tables `2 * id` and `2 * id + 1`.
    fn add_volume(&mut self, id: u64) {
        let added = vec![Arc::new(small_map(id, [TableId(2 * id), TableId(2 * id + 1)]))];
        let tables = [table(2 * id, 300), table(2 * id + 1, 7)];
        self.commit(VolumeChange { added, replaced: Vec::new() }, |manifest| manifest.tables.extend(tables))
            .unwrap();
    }

    /// A copy of the store, as a kill would leave it.
    fn killed(&self) -> tempfile::TempDir {
        let killed = tempfile::tempdir().unwrap();
        copy(self.store.path(), killed.path());
        killed
    }
}

fn table(id: u64, bytes: u64) -> TableEntry {
    TableEntry { id, bytes, ..TableEntry::default() }
}

fn create(store: &Path, manifest: &Manifest) -> Catalogues {
    let mut catalogues = Catalogues::new(store, manifest, &DiskProbes::default()).unwrap();
    catalogues.repair().unwrap();
    catalogues
}

fn open(store: &Path, changes_min: u64) -> Result<Catalogues, StoreError> {
    Catalogues::open(store, changes_min, &DiskProbes::default())
}

fn volumes(catalogues: &Catalogues) -> Vec<u64> {
    catalogues.pair.contents().index().usage().iter().map(|volume| volume.id).collect()
}

/// Puts one catalogue of the store `from` in the place of that of `to`.
fn transplant(name: &str, from: &Path, to: &Path) {
    fs::remove_dir_all(to.join(name)).unwrap();
    copy(&from.join(name), &to.join(name));
}

/// Opens and repairs a store, and checks that each catalogue by itself then lists these volumes.
fn assert_recovers(store: &Path, changes_min: u64, expected: &[u64]) {
    let mut catalogues = open(store, changes_min).unwrap();
    assert_eq!(volumes(&catalogues), expected);
    catalogues.repair().unwrap();
    drop(catalogues);
    let reopened = open(store, changes_min).unwrap();
    assert_eq!((volumes(&reopened).as_slice(), reopened.pair.are_equal()), (expected, true));
}

#[test]
fn volume_is_listed_as_long_as_it_holds_a_table() {
    let mut fixture = Fixture::with_volumes(3);
    fixture.commit(VolumeChange::default(), |manifest| drop(manifest.tables.drain(..3))).unwrap();
    let reopened = open(fixture.killed().path(), 4).unwrap();
    assert_eq!(volumes(&reopened), [1, 2]);
    assert_eq!(Manifest::decode(&reopened.pair.contents().manifest), Ok(fixture.manifest.clone()));
}

#[test]
fn commit_that_would_lose_a_table_is_refused() {
    let mut fixture = Fixture::with_volumes(1);
    let replace = |added| VolumeChange { added, replaced: vec![0] };
    let copy_of = |tables: [u64; 2]| vec![Arc::new(small_map(1, tables.map(TableId)))];
    assert!(fixture.commit(replace(Vec::new()), |_| ()).is_err());
    assert!(fixture.commit(replace(copy_of([1, 0])), |_| ()).is_err(), "the sizes differ");
    assert!(fixture.commit(VolumeChange::default(), |manifest| manifest.tables.push(table(9, 1))).is_err());
    fixture.commit(replace(copy_of([0, 1])), |_| ()).unwrap();
    assert_eq!(volumes(&fixture.catalogues), [1]);
}

#[test]
fn newest_catalogue_is_used_and_the_other_is_rewritten() {
    let mut fixture = Fixture::with_volumes(1);
    let before = fixture.killed();
    fixture.add_volume(1);
    for behind in CATALOGUES {
        let store = fixture.killed();
        transplant(behind, before.path(), store.path());
        assert!(open(store.path(), 1).unwrap().pair.faults().is_empty(), "a crash leaves this state");
        assert_eq!(open(store.path(), 2).unwrap().pair.faults().len(), 1, "the witness reveals a rollback");
        assert_recovers(store.path(), 1, &[0, 1]);
    }
    assert!(matches!(open(before.path(), 2), Err(StoreError::Corrupt(_))));
}

#[test]
fn either_catalogue_may_be_lost_but_not_both() {
    let fixture = Fixture::with_volumes(2);
    for name in CATALOGUES {
        let store = fixture.killed();
        fs::rename(store.path().join(name), store.path().join(name).with_extension("new")).unwrap();
        assert_recovers(store.path(), 2, &[0, 1]);
        assert_eq!(fs::read_dir(store.path()).unwrap().count(), 2);
    }
    let store = fixture.killed();
    CATALOGUES.iter().for_each(|name| fs::remove_dir_all(store.path().join(name)).unwrap());
    assert!(matches!(open(store.path(), 0), Err(StoreError::Corrupt(_))));
}

#[test]
fn flipped_bit_in_any_file_of_one_catalogue_loses_nothing() {
    const VOLUMES: u64 = 12;
    let flips = std::env::var("ANSER_FLIPS").map_or(12, |count| count.parse().unwrap());
    let mut fixture = Fixture::with_volumes(VOLUMES / 2);
    // Reopening makes sled write a snapshot.
    let Fixture { manifest, catalogues, store } = fixture;
    drop(catalogues);
    fixture = Fixture { manifest, catalogues: open(store.path(), 0).unwrap(), store };
    (VOLUMES / 2..VOLUMES).for_each(|id| fixture.add_volume(id));
    let mut random = fastrand::Rng::with_seed(1);
    let mut detected = 0;
    for name in CATALOGUES.into_iter().cycle().take(flips) {
        let store = fixture.killed();
        let files = fs::read_dir(store.path().join(name)).unwrap().map(|entry| entry.unwrap().path());
        let mut files = Vec::from_iter(files.filter(|file| file.is_file()));
        files.sort();
        let file = random.choice(&files).unwrap();
        flip(file, random.u64(..file.metadata().unwrap().len()), random.u8(..8));
        let opened = tempfile::tempdir().unwrap();
        copy(store.path(), opened.path());
        detected += open(opened.path(), VOLUMES).unwrap().pair.faults().len();
        assert_recovers(store.path(), VOLUMES, &Vec::from_iter(0..VOLUMES));
    }
    assert!(detected > 0);
}

#[test]
fn catalogue_that_has_outgrown_its_records_is_rewritten() {
    let mut fixture = Fixture::with_volumes(1);
    for name in CATALOGUES {
        let file = fs::File::options().write(true).open(fixture.store.path().join(name).join("db"));
        file.unwrap().set_len(2 * SPARE_BYTES).unwrap();
    }
    (1..3).for_each(|id| fixture.add_volume(id));
    assert!(fixture.catalogues.databases().iter().all(|database| database.bytes_on_disk() < SPARE_BYTES));
    assert_recovers(fixture.killed().path(), 3, &[0, 1, 2]);
}

#[test]
fn listing_of_many_pieces_grows_and_shrinks() {
    let store = tempfile::tempdir().unwrap();
    let manifest = Manifest { tables: (0..5000).map(|id| table(id, 1)).collect(), ..Manifest::default() };
    let catalogues = create(store.path(), &manifest);
    let mut fixture = Fixture { manifest, catalogues, store };
    for tables in [4000, 2000, 1] {
        fixture.commit(VolumeChange::default(), |manifest| manifest.tables.truncate(tables)).unwrap();
        let store = fixture.killed();
        let reopened = open(store.path(), fixture.manifest.changes).unwrap();
        assert_eq!((reopened.pair.contents().unmigrated.len(), reopened.pair.are_equal()), (tables, true));
    }
}

#[test]
fn damage_in_the_previous_listing_fails_no_commit() {
    let store = tempfile::tempdir().unwrap();
    let tables_of = |bytes| Vec::from_iter((0..20_000).map(|id| table(id, bytes)));
    let manifest = Manifest { tables: tables_of(1), ..Manifest::default() };
    let previous = manifest.encode();
    let catalogues = create(store.path(), &manifest);
    let mut fixture = Fixture { manifest, catalogues, store };
    fixture.commit(VolumeChange::default(), |manifest| manifest.tables = tables_of(2)).unwrap();
    let Fixture { manifest, catalogues, store } = fixture;
    drop(catalogues);
    // Reopening makes sled write a snapshot, so that the next start reads only the current listing.
    drop(open(store.path(), 1).unwrap());
    let file = store.path().join(CATALOGUES[0]).join("db");
    let content = fs::read(&file).unwrap();
    let places = Vec::from_iter(memchr::memmem::find_iter(&content, &previous[125_000..125_050]));
    assert!(!places.is_empty());
    places.into_iter().for_each(|place| flip(&file, place as u64, 0));

    let mut fixture = Fixture { manifest, catalogues: open(store.path(), 1).unwrap(), store };
    fixture.catalogues.repair().unwrap();
    fixture.add_volume(20_000);
    assert_recovers(fixture.killed().path(), 2, &[20_000]);
}
