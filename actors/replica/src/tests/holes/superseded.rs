//! A damaged entry costs nothing if a newer one was durable before its hole opened.
//!
//! I-197: a hole omits a key of a bad block only if a newer entry of that key is durable before the hole
//! opens.

use super::*;
use anser_machine::DamagedPart;

/// A shard whose newest SSTable has only keys 0 and 1, and that SSTable's block.
fn with_two_overwrites(ring: Record) -> (Node, Damage) {
    let mut node = Node::filled(ring, SMALL_BYTES);
    node.overwrite("k0", 500);
    node.overwrite("k1", 501);
    node.flush();
    let block = node.block_of("k0");
    (node, block)
}

/// Corrupts a block, and reports that as a scrub does.
fn report(node: &mut Node, damage: Damage) {
    let (table, block) = damage.block().unwrap();
    assert!(node.store().flip_bit(table, block));
    node.bench.own(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
}

#[test]
fn a_sole_replica_heals_superseded_entries_without_an_operator() {
    let (mut node, block) = with_two_overwrites(ring_of(1));
    node.purge("k0", 600);
    node.flush();
    node.overwrite("k1", 601);
    report(&mut node, block);
    node.bench.run_until_idle();
    assert!(node.refused_keys().is_empty());
    node.restart();
    node.heal();
    node.assert_healed();
}

#[test]
fn a_superseded_value_costs_nothing() {
    let mut node = Node::empty(ring_of(1));
    node.put("k0", version(1, LARGE_BYTES));
    node.flush();
    let sstable = node.sstables()[0];
    let (table, _) = node.store().manifest.tables[0].value_tables[0];
    node.overwrite("k0", 500);
    node.flush();
    let part = DamagedPart::Value { table, block: 0, key: node.stored_key("k0").as_bytes().clone() };
    report(&mut node, Damage { sstable, part });
    node.heal();
    node.assert_healed();
}

#[test]
fn neither_an_older_entry_nor_one_from_after_the_hole_restores_a_key() {
    let (mut node, block) = with_two_overwrites(ring());
    node.overwrite("k0", 600);
    node.flush();
    report(&mut node, block);
    node.bench.run_until_idle();
    node.overwrite("k1", 601);
    node.flush();
    let newer = node.sstables().into_iter().skip(2).collect();
    let merged = node.compact(&CompactionInputs::Adjacent(newer));
    node.bench.own(merged);
    node.restart();
    assert_eq!(node.refused_keys(), [1]);
}

#[test]
fn an_entry_that_was_merged_above_an_earlier_hole_stays_refused() {
    let (mut node, block) = with_two_overwrites(ring());
    node.overwrite("k0", 600);
    node.flush();
    node.open_hole("k0");
    node.put_locally("k0", &version(1, SMALL_BYTES));
    report(&mut node, block);
    node.bench.run_until_idle();
    assert_eq!(node.refused_keys(), [0, 1]);
    node.heal();
    node.assert_healed();
}

#[test]
fn an_unsynced_entry_does_not_keep_its_key_out_of_a_hole() {
    let (mut node, block) = with_two_overwrites(ring());
    let newer = successor(&node.peers["k0"], 600, VersionBody::Tombstone);
    node.bench.store("k0", &newer);
    node.bench.serve_disk();
    assert!(node.bench.replica.shard.log.unsynced() > 0);
    report(&mut node, block);
    node.bench.serve_disk();
    node.restart();
    assert_eq!(node.refused_keys(), [0, 1]);
}
