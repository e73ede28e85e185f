//! Scrubs of tables in volumes: they write nothing, unless they find damage.

use super::conformance::reported_damage;
use super::volumes::{assert_has, flush_groups, volume_files};
use super::*;
use crate::volumes::tests::flip;

/// Scrubs all tables, and returns those that are damaged.
fn scrub_all(node: &Node) -> Vec<TableId> {
    let is_damaged = |table: &TableId| {
        node.handle.submit(DiskClient::Compactor, 1, vec![DiskRequest::Scrub { table: *table }]);
        node.answers.wait(DiskClient::Compactor, |feedback| match feedback {
            Feedback::Scrubbed { is_damaged } => Some(*is_damaged),
            _ => None,
        })
    };
    let tables = node.trees().tables.volumes.index().tables();
    tables.into_iter().chain([TableId(999)]).filter(is_damaged).collect()
}

#[test]
fn scrub_of_intact_tables_changes_no_volume() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    flush_groups(&node, 4);
    let before = node.trees().tables.volumes.usage();
    assert_eq!(scrub_all(&node), []);
    assert_eq!(node.trees().tables.volumes.usage(), before);
    node.close();
}

#[test]
fn scrub_has_a_volume_rewritten_for_damage_in_any_row() {
    // The first row starts with a dropped table, and the last row is the parity.
    for row in 0..3 {
        let (_guard, dir) = directory();
        let node = open(&dir);
        let written = flush_groups(&node, 4);
        node.wipe(0);
        let [file] = volume_files(&dir).try_into().unwrap();
        flip(&file, node.trees().tables.volumes.map(0).unwrap().rows[row].offset + 1000, 0);
        assert_eq!(scrub_all(&node), [], "row {row}");
        wait_until("the volume is replaced", || !file.exists());
        assert_has(&node, &written[25..]);
        node.close();
        assert_eq!(reported_damage(&dir), Vec::<String>::new());
    }
}

#[test]
fn scrub_reports_the_table_that_parity_cannot_restore_until_it_is_dropped() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    flush_groups(&node, 4);
    let [file] = volume_files(&dir).try_into().unwrap();
    let map = node.trees().tables.volumes.map(0).unwrap();
    // These columns of the second row are unused.
    [0, 2].into_iter().for_each(|row| flip(&file, map.rows[row].offset + 190_000, 0));
    assert_eq!(scrub_all(&node), [TableId(1)]);
    assert_eq!(scrub_all(&node), [TableId(1)]);
    node.wipe(1);
    wait_until("the volume is replaced", || !file.exists());
    assert_eq!(scrub_all(&node), []);
    node.close();
}
