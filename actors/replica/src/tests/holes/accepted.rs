//! An accepted loss merges the entries that a hole hides.
//!
//! I-193: no flush, compaction or restart removes an entry that an open hole hides.
//!
//! I-194: an accepted loss merges hidden entries only for the keys without enough sources, and raises their
//! ballots.
//!
//! I-195: the hole of a sole replica waits for an operator, and keeps no other keyspace from serving.
//!
//! I-196: after an accepted loss, a rebuild still counts the replicas with holes among its sources.
//!
//! I-399: a stored acceptance of a loss lasts until its rebuild ends or its hole has read its keys, and
//! covers no later loss or hole.

use super::*;
use crate::tests::rebuild::replacement_config;
use anser_machine::{AcceptedLoss, PeerView};
use anser_model::state::register::{Ballot, Register};
use anser_proto::quorum::gossip::PeerState;

/// Accepts the loss of the damaged sole replicas, and of every partition with only these nodes intact.
fn accept(node: &mut Node, intact: &[u8]) {
    let nodes = || intact.iter().map(|number| member(*number).node).collect();
    let whole = (0..8).map(|partition| (PartitionId(partition), nodes())).collect();
    let gone = node.bench.summary.damaged_sole_replicas.clone();
    node.bench.step(Event::Fact(Fact::LossAccepted(Arc::new(AcceptedLoss { number: 7, whole, gone }))));
}

#[test]
fn a_sole_replica_waits_for_the_operator_and_then_resumes_with_the_older_version() {
    let mut node = with_lost_overwrites(ring_of(1), 1);
    node.restart();
    node.bench.pass_ms(200_000);
    assert_eq!((node.refused_keys(), node.bench.summary.damaged_sole_replicas.len()), (vec![0], 1));
    assert!(node.bench.summary.gone.is_empty());
    accept(&mut node, &[]);
    node.heal();
    node.peers.insert(name(0), version(1, SMALL_BYTES));
    node.assert_healed();
    node.overwrite("k0", 600);
    node.purge("k0", 601);
    node.assert_healed();
}

fn upgrade(node: &mut Node) {
    node.bench.step(Event::Fact(Fact::ClusterProtocol(anser_proto::Version::SEVEN)));
}

#[test]
fn acceptance_of_a_hole_is_reported_once_it_is_stored_and_survives_a_restart() {
    let mut node = with_lost_overwrites(ring(), 1);
    upgrade(&mut node);
    let dead = PeerView { address: ([127, 0, 0, 1], 3).into(), state: PeerState::Dead, incarnation: 0 };
    let peers = Fact::PeersChanged(Arc::new([(member(3).node, dead)].into()));
    node.bench.step(Event::Fact(peers.clone()));
    accept(&mut node, &[2]);
    assert_eq!(node.bench.summary.stored_acceptance, None);
    node.bench.run_until_idle();
    assert_eq!(node.bench.summary.stored_acceptance, Some(7));
    node.restart();
    assert_eq!(node.refused_keys(), vec![0]);
    node.bench.step(Event::Fact(peers));
    for _ in 0..60 {
        node.fetch_except(|asked| asked.to.node == member(3).node);
        node.bench.pass_ms(1000);
    }
    assert!(node.refused_keys().is_empty());
}

#[test]
fn stored_acceptance_covers_no_later_hole() {
    let mut node = with_lost_overwrites(ring_of(1), 1);
    upgrade(&mut node);
    accept(&mut node, &[]);
    node.heal();
    node.peers.insert(name(0), version(1, SMALL_BYTES));
    node.open_hole("k1");
    node.restart();
    node.fetch();
    assert!(node.refused_keys().contains(&1));
}

#[test]
fn a_block_that_is_readable_again_when_the_loss_is_accepted_loses_nothing() {
    let mut node = with_lost_overwrites(ring_of(1), 1);
    let (table, block) = node.block_of("k0").block().unwrap();
    node.store().flip_bit(table, block);
    accept(&mut node, &[]);
    node.heal();
    node.assert_healed();
}

#[test]
fn an_io_error_in_a_sole_replica_is_reported_but_opens_no_hole_without_the_operator() {
    let mut node = Node::filled(ring_of(1), SMALL_BYTES);
    for fails in [true, false, true] {
        node.bench.disk.refuses_blocks = fails;
        assert_eq!(node.get("k0").is_err(), fails);
        assert_eq!(node.bench.summary.damaged_sole_replicas.is_empty(), !fails);
    }
    assert_eq!(node.bench.summary.holes, 0);
    accept(&mut node, &[]);
    node.fetch();
    assert_eq!(node.get("k0"), Ok(KeyState::default()));
}

