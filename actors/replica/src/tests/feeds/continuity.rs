//! Polls, and the events that make a replica new.

use super::*;
use anser_machine::Lsn;
use anser_model::KeyspaceName;
use anser_model::ring::Keyspace;

fn named(bench: &mut Bench, checkpoint: Checkpoint) -> Vec<PartitionId> {
    let replicas = poll(bench, Some(checkpoint)).replicas;
    replicas.iter().filter(|replica| replica.is_named).map(|replica| replica.partition).collect()
}

/// The number of continuous replicas, out of 8.
fn continuous(bench: &mut Bench, checkpoint: Checkpoint) -> usize {
    poll(bench, Some(checkpoint)).replicas.iter().filter(|replica| replica.is_continuous).count()
}

fn adopt(bench: &mut Bench, record: Record) {
    bench.change_ring(Record { ring_version: bench.ring.ring_version.next(), ..record });
}

fn engine_horizon(bench: &Bench) -> Option<Lsn> {
    bench.replica.shard.engine.horizons().get(&KEYSPACE).copied()
}

fn check_horizons_after(bench: &mut Bench, ms: u64) {
    bench.now = Now { tick: bench.now.tick.plus_ms(ms), wall_ms: bench.now.wall_ms + ms };
    bench.timeout();
}

/// I-289: a shard sends a checkpoint only once its start, its LSN and its replica numbers are durable. Also
/// checked by `checkpoint_survives_a_power_failure_and_fifteen_starts`.
#[test]
fn poll_waits_until_its_numbers_are_durable() {
    let mut bench = started();
    assert_eq!(send(&mut bench, poll_request(None)).1, []);
    assert_eq!(send(&mut bench, poll_request(None)).1, []);
    assert_eq!(bench.serve_one().len(), 2);
    assert_eq!(send(&mut bench, poll_request(None)).1.len(), 1);
    assert!(bench.disk.is_idle());
}

#[test]
fn waiting_poll_is_refused_when_the_disk_fails() {
    for failure in [Feedback::ReadOnly, Feedback::DiskFailed] {
        let mut bench = started();
        let (seq, _) = send(&mut bench, poll_request(None));
        assert_eq!(bench.own(failure), [(seq, refused(Refusal::DiskFailed))]);
    }
}

#[test]
fn poll_names_new_changed_and_missed_replicas() {
    let mut bench = started();
    let first = poll(&mut bench, None);
    assert_eq!(first.replicas.iter().filter(|replica| replica.is_named).count(), 8);
    assert_eq!(named(&mut bench, first.checkpoint), []);
    put(&mut bench, "k", 1);
    assert_eq!(named(&mut bench, first.checkpoint), [bench.place(&key("k")).partition]);
    let mut second = poll(&mut bench, None).checkpoint;
    second.miss(PartitionId(4));
    second.miss(PartitionId(2));
    assert_eq!(named(&mut bench, second), [2, 3, 4].map(PartitionId));
}

#[test]
fn checkpoint_survives_a_power_failure_and_fifteen_starts() {
    let mut bench = started();
    put(&mut bench, "k", 1);
    bench.minted("k", write(2, "unsynced", Supersedes::Present));
    let checkpoint = poll(&mut bench, None).checkpoint;
    assert_eq!(checkpoint.lsn, 1);
    for instance in 2..=16 {
        bench = restarted(bench.disk, instance);
        assert_eq!(named(&mut bench, checkpoint), []);
    }
    assert_eq!(continuous(&mut restarted(bench.disk, 17), checkpoint), 0);
}

/// I-290: no replica is continuous with a checkpoint whose LSN or counter its data directory did not reach in
/// that start.
#[test]
fn restored_directory_is_new_although_it_repeats_lsns_or_numbers() {
    let events: [fn(&mut Bench); 2] = [|bench| put(bench, "k", 1), accept_loss];
    for event in events {
        let mut bench = started();
        poll(&mut bench, None);
        let copy = bench.disk.clone();
        event(&mut bench);
        let checkpoint = poll(&mut bench, None).checkpoint;
        let mut restored = restarted(copy, 2);
        event(&mut restored);
        assert_eq!(continuous(&mut restored, checkpoint), 0);
        assert_eq!(continuous(&mut restarted(restored.disk, 3), checkpoint), 0);
    }
}

#[test]
fn start_is_saved_before_the_first_flush() {
    let config = ReplicaConfig { instance_id: InstanceId(2), ..flushing_config() };
    let mut bench = Bench::with_ring(config, started().disk, with_feed(ring()));
    put(&mut bench, "k", 1);
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Save { .. }]));
    assert_eq!(bench.replica.shard.check_capacity(|| false), Err(Refusal::Busy));
    bench.serve_disk();
    assert_eq!(bench.disk.tables(), 1);
    assert_eq!(bench.replica.shard.check_capacity(|| false), Ok(()));
}

