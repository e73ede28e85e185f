//! The rebuild of a partition with a linearizable keyspace restores every vote that may still be counted.

use super::*;
use crate::tests::rebuild::page;
use crate::tests::repair::range;
use anser_machine::AcceptedLoss;
use anser_model::ring::Keyspace;
use std::collections::BTreeMap;

/// How a peer responds to a rebuild.
#[derive(Clone)]
enum Peer {
    /// It holds this state of key "k".
    Holds(Register),
    /// It returns the first page of the partition, and no more.
    Stalls,
    Refuses(Refusal),
    Silent,
}

/// A shard in a replacement data directory, and its peers. Those that are not listed are intact and empty.
struct Rebuild {
    bench: Bench,
    peers: BTreeMap<u8, Peer>,
    /// The peers that were asked for the start of the partition of key "k", in order.
    started: Vec<u8>,
}

impl Rebuild {
    fn new(ring: Record, peers: &[(u8, Peer)]) -> Rebuild {
        let bench = Bench::with_ring(replacement_config(1), FakeDisk::default(), ring);
        Rebuild { bench, peers: peers.iter().cloned().collect(), started: Vec::new() }
    }

    /// Lets time pass. Returns whether the partition of key "k" serves afterwards.
    fn run_ms(&mut self, ms: u64) -> bool {
        for _ in 0..ms / 100 {
            self.bench.pass_ms(100);
            self.bench.run_until_idle();
            while let asked @ [_, ..] = self.bench.asked().as_slice() {
                asked.iter().for_each(|request| self.reply_to(request));
            }
        }
        !self.bench.summary.joining.contains(&self.bench.place(&key("k")).partition)
    }

    fn reply_to(&mut self, asked: &Envelope) {
        let is_of_key = asked.to.slot == u32::from(self.bench.place(&key("k")).partition.0);
        let (is_diff, is_start) = match &asked.body {
            Body::Replicate(ReplicaRequest::ReadPage { after, .. }) => (false, after.is_none()),
            Body::Replicate(ReplicaRequest::ReadRange { .. }) => (true, true),
            other => panic!("{other:?}"),
        };
        assert!(is_diff || !self.bench.replica.shard.serving().unwrap().is_remote(&asked.to.node));
        let node = asked.to.node.0[0];
        self.started.extend((is_of_key && is_start).then_some(node));
        let entry = |register: &Register| vec![self.bench.entry("k", &register.clone().into())];
        let complete = |entries| if is_diff { range(entries, None) } else { page(entries, false) };
        let peer = if is_of_key { self.peers.get(&node) } else { None };
        let reply = match peer {
            None => complete(Vec::new()),
            Some(Peer::Holds(register)) => complete(entry(register)),
            Some(Peer::Stalls) if is_start && !is_diff => page(entry(&Register::promise(ballot(1))), true),
            Some(Peer::Refuses(refusal)) => refused(*refusal),
            Some(Peer::Stalls | Peer::Silent) => return,
        };
        self.bench.answer(asked, reply);
        self.bench.run_until_idle();
    }
}

const LOST: Peer = Peer::Refuses(Refusal::Lost);
/// Longer than the grace period of available keyspaces, plus a page timeout.
const LONG_MS: u64 = 150_000;

#[test]
fn a_rebuild_waits_for_an_unreachable_peer_and_restores_the_promise_that_only_it_holds() {
    for unreachable in [Peer::Silent, Peer::Refuses(Refusal::NotServing)] {
        let mut rebuild = Rebuild::new(replicated(5, 5), &[(3, unreachable)]);
        assert!(!rebuild.run_ms(LONG_MS));
        assert_eq!(rebuild.bench.summary.awaited, BTreeMap::from([(member(3).node, 1)]));
        rebuild.peers.insert(3, Peer::Holds(Register::promise(ballot(9))));
        assert!(rebuild.run_ms(60_000));
        let older = proposal(ballot(5), put(1, "older"));
        assert_eq!(rebuild.bench.vote(accept(&older)).0, ballot(9), "the older ballot gets no vote");
    }
}

#[test]
fn a_rebuild_finishes_once_the_unreachable_peer_is_no_replica() {
    let mut rebuild = Rebuild::new(replicated(5, 5), &[(5, Peer::Silent)]);
    assert!(!rebuild.run_ms(10_000));
    rebuild.bench.advance_epoch(replicated(4, 5));
    assert!(rebuild.run_ms(1_000));
}

#[test]
fn a_lost_peer_is_skipped_once_all_others_are_read_after_its_report() {
    let mut rebuild = Rebuild::new(replicated(5, 5), &[(3, Peer::Silent)]);
    assert!(!rebuild.run_ms(30_000));
    assert!([2, 4, 5].iter().all(|peer| rebuild.started.contains(peer)));
    // Node 3 completes a quorum with node 2 and the vote of the lost directory, and is then lost too.
    let decided = proposal(ballot(5), put(1, "decided"));
    rebuild.peers = [(2, Peer::Holds(decided.clone())), (3, LOST)].into();
    assert!(rebuild.run_ms(20_000));
    assert_eq!(rebuild.bench.register(), decided);
}

