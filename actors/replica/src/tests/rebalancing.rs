//! A replica that joins a replica set fetches the data of the one that leaves.

use super::repair::{next_range_request, range, request_repair};
use super::*;
use anser_model::ring::{Keyspace, Move, MoveProgress};
use anser_model::{KeyspaceId, PartitionId};

/// A shard to which up to `count` partitions move, each from its first replica.
fn joining(count: usize) -> Bench {
    let mut ring = ring_of(8);
    let profile = ring.keyspaces[0].replicas.clone();
    let incoming = |partition| {
        let replicas: Vec<Member> = ring.placement.replicas(&profile, partition).collect();
        let leaves = Some(replicas[0]);
        let joins = Some(member(1));
        (!replicas.contains(&member(1))).then(|| Move { partition, profile: profile.clone(), leaves, joins })
    };
    ring.moves = (0..8).map(PartitionId).filter_map(incoming).take(count).collect();
    started_with(ring)
}

/// A shard that stays in a replica set of two, while node 2 leaves it.
fn last_of_two() -> Bench {
    let mut ring = ring_of(2);
    let profile = ring.keyspaces[0].replicas.clone();
    ring.moves = vec![Move { partition: PartitionId(0), profile, leaves: Some(member(2)), joins: None }];
    started_with(ring)
}

fn started_with(ring: Record) -> Bench {
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring);
    bench.run_until_idle();
    bench
}

fn progress(bench: &Bench) -> Vec<MoveProgress> {
    bench.summary.arrivals.values().map(|(_, progress)| *progress).collect()
}

/// Adopts the next ring version. A new keyspace changes the epoch of the move.
fn advance_ring(bench: &mut Bench, changes_epoch: bool) {
    let ring = Arc::make_mut(&mut bench.ring);
    ring.ring_version = RingVersion(ring.ring_version.0 + 1);
    if changes_epoch {
        let id = KeyspaceId(ring.keyspaces.last().unwrap().id.0 + 1);
        ring.keyspaces = vec![Keyspace { id, since: ring.ring_version, ..ring.keyspaces[0].clone() }];
    }
    bench.adopt_ring();
    bench.run_until_idle();
}

#[test]
fn data_read_in_another_epoch_does_not_count() {
    let mut bench = joining(1);
    let request = bench.asked().remove(0);
    assert_eq!(Some(request.to.node), bench.ring.moves[0].leaves.map(|member| member.node));
    bench.answer(&request, range(vec![], None));
    assert_eq!(progress(&bench), [MoveProgress::Complete]);
    advance_ring(&mut bench, false);
    assert_eq!((progress(&bench), bench.asked()), (vec![MoveProgress::Complete], vec![]));
    advance_ring(&mut bench, true);
    assert_eq!(progress(&bench), [MoveProgress::InFlight]);

    let outdated = bench.asked().remove(0);
    advance_ring(&mut bench, true);
    bench.answer(&outdated, range(vec![], None));
    assert_eq!(progress(&bench), [MoveProgress::InFlight], "the session of the old epoch is cancelled");
    let request = bench.asked().remove(0);
    bench.answer(&request, range(vec![], None));
    assert_eq!(progress(&bench), [MoveProgress::Complete]);
}

#[test]
fn the_last_of_two_replicas_reads_the_leaving_one() {
    let mut bench = last_of_two();
    assert_eq!(progress(&bench), [MoveProgress::InFlight]);
    let request = bench.asked().remove(0);
    assert_eq!(request.to.node, member(2).node);
    bench.answer(&request, range(vec![], None));
    assert_eq!(progress(&bench), [MoveProgress::Complete]);
}

#[test]
fn the_last_of_two_replicas_waits_for_a_silent_one_only_during_the_grace_period() {
    let mut bench = last_of_two();
    for expected in [MoveProgress::InFlight, MoveProgress::Complete] {
        for _ in 0..80 {
            bench.pass_ms(1_000);
        }
        assert_eq!(progress(&bench), [expected]);
    }
}

#[test]
fn moves_keep_to_their_share_and_do_not_pause_for_the_time_they_waited() {
    let mut bench = joining(5);
    let requests = bench.asked();
    assert_eq!((progress(&bench).len(), requests.len()), (5, 4));
    bench.pass_ms(500);
    bench.answer(&requests[0], range(vec![], None));
    bench.run_until_idle();
    assert_eq!(bench.asked().len(), 1);
}

#[test]
fn repairs_over_their_share_are_refused() {
    let mut bench = Bench::new();
    assert!((0..8).all(|_| request_repair(&mut bench, "k", 1).is_empty()));
    assert_eq!(request_repair(&mut bench, "k", 1), [(99, refused(Refusal::Busy))]);
}

#[test]
fn moves_with_silent_sources_yield_their_slots() {
    let mut bench = joining(5);
    // Without a leaving replica a move has several sources, so that one of them is always out of backoff.
    Arc::make_mut(&mut bench.ring).moves.iter_mut().for_each(|incoming| incoming.leaves = None);
    advance_ring(&mut bench, true);
    let mut partitions = std::collections::BTreeSet::new();
    for _ in 0..30 {
        partitions.extend(bench.asked().iter().map(|request| request.to.slot));
        bench.pass_ms(1_000);
    }
    assert_eq!(partitions.len(), 5);
}

#[test]
fn a_page_that_arrives_after_the_replica_has_left_is_not_merged() {
    let mut bench = Bench::new();
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let (request, _) = next_range_request(&mut bench);
    let partition = bench.place(&key("k")).partition;
    let profile = bench.ring.keyspaces[0].replicas.clone();
    let lacks_it =
        |ring: &Record| ring.placement.replicas(&profile, partition).all(|other| other != member(1));
    bench.ring = Arc::new((4..20).map(ring_of).find(lacks_it).unwrap());
    advance_ring(&mut bench, false);
    let page = range(vec![bench.entry("k", &foreign(1, "v"))], None);
    assert_eq!(bench.answer(&request, page), [(99, refused(Refusal::NotServing))]);
    assert!(bench.disk.is_idle(), "nothing is stored");
}
