//! The holes of lost commit log records.
//!
//! I-191: a lost log record has a durable hole before it is flushed, and is flushed before its shard serves.

use super::*;
use crate::shard::ShardNotice;
use anser_machine::Superseded;
use anser_model::state::register::Ballot;
use anser_proto::consensus::register::{RegisterAction, RegisterRequest};

fn filled() -> Node {
    Node::filled(ring(), SMALL_BYTES)
}

#[test]
fn a_lost_record_costs_only_its_key_whenever_the_recovery_crashes() {
    for steps in 0..=4 {
        let mut node = filled();
        node.purge("k0", 500);
        node.overwrite("k1", 501);
        // The tombstone stays readable, and the purge marker does not.
        node.lose_record(1);
        node.crash();
        assert!(matches!(node.bench.disk.asked.make_contiguous(), [DiskRequest::Save { .. }]));
        (0..steps).for_each(|_| drop(node.bench.serve_one()));
        node.restart();
        assert_eq!(node.refused_keys(), [0]);
        let [report] = node.bench.summary.open_holes[..] else { panic!("{:?}", node.bench.summary) };
        assert_eq!((report.cause, report.keys), (HoleCause::LogRecord, Some(1)));
        node.heal();
        node.assert_healed();
    }
}

#[test]
fn a_loss_in_an_otherwise_empty_log_is_handled_once() {
    let mut node = filled();
    node.overwrite("k0", 500);
    node.lose_record(0);
    node.restart();
    assert!(node.bench.disk.synced.is_empty());
    node.heal();
    node.restart();
    node.assert_healed();
}

#[test]
fn a_superseded_lost_record_only_has_its_merkle_leaf_corrected() {
    let mut node = filled();
    node.overwrite("k0", 500);
    node.overwrite("k0", 501);
    node.lose_record(0);
    node.restart();
    assert!(node.refused_keys().is_empty() && node.bench.asked().is_empty());
    node.heal();
    node.assert_healed();
    // A merge of the oldest runs must not recompute the leaf while the correction remains elsewhere.
    let tables = node.store().manifest.tables.clone();
    let correction = tables.last().unwrap();
    assert!(tables.iter().all(|table| (correction.age..=correction.may_lack).contains(&table.age)));
}

#[test]
fn a_lost_promise_keeps_its_key_from_voting_and_ends_the_writer_id() {
    let mut ring = ring();
    ring.linearizable.insert(KEYSPACE);
    let mut node = Node::empty(ring);
    let ballot = Ballot { time: Hlc::from_ms(WALL_MS), owner: 2 };
    let action = RegisterAction::Prepare { ballot, known: Default::default() };
    let place = node.bench.place(&key("k0"));
    let prepare = ReplicaRequest::Register(Box::new(RegisterRequest { place, key: key("k0"), action }));
    node.ask(node.header(), prepare.clone());
    node.bench.replica.shard.status.writers.keep(place.partition, 7);
    // Any change of the status saves the writer ID.
    node.bench.replica.shard.notify(ShardNotice::StatusChanged);
    node.bench.pass_ms(0);
    node.bench.run_until_idle();
    node.lose_record(0);
    node.restart();
    assert_eq!(node.ask(node.header(), prepare), refused(Refusal::Lost));
    assert_eq!(node.bench.replica.shard.status.writers.get(place.partition), None);
}

#[test]
fn a_lost_hint_needs_no_source() {
    let mut node = Node::empty(ring_of(8));
    let assignment = node.bench.replica.shard.assignment.as_ref().unwrap();
    let hinted =
        (0..KEYS).map(name).find(|name| assignment.is_hinted(KEYSPACE, node.partition(name))).unwrap();
    node.put_locally(&hinted, &version(1, 10));
    node.lose_record(0);
    node.restart();
    assert_eq!(node.fetch_except(|_| true), []);
    assert!(node.repair());
    assert_eq!((node.get(&hinted), node.bench.summary.holes), (Ok(KeyState::default()), 0));
}

#[test]
fn unknown_keys_hide_the_tables_until_the_sources_have_replaced_them() {
    let mut node = filled();
    let sstable = node.sstables()[0];
    node.purge("k0", 500);
    node.lose_log_from(0);
    node.restart();
    assert_eq!((node.refused_keys().len() as u64, node.bench.summary.lost_with_log.len()), (KEYS, 8));
    assert!(node.sstables().contains(&sstable));
    let second = node.hashes(&["k5"]);
    node.fetch_from_damaged(&second, &KeySet::none());
    assert_eq!(node.refused_keys(), [5]);
    node.heal();
    node.assert_healed();
}

#[test]
fn a_log_without_its_end_does_not_appear_shorter_to_the_peers() {
    let mut node = filled();
    (500..510).for_each(|counter| node.overwrite("k0", counter));
    let mut remembered = node.bench.replica.shard.reported_log_length();
    node.lose_log_from(0);
    node.bench.disk.synced[0].bytes = LossRecord::UnknownEnd.encode();
    for _ in 0..2 {
        node.restart();
        assert!(node.bench.grown[0] >= remembered);
        remembered = node.bench.grown[0];
    }
}

#[test]
fn an_unknown_last_record_does_not_conceal_a_stale_directory() {
    let mut node = filled();
    (500..510).for_each(|counter| node.overwrite("k0", counter));
    let remembered = node.bench.replica.shard.reported_log_length();
    node.lose_log_from(0);
    node.restart();
    assert!(node.bench.grown[0] < remembered);
}

#[test]
fn an_invalid_record_opens_a_hole() {
    for has_key in [true, false] {
        let mut node = filled();
        node.overwrite("k0", 500);
        let garbage = Bytes::from_static(b"garbage");
        let with_key = record::encode(&node.stored_key("k0"), &garbage, Superseded::NOTHING).bytes;
        node.bench.disk.synced[0].bytes = if has_key { with_key } else { garbage };
        node.restart();
        assert_eq!(node.refused_keys().len() as u64, if has_key { 1 } else { KEYS });
        node.heal();
        node.assert_healed();
    }
}
