//! A lost data directory held both sole replicas and replicated data.

use super::rebuild::{rebuild_from_empty_peers, replacement_config};
use super::*;
use anser_machine::AcceptedLoss;
use anser_model::PartitionId;
use anser_model::merkle::TreeId;
use anser_model::ring::{DcName, Keyspace, Move, MoveProgress, Placement, Replicas};
use std::collections::BTreeSet;

/// Two keyspaces with one replica. `LATER` is created after the loss.
const ONE: KeyspaceId = KeyspaceId(2);
const LATER: KeyspaceId = KeyspaceId(3);

/// A ring with the default keyspace on three nodes, and these keyspaces with one replica.
pub fn ring_with(keyspaces: &[KeyspaceId]) -> Record {
    let mut ring = ring();
    let ring_version = RingVersion(u64::try_from(keyspaces.len()).unwrap());
    for id in keyspaces {
        ring.keyspaces.push(Keyspace { id: *id, replicas: Replicas::PerDc(1), ..Keyspace::first() });
    }
    let profiles = [Replicas::PerDc(1), Replicas::PerDc(3)];
    ring.placement = Placement::compute(RingVersion(1), 8, &profiles, &ring.roster, None).unwrap();
    Record { ring_version, ..ring }
}

/// The sole replicas of node 1.
fn own_trees(ring: &Record) -> BTreeSet<TreeId> {
    let is_own =
        |at: &u16| ring.placement.replicas(&Replicas::PerDc(1), PartitionId(*at)).next() == Some(member(1));
    (0..8).filter(is_own).map(|at| TreeId { partition: PartitionId(at), keyspace: ONE }).collect()
}

/// A replacement directory, recovered from `disk`.
fn started(instance_id: u64, disk: FakeDisk, ring: &Record) -> Bench {
    Bench::with_ring(replacement_config(instance_id), disk, ring.clone())
}

/// The reply to a read of some key in a tree.
fn read_in(bench: &mut Bench, tree: TreeId) -> Body {
    let ring = bench.ring.clone();
    let mut keys = (0..1000).map(|number| key(&format!("k{number}")));
    let key = keys.find(|key| ring.partition_of(tree.keyspace, key) == tree.partition).unwrap();
    let place =
        KeyLocation { keyspace: tree.keyspace, partition: tree.partition, gc_generation: GcGeneration(0) };
    let request = ReplicaRequest::ReadState { place, key, want: ReadMode::Full };
    let (_, answers) = bench.ask(Header::default(), request);
    answers[0].1.clone()
}

fn answers(bench: &mut Bench, tree: TreeId) -> bool {
    match read_in(bench, tree) {
        Body::Replicated(ReplicaReply::State { .. }) => true,
        Body::Refused(Refusal::NotServing) => false,
        other => panic!("{other:?}"),
    }
}

#[test]
fn sole_replicas_stay_unavailable_after_a_rebuild_until_their_loss_is_accepted() {
    let ring = ring_with(&[ONE]);
    let lost = own_trees(&ring);
    assert!((1..8).contains(&lost.len()));
    let mut bench = started(1, FakeDisk::default(), &ring);
    rebuild_from_empty_peers(&mut bench);
    assert_eq!((bench.summary.serving, bench.summary.joining.len()), (8, 0));
    assert_eq!(bench.summary.gone, lost);
    let tree = *lost.first().unwrap();
    assert!(answers(&mut bench, TreeId { keyspace: KEYSPACE, ..tree }));
    assert!(!answers(&mut bench, tree));

    // A keyspace created after the loss is intact, even after a restart.
    bench.change_ring(ring_with(&[ONE, LATER]));
    assert!(answers(&mut bench, TreeId { keyspace: LATER, ..tree }));
    let later = ring_with(&[ONE, LATER]);
    let mut bench = started(2, bench.disk, &later);
    assert_eq!(bench.summary.gone, lost);
    assert!(answers(&mut bench, TreeId { keyspace: LATER, ..tree }) && !answers(&mut bench, tree));

    let accepted = AcceptedLoss { gone: [tree].into(), ..AcceptedLoss::default() };
    bench.step(Event::Fact(Fact::LossAccepted(Arc::new(accepted))));
    assert!(!answers(&mut bench, tree), "the acceptance is not durable yet");
    bench.run_until_idle();
    assert!(answers(&mut bench, tree));
    let left: BTreeSet<TreeId> = lost.iter().copied().filter(|lost| *lost != tree).collect();
    assert_eq!(bench.summary.gone, left, "only the named tree is accepted");
    let mut bench = started(3, bench.disk, &later);
    assert!(bench.summary.gone == left && answers(&mut bench, tree));

    // Deleting the keyspace clears its losses.
    bench.change_ring(Record { ring_version: RingVersion(9), ..super::ring() });
    assert!(bench.summary.gone.is_empty());
}