#[test]
fn a_read_that_began_before_the_report_of_a_loss_starts_again() {
    // No peer is read in full, so none is read by diff.
    let peers = [(2, Peer::Stalls), (3, Peer::Silent), (4, Peer::Silent), (5, Peer::Silent)];
    let mut rebuild = Rebuild::new(replicated(5, 5), &peers);
    assert!(!rebuild.run_ms(60_000));
    let starts = |rebuild: &Rebuild| rebuild.started.iter().filter(|peer| **peer == 2).count();
    assert_eq!(starts(&rebuild), 1, "a session resumes where the last one ended");
    rebuild.peers.insert(3, LOST);
    assert!(!rebuild.run_ms(4 * LONG_MS));
    assert_eq!(starts(&rebuild), 2, "only the first report restarts the read");
}

#[test]
fn without_half_of_the_replicas_a_rebuild_waits_for_the_operator() {
    for (replicas, lost) in [(3, &[(3, LOST)][..]), (5, &[(3, LOST), (5, LOST)])] {
        let mut rebuild = Rebuild::new(replicated(replicas, replicas), lost);
        assert!(!rebuild.run_ms(LONG_MS));
        let intact = [member(2).node, member(4).node].into();
        let whole = [(rebuild.bench.place(&key("k")).partition, intact)].into();
        let accepted = AcceptedLoss { whole, ..AcceptedLoss::default() };
        rebuild.bench.step(Event::Fact(Fact::LossAccepted(Arc::new(accepted))));
        assert!(rebuild.run_ms(1_000));
    }
}

#[test]
fn accepted_loss_survives_a_restart_once_the_data_format_can_hold_it() {
    for (version, survives) in [(anser_proto::Version::SIX, false), (anser_proto::Version::SEVEN, true)] {
        let mut rebuild = Rebuild::new(replicated(3, 3), &[(2, Peer::Silent), (3, LOST)]);
        rebuild.bench.step(Event::Fact(Fact::ClusterProtocol(version)));
        assert!(!rebuild.run_ms(1_000));
        let whole = [(rebuild.bench.place(&key("k")).partition, [member(2).node].into())].into();
        let accepted = AcceptedLoss { whole, ..AcceptedLoss::default() };
        rebuild.bench.step(Event::Fact(Fact::LossAccepted(Arc::new(accepted))));
        assert!(!rebuild.run_ms(100));
        rebuild.bench.disk.crash();
        rebuild.bench = Bench::with_ring(replacement_config(2), rebuild.bench.disk, replicated(3, 3));
        rebuild.peers.remove(&2);
        assert_eq!(rebuild.run_ms(LONG_MS), survives);
    }
}

#[test]
fn a_partition_with_both_modes_satisfies_both_rules() {
    let mut ring = replicated(5, 5);
    ring.keyspaces.push(Keyspace { id: KeyspaceId(2), ..ring.keyspaces[0].clone() });
    assert!(!Rebuild::new(ring.clone(), &[(3, Peer::Silent)]).run_ms(LONG_MS));
    let mut rebuild = Rebuild::new(ring, &[(3, LOST)]);
    assert!(!rebuild.run_ms(80_000), "the available keyspace has a grace period");
    assert!(rebuild.run_ms(20_000));
}

#[test]
fn every_replica_in_another_data_centre_is_read() {
    let ring = linearizable(ring_in(&["dc1", "dc1", "dc1", "dc2", "dc2", "dc2"]));
    for remote in 4..=6 {
        let mut rebuild = Rebuild::new(ring.clone(), &[(remote, Peer::Silent)]);
        assert!(!rebuild.run_ms(LONG_MS));
        let promise = Register::promise(ballot(9));
        rebuild.peers.insert(remote, Peer::Holds(promise.clone()));
        assert!(rebuild.run_ms(15_000));
        assert_eq!(rebuild.bench.register(), promise);
    }
}

#[test]
fn a_lost_source_says_so_for_every_keyspace_of_the_partition() {
    let mut ring = linearizable(ring());
    let available = KeyspaceId(2);
    ring.keyspaces.push(Keyspace { id: available, ..ring.keyspaces[0].clone() });
    let mut bench = Bench::with_ring(replacement_config(1), FakeDisk::default(), ring);
    assert_refused(bench.ask_page("k", None), Refusal::Lost);
    let KeyLocation { partition, gc_generation, .. } = bench.place(&key("k"));
    for keyspace in [KEYSPACE, available] {
        let request =
            ReplicaRequest::ReadNodes { partition, gc_generation, keyspace, level: 0, nodes: vec![0] };
        assert_refused(bench.ask(Header { role: Role::Replica, ..remote() }, request), Refusal::Lost);
    }
    bench.own(Feedback::DiskFailed);
    let (seq, answers) = bench.ask_page("k", None);
    assert_eq!(answers, [(seq, refused(Refusal::DiskFailed))], "a stopped shard reports no loss");
}