#[test]
fn shards_with_unknown_lost_keys_get_everything_readable_back() {
    for (ring, bytes) in [(ring_of(1), LARGE_BYTES), (ring(), SMALL_BYTES)] {
        let mut node = Node::filled(ring, bytes);
        node.purge("k1", 500);
        node.overwrite("k2", 501);
        node.put_locally("lost", &version(502, 10));
        node.lose_log_from(3);
        node.restart();
        // This write does not know the hidden version, so both must stay.
        let mut sibling = KeyState::default();
        sibling.mint(actor(3, 5), 1, &write(999, "sibling", Supersedes::Nothing)).unwrap();
        node.put_locally("k3", &sibling);
        node.peers.get_mut("k3").unwrap().merge(&sibling);
        node.flush();
        node.restart();
        node.fetch_from_damaged(&KeySet::all(), &KeySet::all());
        assert_eq!(node.refused_keys().len() as u64, KEYS);
        accept(&mut node, &[]);
        node.fetch_from_damaged(&KeySet::all(), &KeySet::all());
        node.heal();
        node.assert_healed();
    }
}

#[test]
fn an_accepted_loss_uncovers_nothing_where_the_intact_replicas_suffice() {
    let mut node = with_lost_overwrites(ring(), 1);
    node.peers.remove("k0");
    accept(&mut node, &[2, 3]);
    node.heal();
    node.assert_healed();
}

#[test]
fn an_sstable_beneath_an_open_hole_is_not_repaired() {
    let mut node = with_lost_overwrites(ring(), 1);
    node.open_hole("k1");
    let second = node.hashes(&["k0"]);
    node.fetch_from_damaged(&second, &KeySet::none());
    assert_eq!((node.refused_keys(), node.repair()), (vec![0], false));
}

#[test]
fn an_uncovered_register_promises_a_ballot_above_the_lost_one() {
    let mut ring = ring_of(1);
    ring.linearizable.insert(KEYSPACE);
    let mut node = Node::empty(ring);
    let ballots = [WALL_MS - 10, WALL_MS + 10].map(|ms| Ballot { time: Hlc::from_ms(ms), owner: 2 });
    ballots.iter().for_each(|ballot| node.put_locally("k0", &Register::promise(*ballot).into()));
    node.lose_record(1);
    node.restart();
    accept(&mut node, &[]);
    node.heal();
    assert!(node.get("k0").unwrap().into_register().promised() > ballots[1]);
}

#[test]
fn an_accepted_rebuild_waits_for_a_replica_with_holes_even_while_that_restarts() {
    let mut node = Node::empty(ring());
    node.bench = Node::start(replacement_config(2), FakeDisk::default(), ring());
    assert_refused(node.bench.ask_page("k", None), Refusal::Lost);
    accept(&mut node, &[]);
    let with_hole = Body::Replicated(ReplicaReply::PartialPage { entries: Vec::new(), more: None });
    for (reply, waiting) in [(refused(Refusal::NotServing), 8), (with_hole, 8), (page(Vec::new(), false), 0)]
    {
        for _ in 0..ROUNDS_MAX {
            for asked in node.bench.asked() {
                let is_wiped = asked.to.node == member(3).node;
                node.bench.answer(&asked, if is_wiped { refused(Refusal::Lost) } else { reply.clone() });
            }
            node.bench.run_until_idle();
            node.bench.pass_ms(500);
        }
        assert_eq!(node.bench.summary.joining.len(), waiting);
    }
}

#[test]
fn an_accepted_hole_skips_only_a_node_that_was_dead_at_the_acceptance() {
    let mut node = with_lost_overwrites(ring(), 1);
    accept(&mut node, &[2]);
    let dead = PeerView { address: ([127, 0, 0, 1], 3).into(), state: PeerState::Dead, incarnation: 0 };
    node.bench.step(Event::Fact(Fact::PeersChanged(Arc::new([(member(3).node, dead)].into()))));
    for expected in [vec![0], vec![]] {
        for _ in 0..60 {
            node.fetch_except(|asked| asked.to.node == member(3).node);
            node.bench.pass_ms(1000);
        }
        assert_eq!(node.refused_keys(), expected);
        accept(&mut node, &[2]);
    }
}
