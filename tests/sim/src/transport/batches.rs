//! Batches of messages between two nodes, for `--batches`.
//!
//! A real node sends what one wake-up has produced. Here a link collects its messages for a random time, up
//! to a random number. They are encoded as runs, and arrive together or are lost together.

use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::MS;
use crate::network::batches::{Batches, OpenBatch};
use crate::node::Node;
use anser_proto::frame::LENGTH_BYTES;
use anser_proto::frame::run::RunEncoder;
use anser_proto::{Capability, Envelope, Tick, TrafficClass};
use bytes::Buf;

/// The longest time for which a batch collects messages.
const WINDOW_US_MAX: u64 = 4 * MS;
/// A batch has at most two to this power of messages, which is more than one run takes.
const SIZE_BITS_MAX: u64 = 9;

/// Whether a message travels in a batch.
pub(super) fn applies(cluster: &Cluster, from: usize, to: usize, envelope: &Envelope) -> bool {
    let has_runs =
        |n| cluster.nodes.get(n).is_some_and(|node: &Node| node.protocol.supports(Capability::MessageRuns));
    cluster.options.batches && has_runs(from) && has_runs(to) && envelope.body.class() == TrafficClass::Data
}

/// Adds a message to the link's batch. Returns false if it is too large for a run.
pub(super) fn add(
    cluster: &mut Cluster,
    from: usize,
    to: usize,
    envelope: &Envelope,
    now: Tick,
    latency_us: u64,
) -> bool {
    let boot = cluster.nodes[to].boot;
    let is_closed = |batch: &OpenBatch| batch.boot != boot || batch.messages == batch.messages_max;
    if cluster.batches.open.get(&(from, to)).is_some_and(is_closed) {
        depart(cluster, from, to);
    }
    let opened_at = cluster.now();
    let Batches { rng, open } = &mut cluster.batches;
    let batch = open.entry((from, to)).or_insert_with(|| {
        let departs_at = opened_at + rng.below(WINDOW_US_MAX);
        cluster.schedule.at(departs_at, Job::BatchDeparts { from, to });
        // Each order of magnitude is equally likely.
        let size_bits = rng.below(SIZE_BITS_MAX + 1);
        let messages_max = 1 + rng.below(1 << size_bits);
        let encoder = RunEncoder::with_capacity(0);
        OpenBatch { encoder, messages: 0, messages_max, departs_at, latency_us, boot }
    });
    let is_added = batch.encoder.push(envelope, now).is_ok();
    batch.messages += u64::from(is_added);
    is_added
}

/// Sends the link's batch if its time has come.
pub(crate) fn depart_if_due(cluster: &mut Cluster, from: usize, to: usize) {
    if cluster.batches.open.get(&(from, to)).is_some_and(|batch| batch.departs_at <= cluster.now()) {
        depart(cluster, from, to);
    }
}

fn depart(cluster: &mut Cluster, from: usize, to: usize) {
    let Some(batch) = cluster.batches.open.remove(&(from, to)) else { return };
    cluster.recorder.log(|| format!("node {from} -> node {to}: batch of {}", batch.messages));
    let mut runs = batch.encoder.finish();
    while runs.len() >= LENGTH_BYTES {
        let length = runs.get_u32_le() as usize;
        let frame = Job::Frame { from, to, boot: batch.boot, bytes: runs.split_to(length) };
        cluster.schedule.after(batch.latency_us, frame);
    }
}