#[test]
fn unreplicated_partitions_serve_again_once_all_losses_are_accepted() {
    let mut ring = ring_with(&[ONE]);
    ring.keyspaces.remove(0);
    let lost = own_trees(&ring);
    let mut bench = started(1, FakeDisk::default(), &ring);
    bench.pass_ms(200_000);
    let count = u32::try_from(lost.len()).unwrap();
    assert_eq!((bench.asked(), bench.summary.serving, bench.summary.alone), (vec![], 0, count));
    assert_eq!(bench.summary.gone, lost);
    let accepted = AcceptedLoss { gone: lost, ..AcceptedLoss::default() };
    bench.step(Event::Fact(Fact::LossAccepted(Arc::new(accepted))));
    bench.run_until_idle();
    assert_eq!((bench.summary.serving, bench.summary.alone, bench.summary.gone.len()), (count, 0, 0));
}

#[test]
fn a_lost_sole_replica_does_not_block_moves_of_other_keyspaces() {
    let dc = |name: &str| DcName::new(name).unwrap();
    let profiles = [Replicas::Table(vec![(dc("dc1"), 1)]), Replicas::Table(vec![(dc("dc2"), 2)])];
    let mut ring = ring_with(&[ONE]);
    ring.roster.iter_mut().filter(|entry| entry.member != member(1)).for_each(|entry| entry.dc = dc("dc2"));
    ring.placement = Placement::compute(RingVersion(1), 8, &profiles, &ring.roster, None).unwrap();
    [ring.keyspaces[1].replicas, ring.keyspaces[0].replicas] = profiles.clone();
    let partition = PartitionId(0);
    let profile = profiles[1].clone();
    let joining = Move { partition, profile, leaves: None, joins: Some(member(1)) };
    let progress_with = |bench: &mut Bench, moves: &[Move]| {
        let ring_version = RingVersion(bench.ring.ring_version.0 + 1);
        bench.change_ring(Record { ring_version, moves: moves.to_vec(), ..ring.clone() });
        bench.run_until_idle();
        bench.summary.arrivals.values().map(|(_, progress)| *progress).next()
    };
    let moves = [joining];
    let sole = TreeId { partition, keyspace: ONE };
    let mut bench = started(1, FakeDisk::default(), &ring);
    assert_eq!(progress_with(&mut bench, &moves), Some(MoveProgress::Failed));
    assert_eq!(progress_with(&mut bench, &[]), None);
    assert_eq!(progress_with(&mut bench, &moves), Some(MoveProgress::InFlight));
    assert!(bench.summary.gone.contains(&sole) && !answers(&mut bench, sole));

    let mut bench = started(2, bench.disk, &ring);
    assert!(bench.summary.gone.contains(&sole) && !answers(&mut bench, sole), "the loss is still durable");
}

/// The same ring at a later version, after the keyspace `ONE` has changed to three replicas.
fn replicated(ring: &Record) -> Record {
    let mut ring = Record { ring_version: ring.ring_version.next(), ..ring.clone() };
    ring.keyspaces[1].replicas = Replicas::PerDc(3);
    ring
}

