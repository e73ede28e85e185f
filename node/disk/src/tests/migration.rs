//! Tests of the migration from the table database to volumes.

use super::conformance::reported_damage;
use super::reclaim::holds_deleted_file;
use super::*;
use crate::catalogue::Catalogues;
use crate::table_database::{MANIFEST, TableDatabase};
use crate::volumes::tests::flip;

/// A node with one SSTable in each shard. Each is larger than a volume.
fn filled(dir: &Path) -> (Node, [Entries; 2]) {
    let node = open(dir);
    let tables = [1, 1000].map(|seed| entries(seed, 400, 4000));
    node.flush(0, &tables[0], 0);
    node.flush(1, &tables[1], 0);
    (node, tables)
}

/// Leaves the SSTables of [`filled`] in a table database, and returns their entries.
fn unmigrated(dir: &Path) -> [Entries; 2] {
    let (node, tables) = filled(dir);
    node.close();
    old_layout::convert(dir);
    tables
}

fn await_migration(dir: &Path) {
    wait_until("the table database is gone", || {
        !dir.join("store/tables").exists() && !holds_deleted_file(dir)
    });
}

#[test]
fn tables_keep_their_ids_and_stay_readable_throughout() {
    let (_guard, dir) = directory();
    let (node, tables) = filled(&dir);
    let before = node.recover(0).0;
    node.close();
    old_layout::convert(&dir);
    let node = open(&dir);
    wait_until("the table database is gone", || {
        assert_holds(&node, 1, &tables[1]);
        !dir.join("store/tables").exists()
    });
    await_migration(&dir);
    assert_eq!((node.store().unmigrated_bytes(), node.recover(0).0), (0, before));
    node.close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
    let node = open(&dir);
    assert_holds(&node, 0, &tables[0]);
    node.close();
}

#[test]
fn start_without_space_to_migrate_is_refused_and_changes_nothing() {
    let (_guard, dir) = directory();
    let tables = unmigrated(&dir);
    let contents =
        || Vec::from_iter(files_in(&dir).into_iter().map(|file| (std::fs::read(&file).unwrap(), file)));
    let before = contents();
    let cramped = DiskConfig { reserve_bytes: u64::MAX, ..config() };
    let sink: Arc<dyn FeedbackSink> = Arc::new(Replies::default());
    let error = Disk::open_or_quarantine(&dir, &cramped, &sink).unwrap_err();
    assert!(matches!(error, OpenError::NoSpaceToMigrate { .. }), "{error}");
    assert!(error.to_string().contains("free or add disk space"), "{error}");
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
    assert!(contents() == before && quarantined_directories(&dir).is_empty());

    // A migration that has begun continues on the same disk.
    open_idle(&dir, &config()).close();
    let node = open_with(&dir, &cramped).unwrap();
    await_migration(&dir);
    assert_holds(&node, 0, &tables[0]);
    node.close();
}

#[test]
fn new_directory_has_no_table_database_and_needs_no_space_to_migrate() {
    let (_guard, dir) = directory();
    let node = open_idle(&dir, &DiskConfig { reserve_bytes: u64::MAX, ..config() });
    let mut names =
        Vec::from_iter(std::fs::read_dir(dir.join("store")).unwrap().map(|entry| entry.unwrap().file_name()));
    names.sort();
    assert_eq!(names, ["catalogue-a", "catalogue-b", "log", "volumes"]);
    node.close();
}

#[test]
fn empty_table_database_is_deleted_at_once() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    node.append(0, 1, noise(1, 100));
    node.close();
    old_layout::convert(&dir);
    let node = open(&dir);
    assert!(!dir.join("store/tables").exists());
    assert_eq!(node.recover(0).1.len(), 1);
    node.close();
}

#[test]
fn interrupted_migration_resumes_with_tables_in_both_places() {
    let (_guard, dir) = directory();
    let tables = unmigrated(&dir);
    let node = open_with(&dir, &DiskConfig { compaction_free_bytes_min: u64::MAX, ..config() }).unwrap();
    node.wipe(node.recover(0).0[0].group);
    let new = entries(2000, 10, 4000);
    node.flush(0, &new, 0);
    assert_eq!(
        node.trees().tables.volumes.index().tables().len(),
        1,
        "there is no space to copy the other table"
    );
    let (_killed_guard, killed) = directory();
    node.copy(&dir, &killed);
    node.close();
    assert_eq!(reported_damage(&killed), Vec::<String>::new());

    let node = open(&killed);
    await_migration(&killed);
    assert_holds(&node, 0, &new);
    assert_holds(&node, 1, &tables[1]);
    node.close();
}

#[test]
fn catalogues_of_a_start_that_was_interrupted_are_ignored() {
    let (_guard, dir) = directory();
    let (node, tables) = filled(&dir);
    let manifest = node.store().manifest().clone();
    node.wipe(node.recover(0).0[0].group);
    node.close();
    old_layout::convert(&dir);
    Catalogues::new(&dir.join("store"), &manifest, &Default::default()).unwrap().repair().unwrap();

    let node = open(&dir);
    await_migration(&dir);
    assert_eq!(node.recover(0).0, []);
    assert_holds(&node, 1, &tables[1]);
    node.close();
}

#[test]
fn start_that_misses_the_volumes_of_a_migration_keeps_the_catalogues_and_the_log() {
    let (_guard, dir) = directory();
    let tables = unmigrated(&dir);
    let node = open_with(&dir, &DiskConfig { compaction_free_bytes_min: u64::MAX, ..config() }).unwrap();
    node.wipe(node.recover(0).0[0].group);
    let new = entries(2000, 10, 4000);
    node.flush(0, &new, 0);
    node.append(0, 1, noise(1, 100));
    node.close();

    std::fs::remove_dir_all(dir.join("store/volumes")).unwrap();

    let node = open(&dir);
    let (readable, records, _) = node.recover(0);
    assert_eq!((readable.len(), records.len()), (0, 1), "the wiped SSTable does not return");
    assert_holds(&node, 1, &tables[1]);
    node.close();
}

#[test]
fn check_names_the_corrupt_manifest_of_a_table_database() {
    let (_guard, dir) = directory();
    open(&dir).close();
    old_layout::convert(&dir);
    let trees = TableDatabase::open(&dir.join("store"), 4 << 20, Default::default()).unwrap().trees;
    MANIFEST.write(&*trees, b"no manifest").unwrap().sweep(&*trees).unwrap();
    trees.database().sync().unwrap();
    drop(trees);
    let expected = "the manifest: the manifest is malformed or has an unknown format version";
    assert_eq!(reported_damage(&dir), [expected]);
}

#[test]
fn table_database_is_kept_until_its_damaged_table_is_dropped() {
    let (_guard, dir) = directory();
    let tables = unmigrated(&dir);
    // Opening verifies what was written since the previous start.
    open_idle(&dir, &config()).close();
    let mut node = open_idle(&dir, &config());
    let path = dir.join("store/tables/db");
    let content = std::fs::read(&path).unwrap();
    memchr::memmem::find_iter(&content, &tables[0][200].1[100..132])
        .for_each(|place| flip(&path, place as u64, 0));

    node.start();
    wait_until("the intact table is migrated", || {
        node.trees().tables.volumes.index().tables() == [TableId(1)]
    });
    assert!(path.exists());
    assert_holds(&node, 0, &tables[0][..150]);
    node.wipe(node.recover(0).0[0].group);
    await_migration(&dir);
    assert_holds(&node, 1, &tables[1]);
    node.close();
}
