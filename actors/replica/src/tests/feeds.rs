//! A shard's side of change feeds.

mod continuity;
mod reading;

use super::listings::all_of;
use super::*;
use anser_model::PartitionId;
use anser_proto::checkpoint::Checkpoint;
use anser_proto::feed::changes::{ChangeListing, ListChanges, LookUpChanges, PollShard, ShardChanges};
use anser_proto::queries::scan::WantedStates;

const RETENTION_MS: u64 = 16_000;

fn with_feed(mut ring: Record) -> Record {
    ring.feeds.insert(KEYSPACE, RETENTION_MS);
    ring
}

fn started_in(ring: Record, config: ReplicaConfig, disk: FakeDisk) -> Bench {
    let mut bench = Bench::with_ring(config, disk, ring);
    bench.serve_disk();
    bench
}

fn started() -> Bench {
    started_in(with_feed(ring()), config(1), FakeDisk::default())
}

fn restarted(mut disk: FakeDisk, instance: u64) -> Bench {
    disk.crash();
    started_in(with_feed(ring()), config(instance), disk)
}

/// Some keys in the partition of "k".
fn neighbours(bench: &Bench, count: usize) -> Vec<String> {
    let names = (0..).map(|number| format!("k{number}"));
    names.filter(|name| bench.place(&key(name)) == bench.place(&key("k"))).take(count).collect()
}

fn poll_request(checkpoint: Option<Checkpoint>) -> ReplicaRequest {
    ReplicaRequest::PollShard(Box::new(PollShard {
        partition: PartitionId(0),
        keyspace: KEYSPACE,
        checkpoint,
    }))
}

fn send(bench: &mut Bench, request: ReplicaRequest) -> (u64, Vec<Answer>) {
    bench.ask(Header { deadline: Tick(u64::MAX), ..Header::default() }, request)
}

/// Sends a request, and serves the disk without syncing the log. Returns the only reply.
#[track_caller]
fn call(bench: &mut Bench, request: ReplicaRequest) -> Body {
    let [(_, reply)] =
        <[Answer; 1]>::try_from([send(bench, request).1, bench.serve_disk()].concat()).unwrap();
    reply
}

#[track_caller]
pub fn poll(bench: &mut Bench, checkpoint: Option<Checkpoint>) -> ShardChanges {
    match call(bench, poll_request(checkpoint)) {
        Body::Replicated(ReplicaReply::Polled(changes)) => *changes,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub fn changes(bench: &mut Bench, request: ReplicaRequest) -> ChangeListing {
    match call(bench, request) {
        Body::Replicated(ReplicaReply::Changes(listing)) => *listing,
        other => panic!("{other:?}"),
    }
}

/// Asks for the changes in the partition of "k".
pub fn listing_request(bench: &Bench, checkpoint: Option<Checkpoint>) -> Box<ListChanges> {
    Box::new(ListChanges { list: all_of(bench, "k"), bounds: None, checkpoint, is_full: false, pin: None })
}

/// Asks for keys in the partition of "k".
pub fn lookup_request(bench: &Bench, names: &[String], checkpoint: Checkpoint) -> Box<LookUpChanges> {
    Box::new(LookUpChanges {
        partition: bench.place(&key("k")).partition,
        keyspace: KEYSPACE,
        gc_generation: GcGeneration(0),
        keys: names.iter().map(|name| key(name)).collect(),
        states: WantedStates::Except(Vec::new()),
        checkpoint: Some(checkpoint),
        pin: None,
    })
}

fn put(bench: &mut Bench, name: &str, seq: u64) {
    bench.minted(name, write(seq, "value", Supersedes::Present));
    bench.sync();
}

/// Accepts a loss of other replicas in the partition of "k".
fn accept_loss(bench: &mut Bench) {
    let mut loss = anser_machine::AcceptedLoss::default();
    loss.whole.insert(bench.place(&key("k")).partition, [member(1).node].into());
    bench.step(Event::Fact(Fact::LossAccepted(Arc::new(loss))));
}