#[test]
fn flush_does_not_wait_for_the_save_of_a_horizon() {
    let mut bench = started_in(with_feed(ring()), flushing_config(), FakeDisk::default());
    put(&mut bench, "k", 1);
    check_horizons_after(&mut bench, 0);
    put(&mut bench, "other", 2);
    assert!(!bench.replica.shard.status.feeds.is_saved());
    let flushes = bench.disk.asked.iter().filter(|request| matches!(request, DiskRequest::Flush { .. }));
    assert_eq!(flushes.count(), 2);
}

#[test]
fn accepted_loss_makes_an_intact_replica_new() {
    let mut bench = started();
    let checkpoint = poll(&mut bench, None).checkpoint;
    accept_loss(&mut bench);
    bench.serve_disk();
    assert_eq!(continuous(&mut restarted(bench.disk, 2), checkpoint), 7);
}

#[test]
fn replica_that_returns_from_a_move_is_new() {
    let mut bench = started();
    let checkpoint = poll(&mut bench, None).checkpoint;
    adopt(&mut bench, with_feed(ring_of(4)));
    let kept = poll(&mut bench, None).replicas.len();
    assert!((1..8).contains(&kept));
    adopt(&mut bench, with_feed(ring()));
    assert_eq!(continuous(&mut bench, checkpoint), kept);
}

#[test]
fn drop_of_another_keyspace_keeps_the_replicas_continuous() {
    let other = KeyspaceId(2);
    let mut both = with_feed(ring());
    let name = KeyspaceName::new("other").unwrap();
    both.keyspaces.push(Keyspace { id: other, name, ..both.keyspaces[0].clone() });
    both.feeds.insert(other, RETENTION_MS);
    let partition = both.partition_of(other, &key("k"));
    let mut bench = started_in(both, config(1), FakeDisk::default());
    let checkpoint = poll(&mut bench, None).checkpoint;
    let place = KeyLocation { keyspace: other, partition, gc_generation: GcGeneration(0) };
    send(&mut bench, ReplicaRequest::StoreState { place, key: key("k"), state: foreign(1, "v").encode() });
    bench.sync();
    adopt(&mut bench, with_feed(ring()));
    let requests = bench.disk.asked.make_contiguous();
    assert!(matches!(requests, [DiskRequest::Save { .. }, DiskRequest::DropTrees { .. }]));
    assert_eq!(named(&mut bench, checkpoint), []);
}

#[test]
fn feed_keeps_its_markers_until_its_end_is_saved_and_returns_with_new_replicas() {
    let mut bench = started();
    let checkpoint = poll(&mut bench, None).checkpoint;
    adopt(&mut bench, ring());
    assert_eq!(engine_horizon(&bench), Some(Lsn::NONE));
    bench.serve_disk();
    assert_eq!(engine_horizon(&bench), None);
    adopt(&mut bench, with_feed(ring()));
    assert_eq!(continuous(&mut bench, checkpoint), 0);
}

/// I-291: compaction gets only saved horizons, and no replica is continuous with a checkpoint below one.
#[test]
fn horizon_follows_the_retention_across_a_restart_and_is_saved_before_its_use() {
    let mut bench = started();
    let old = poll(&mut bench, None).checkpoint;
    put(&mut bench, "k", 1);
    check_horizons_after(&mut bench, 0);
    let recent = poll(&mut bench, None).checkpoint;
    let mut bench = restarted(bench.disk, 2);
    check_horizons_after(&mut bench, RETENTION_MS - 1);
    assert_eq!(continuous(&mut bench, old), 8);
    check_horizons_after(&mut bench, 1000);
    adopt(&mut bench, with_feed(ring()));
    assert_eq!(engine_horizon(&bench), Some(Lsn::NONE));
    bench.serve_disk();
    assert_eq!(engine_horizon(&bench), Some(Lsn(1)));
    assert_eq!([old, recent].map(|checkpoint| continuous(&mut bench, checkpoint)), [0, 8]);
}

#[test]
fn horizon_beyond_the_recovered_log_is_lowered() {
    let mut bench = started_in(ring(), config(1), FakeDisk::default());
    bench.minted("k", write(1, "unsynced", Supersedes::Present));
    adopt(&mut bench, with_feed(ring()));
    send(&mut bench, poll_request(None));
    assert_eq!(bench.serve_disk(), [], "the checkpoint waits for the log");
    assert_eq!(engine_horizon(&bench), Some(Lsn(1)));
    assert_eq!(engine_horizon(&restarted(bench.disk, 2)), Some(Lsn::NONE));
}
