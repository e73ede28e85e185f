//! Tests how the oracle judges data loss: which guarantees remain, and when a fault may cause more.

use super::*;
use crate::cluster::Cluster;
use crate::{Options, profile};
use anser_model::ring::{ChangeId, Move};

/// The oracle of a cluster with fallback nodes that has adopted its first record.
fn initialized() -> Oracle {
    let profile = profile("fallbacks").expect("a known profile");
    let mut oracle = Cluster::new(1, profile, Options::default()).oracle;
    oracle.rings.adopt(&oracle.initial);
    oracle
}

/// Adopts the next ring version, and returns it.
fn advance(oracle: &mut Oracle, edit: impl FnOnce(&mut Record)) -> RingVersion {
    let mut record = Record { ring_version: oracle.newest.ring_version.next(), ..(*oracle.newest).clone() };
    edit(&mut record);
    let record = oracle.rings.adopt(&Arc::new(record));
    oracle.follow(&record);
    record.ring_version
}

#[test]
fn no_data_is_destroyed_while_a_removed_node_is_in_a_replica_set() {
    let mut oracle = initialized();
    assert!(oracle.may_lose_data());
    advance(&mut oracle, |record| drop(record.roster.pop()));
    assert!(!oracle.may_lose_data());
}

#[test]
fn no_data_is_destroyed_while_the_removal_of_a_dead_node_is_undecided() {
    let mut oracle = initialized();
    oracle.rings.removal = Some(Removal { id: ChangeId(1), expired_at: None });
    (0..3).for_each(|_| _ = advance(&mut oracle, |_| ()));
    oracle.rings.expire_removal(ChangeId(1));
    for _ in 0..2 {
        assert!(!oracle.may_lose_data());
        advance(&mut oracle, |_| ());
    }
    assert!(oracle.may_lose_data());
    oracle.rings.removal = Some(Removal { id: ChangeId(2), expired_at: None });
    oracle.rings.record_failed(ChangeId(2));
    assert!(oracle.may_lose_data());
}

#[test]
fn a_joining_node_that_lost_the_partition_replies_as_a_fallback_at_earlier_epochs() {
    let mut oracle = initialized();
    let partition = PartitionId(0);
    let before = oracle.initial.ring_version;
    let node = (0..oracle.ids.len()).find(|node| !oracle.holds(*node, partition)).expect("a fallback node");
    let joins = oracle.initial.entry(&oracle.ids[node]).map(|entry| entry.member);
    let profile = oracle.initial.keyspaces[0].replicas.clone();
    let joined =
        advance(&mut oracle, |ring| ring.moves.push(Move { partition, profile, leaves: None, joins }));
    oracle.mark_lost(node, partition);
    assert!(oracle.replies_as_lost(node, partition, joined));
    assert!(!oracle.replies_as_lost(node, partition, before));
}

#[test]
fn write_lost_before_its_ack_arrives_is_guaranteed_only_at_a_majority() {
    let profile = profile("losses").expect("a known profile");
    let mut oracle = Cluster::new(1, profile, Options::default()).oracle;
    let slot = oracle.slots.iter().position(|slot| !slot.interval).expect("a keyspace with durability fsync");
    let nodes = oracle.slots[slot].nodes.clone();
    for needed in 1..=nodes.len() {
        let rid = RequestId { writer: 1, seq: needed as u64 };
        let write = oracle.begin(rid, slot, Hlc::from_ms(1), false, Vec::new());
        // No replica holds the write.
        oracle.acknowledge(write, Guarantee { needed, pending_set: None }, 1, nodes[..needed].to_vec());
        let guaranteed = if 2 * needed > nodes.len() { needed } else { 0 };
        assert_eq!(oracle.writes[write].outcome, WriteOutcome::Acked { needed: guaranteed, at: 1 });
    }
}

#[test]
fn hint_is_restored_when_a_crash_undoes_its_drop() {
    let mut oracle = initialized();
    let slot = 0;
    let node = (0..oracle.ids.len()).find(|node| !oracle.slots[slot].nodes.contains(node)).expect("a node");
    oracle.stores[node].recover(Lsn(1), slot, Rc::default());
    oracle.stores[node].drop_key(0, slot);
    assert_eq!(oracle.stores[node].position(slot), None);
    oracle.stores[node].undo_drop(slot, Lsn(1));
    assert_eq!(oracle.stores[node].position(slot), Some(Lsn(1)));
}
