//! Tests of the tables that only a pin keeps: they survive rewrites and the migration, and leave no files.
//!
//! I-152: a table is dropped once the manifest does not list it and no pin has it. Also checked by
//! `actors/storage/src/conformance`.

use super::volumes::{flush_groups, volume_files};
use super::*;

impl Node {
    /// Pins an SSTable of shard 0.
    fn pin(&self, stored: &StoredTable) -> TableMeta {
        let tables = Arc::new([(stored.id, stored.bytes)].into());
        self.handle.submit(
            DiskClient::Shard(0),
            2,
            vec![DiskRequest::PinTables { ticket: FetchId(1), tables }],
        );
        TableMeta::open(stored.id, stored.meta.clone()).unwrap()
    }

    fn unpin(&self) {
        let request = DiskRequest::UnpinTables { ticket: FetchId(1), memtables: Vec::new() };
        self.handle.submit(DiskClient::Shard(0), 2, vec![request]);
    }

    fn assert_reads(&self, table: &TableMeta, entries: &[(Bytes, Bytes)]) {
        assert!(entries.iter().all(|(key, state)| self.lookup(table, key).as_ref() == Some(state)));
    }
}

#[test]
fn pinned_table_moves_with_a_rewrite_and_leaves_no_volume() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let written = flush_groups(&node, 4);
    let [original] = volume_files(&dir).try_into().unwrap();
    let stored = node.recover(0).0.into_iter().find(|table| table.group == 0).unwrap();
    let table = node.pin(&stored);
    (0..4).for_each(|group| node.wipe(group));
    wait_until("the volume is rewritten", || !original.exists());
    node.assert_reads(&table, &written[..25]);

    let (_killed_guard, killed) = directory();
    node.copy(&dir, &killed);
    assert_ne!(volume_files(&killed), Vec::<PathBuf>::new());
    open(&killed).close();
    assert_eq!(volume_files(&killed), Vec::<PathBuf>::new());

    node.unpin();
    wait_until("the last volume is deleted", || volume_files(&dir).is_empty());
    node.close();
}

#[test]
fn table_database_is_kept_while_a_pin_needs_it() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let written = entries(1, 5, 4000);
    let stored = node.flush(0, &written, 0);
    node.flush(1, &written, 0);
    node.close();
    old_layout::convert(&dir);

    // The wipe precedes the first step of the migration.
    let mut node = open_idle(&dir, &config());
    let table = node.pin(&stored);
    node.handle.submit(DiskClient::Shard(0), 2, vec![DiskRequest::Wipe { group: stored.group }]);
    node.start();
    node.answers
        .wait(DiskClient::Shard(0), |feedback| matches!(feedback, Feedback::Wiped { .. }).then_some(()));
    wait_until("the listed table is migrated", || node.store().unmigrated_bytes() == 0);
    // This takes longer than the pause after which the migration would end.
    let listed = volume_files(&dir);
    node.flush(0, &[entries_in(1, 1, 25, 4000), entries_in(2, 1, 50, 4000)].concat(), 1);
    let new = volume_files(&dir).into_iter().find(|file| !listed.contains(file)).unwrap();
    node.wipe(2);
    wait_until("the new volume is rewritten", || !new.exists());
    node.assert_reads(&table, &written);

    node.unpin();
    wait_until("the table database is gone", || !dir.join("store/tables").exists());
    node.close();
}
