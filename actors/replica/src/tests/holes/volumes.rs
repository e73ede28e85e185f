//! Damage of the size of a volume, and the reports of a start that has found it.

use super::*;
use anser_machine::{DamagedPart, LogRecord, Lsn};
use anser_model::merkle::TreeId;
use anser_model::ring::KeyPosition;

/// The keys of a full volume, at 256 bytes each.
const VOLUME_KEYS: u32 = 1 << 18;

#[test]
fn repeated_reports_of_many_sstables_take_one_save() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let mut damage = Vec::new();
    for number in 0..20 {
        node.overwrite(&name(number), 500 + number);
        node.flush();
        damage.push(node.corrupt(&name(number)));
    }
    damage.push(Damage { sstable: TableId(u64::MAX), part: DamagedPart::Index });
    node.bench.disk.saves = 0;
    for _ in 0..2 {
        node.bench.own(Feedback::GroupCorrupt { group: 0, damage: damage.clone() });
        node.bench.run_until_idle();
    }
    assert_eq!(node.bench.disk.saves, 1);
    assert_eq!(node.refused_keys(), Vec::from_iter(0..20));
    node.heal();
    node.assert_healed();
}

#[test]
fn as_many_keys_as_a_volume_has_are_restored_with_few_saves() {
    let mut node = Node::empty(ring());
    for number in 1..=VOLUME_KEYS {
        let position = StoreKey::before(PartitionId(0), KEYSPACE, KeyPosition(number << 8));
        let bytes = LossRecord::Key(HashedKey::of(&position).unwrap()).encode();
        node.bench.disk.synced.push(LogRecord { lsn: Lsn(number.into()), bytes });
    }
    node.restart();
    assert_eq!(node.bench.summary.holes, 128);
    node.bench.disk.saves = 0;
    node.heal();
    assert!(node.bench.disk.saves <= 4, "{} saves", node.bench.disk.saves);
}

#[test]
fn a_lost_value_of_a_dropped_tree_needs_no_operator() {
    let mut node = Node::filled(ring_of(1), LARGE_BYTES);
    let sstable = node.sstables()[0];
    let tree = TreeId { partition: node.partition("k0"), keyspace: KEYSPACE };
    let shard = &mut node.bench.replica.shard;
    shard.drop_trees([tree].into(), &mut Outbox::new());
    let key = node.stored_key("k0").as_bytes().clone();
    let part = DamagedPart::Value { table: TableId(99), block: 0, key };
    node.bench.own(Feedback::GroupCorrupt { group: 0, damage: vec![Damage { sstable, part }] });
    assert_eq!(node.bench.summary.holes, 1);
    assert!(node.bench.summary.damaged_sole_replicas.is_empty());
}