#[test]
fn a_lost_sole_replica_is_rebuilt_once_its_keyspace_has_more_replicas() {
    let ring = ring_with(&[ONE]);
    let tree = *own_trees(&ring).first().unwrap();
    let mut bench = started(1, FakeDisk::default(), &ring);
    rebuild_from_empty_peers(&mut bench);

    bench.change_ring(replicated(&ring));
    assert!(bench.summary.gone.is_empty() && bench.summary.joining.contains(&tree.partition));
    rebuild_from_empty_peers(&mut bench);
    assert!(answers(&mut bench, tree));
}

#[test]
fn a_replica_that_becomes_the_only_one_during_its_rebuild_is_lost() {
    let shrunk = Record { ring_version: RingVersion(3), ..ring_with(&[ONE]) };
    let mut bench = started(1, FakeDisk::default(), &replicated(&ring_with(&[ONE])));
    bench.change_ring(shrunk.clone());
    rebuild_from_empty_peers(&mut bench);
    let tree = *own_trees(&shrunk).first().unwrap();
    assert_eq!(bench.summary.gone, own_trees(&shrunk));
    assert!(answers(&mut bench, TreeId { keyspace: KEYSPACE, ..tree }) && !answers(&mut bench, tree));
}

#[test]
fn the_loss_of_a_replica_that_became_the_only_one_survives_a_restart_during_the_rebuild() {
    let shrunk = Record { ring_version: RingVersion(3), ..ring_with(&[ONE]) };
    let mut bench = started(1, FakeDisk::default(), &replicated(&ring_with(&[ONE])));
    bench.run_until_idle();
    bench.change_ring(shrunk.clone());
    bench.run_until_idle();
    let bench = started(2, bench.disk, &shrunk);
    assert_eq!(bench.summary.gone, own_trees(&shrunk));
}

/// Adopts these ring records before any member has reported the GC fence, then receives the fence.
fn adopt_before_the_fence(config: ReplicaConfig, records: [Record; 2]) -> Bench {
    let mut bench = Bench::cold(config, FakeDisk::default());
    bench.timeout();
    bench.recover();
    for record in records {
        bench.ring = Arc::new(record);
        bench.step(Event::Fact(Fact::RingAdopted(bench.ring.clone())));
        assert!(bench.summary.is_unfenced);
    }
    bench.fence();
    bench
}

#[test]
fn a_new_node_does_not_report_a_new_one_replica_keyspace_as_lost() {
    let mut joined = ring_of(4);
    let founders: Vec<_> = joined.roster.iter().filter(|entry| entry.member != member(1)).cloned().collect();
    joined.placement = Placement::compute(RingVersion(1), 8, &[Replicas::PerDc(3)], &founders, None).unwrap();
    let created = Record { ring_version: RingVersion(2), ..ring_with(&[ONE]) };
    let tree = *own_trees(&created).first().unwrap();
    let mut bench = adopt_before_the_fence(config(1), [joined, created]);
    assert_eq!(bench.summary.gone, BTreeSet::new());
    assert!(answers(&mut bench, tree));
}

#[test]
fn a_replacement_directory_reports_a_keyspace_missing_from_its_first_record_as_lost() {
    let current = Record { ring_version: RingVersion(2), ..ring_with(&[ONE]) };
    let lost = own_trees(&current);
    let bench = adopt_before_the_fence(replacement_config(1), [ring(), current]);
    assert_eq!(bench.summary.gone, lost);
}

#[test]
fn accepting_a_loss_discards_the_writer_id_only_of_lost_trees() {
    let ring = ring_with(&[ONE]);
    let mut bench = started(1, FakeDisk::default(), &ring);
    let lost = own_trees(&ring);
    (0..8).for_each(|at| bench.replica.shard.status.writers.keep(PartitionId(at), 7));
    bench.replica.shard.status.accept_loss(&lost, bench.replica.shard.assignment.as_ref().unwrap());
    for partition in (0..8).map(PartitionId) {
        let is_lost = lost.iter().any(|tree| tree.partition == partition);
        assert_eq!(bench.replica.shard.status.writers.get(partition).is_none(), is_lost);
    }
}
