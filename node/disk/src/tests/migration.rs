//! Tests of the migration from the table database to volumes.

use super::conformance::reported_damage;
use super::formats::upgrade_format;
use super::reclaim::holds_deleted_file;
use super::*;
use crate::volumes::tests::flip;

/// A node of format 10 with one SSTable in each shard. Each is larger than a volume.
fn filled(dir: &Path, config: &DiskConfig) -> (Node, [Entries; 2]) {
    let node = open_with(dir, config).unwrap();
    upgrade_format(&node, Version::FOUR);
    let tables = [1, 1000].map(|seed| entries(seed, 400, 4000));
    node.flush(0, &tables[0], 0);
    node.flush(1, &tables[1], 0);
    assert!(!dir.join("store").join(VOLUMES).exists(), "release 0.4.0 can open it");
    (node, tables)
}

fn await_migration(dir: &Path) {
    wait_until("the table database is gone", || {
        !dir.join("store/tables").exists() && !holds_deleted_file(dir)
    });
}

#[test]
fn tables_keep_their_ids_and_stay_readable_throughout() {
    let (_guard, dir) = directory();
    let (node, tables) = filled(&dir, &config());
    let before = node.recover(0).0;
    upgrade_format(&node, Version::NEWEST);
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
fn migration_waits_for_space_while_the_table_database_is_still_written() {
    let (_guard, dir) = directory();
    let (node, tables) = filled(&dir, &DiskConfig { reserve_bytes: u64::MAX, ..config() });
    upgrade_format(&node, Version::NEWEST);
    node.wipe(node.recover(0).0[0].group);
    node.flush(0, &tables[1], 0);
    assert!(!dir.join("store").join(VOLUMES).exists() && node.store().unmigrated_bytes() > 3_000_000);
    node.close();

    let node = open(&dir);
    await_migration(&dir);
    assert_holds(&node, 0, &tables[1]);
    node.close();
}

#[test]
fn interrupted_migration_resumes_with_tables_in_both_places() {
    let (_guard, dir) = directory();
    let (node, tables) = filled(&dir, &DiskConfig { compaction_free_bytes_min: u64::MAX, ..config() });
    upgrade_format(&node, Version::NEWEST);
    node.wipe(node.recover(0).0[0].group);
    let new = entries(2000, 10, 4000);
    node.flush(0, &new, 0);
    assert_eq!(node.trees().tables.volumes.tables().len(), 1, "there is no space to copy the other table");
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
    let (node, tables) = filled(&dir, &config());
    let manifest = node.store().manifest().clone();
    drop(crate::catalogue::Catalogues::create(&dir.join("store"), &manifest, &Default::default()).unwrap());
    node.wipe(node.recover(0).0[0].group);
    node.close();

    let node = open_with_log(&dir, CommitLog::Sled);
    await_migration(&dir);
    assert_eq!(node.recover(0).0, []);
    assert_holds(&node, 1, &tables[1]);
    node.close();
}

#[test]
fn table_database_is_kept_until_its_damaged_table_is_dropped() {
    let (_guard, dir) = directory();
    let (node, tables) = filled(&dir, &config());
    node.close();
    // Opening verifies what was written since the previous start.
    open(&dir).close();
    let node = open(&dir);
    let path = dir.join("store/tables/db");
    let content = std::fs::read(&path).unwrap();
    memchr::memmem::find_iter(&content, &tables[0][200].1[100..132])
        .for_each(|place| flip(&path, place as u64, 0));

    upgrade_format(&node, Version::NEWEST);
    wait_until("the intact table is migrated", || node.trees().tables.volumes.tables() == [TableId(1)]);
    assert!(path.exists());
    assert_holds(&node, 0, &tables[0][..150]);
    node.wipe(node.recover(0).0[0].group);
    await_migration(&dir);
    assert_holds(&node, 1, &tables[1]);
    node.close();
}
