//! Samples the nodes' clocks for a client, as the SDK's monitor does. The SDK's clock makes the decisions.
//!
//! In the `clocks` profiles, every client samples from the start. In the others, a client starts when its
//! clock asks for a sample. Until then it keeps its small error, so that those profiles test skewed writers.

use crate::clients::SamplingRound;
use crate::cluster::Cluster;
use crate::faults::Faults;
use crate::job::Job;
use crate::kernel::SECOND;
use crate::recorder::Situation;
use crate::transport;
use anser_model::RingVersion;
use anser_proto::client::ClientRequest;
use anser_proto::drivers::client_clock::{ClockSample, WITNESSES};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};

/// Marks the requests for samples. A client's other requests have its number as their generation.
/// The injected requests of `faults` have the three higher values.
pub(super) const GENERATION: u32 = u32::MAX - 3;
/// The pause between rounds. It is shorter than the SDK's, like the faults.
const INTERVAL_US: u64 = SECOND;
/// The time limit of a round.
const TIMEOUT_US: u64 = 2 * SECOND;
/// A slower sample would cause a correction if its delay were taken for an error.
const SLOW_MS: u64 = 100;

/// Starts a client's rounds, unless they are running.
pub(crate) fn start(cluster: &mut Cluster, c: usize) {
    if !cluster.client(c).clocks.is_sampling {
        cluster.client(c).clocks.is_sampling = true;
        wake_after(cluster, c, 0);
    }
}

/// Handles the end of a pause, or the timeout of a round.
pub(crate) fn wake(cluster: &mut Cluster, faults: &mut Faults, c: usize, rounds: u64) {
    let clocks = &mut cluster.client(c).clocks;
    if clocks.rounds != rounds {
        return;
    }
    if clocks.round.is_some() {
        return end_round(cluster, c);
    }
    clocks.round = Some(SamplingRound::default());
    wake_after(cluster, c, TIMEOUT_US);
    ask(cluster, faults, c, None);
}

/// Handles the reply of node `from`. Its sequence number names the round.
pub(super) fn receive(cluster: &mut Cluster, faults: &mut Faults, c: usize, from: usize, reply: Envelope) {
    let at = cluster.now();
    let clocks = &mut cluster.client(c).clocks;
    let now = clocks.read(at);
    let Some(round) = &mut clocks.round else { return };
    if reply.op.seq != clocks.rounds || !round.awaited.contains(&from) {
        return;
    }
    round.awaited.retain(|node| *node != from);
    let mut needs_witnesses = false;
    if let (Attempt::Done(_), Some(reported)) = Attempt::of_reply(reply.body) {
        let received_ms = clocks.sdk.local_ms(now);
        let sample = ClockSample::new(round.sent_ms, reported.ms(), received_ms);
        needs_witnesses = round.samples.is_empty() && clocks.sdk.needs_witnesses(sample);
        round.samples.push(sample);
        clocks.round_trip_ms = received_ms.saturating_sub(round.sent_ms);
    }
    let is_complete = round.awaited.is_empty();
    let is_slow = clocks.round_trip_ms >= SLOW_MS;
    cluster.recorder.sometimes_if(Situation::SlowClockSample, is_slow);
    if needs_witnesses {
        cluster.recorder.sometimes(Situation::ClockWitnessesAsked);
        ask(cluster, faults, c, Some(from));
    } else if is_complete {
        end_round(cluster, c);
    }
}

/// Asks a random member for its time or, after the node `first` has answered, the witnesses.
fn ask(cluster: &mut Cluster, faults: &mut Faults, c: usize, first: Option<usize>) {
    let at = cluster.now();
    let mut nodes = cluster.oracle.members();
    nodes.retain(|n| Some(*n) != first);
    let client = cluster.client(c);
    client.rng.shuffle(&mut nodes);
    nodes.truncate(if first.is_some() { WITNESSES } else { 1 });
    let clocks = &mut client.clocks;
    let sent_ms = clocks.sdk.local_ms(clocks.read(at));
    let round = clocks.round.as_mut().expect("a round in progress");
    round.sent_ms = sent_ms;
    round.has_witnesses = first.is_some() && !nodes.is_empty();
    round.awaited.clone_from(&nodes);
    let seq = clocks.rounds;
    for n in nodes {
        let node = cluster.nodes[n].id();
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: c as u32 },
            to: Address { node, role: Role::Membership, slot: 0 },
            op: OpId { generation: GENERATION, seq },
            ring_version: RingVersion(0),
            deadline: Tick(at + TIMEOUT_US),
            body: Body::Client(ClientRequest::DescribeModes),
        };
        transport::propagate(cluster, faults, cluster.nodes.len() + c, n, &envelope, Tick(at), 0);
    }
}

/// Adopts the samples that have arrived, and schedules the next round.
fn end_round(cluster: &mut Cluster, c: usize) {
    let at = cluster.now();
    let client = cluster.client(c);
    let clocks = &mut client.clocks;
    let round = clocks.round.take().expect("a round in progress");
    match round.samples[..] {
        [sample] if round.has_witnesses => clocks.sdk.adopt_unwitnessed(sample, clocks.read(at)),
        _ => clocks.sdk.adopt(&round.samples, clocks.read(at)),
    }
    clocks.rounds += 1;
    let correction_ms = clocks.sdk.correction_ms();
    // Like the SDK, an idle client samples only while it corrects its clock.
    clocks.is_sampling = !client.stopping || correction_ms != 0;
    if clocks.is_sampling {
        wake_after(cluster, c, INTERVAL_US);
    }
    cluster.recorder.sometimes_if(Situation::ClientClockCorrected, correction_ms != 0);
    cluster.recorder.log(|| format!("client {c}: corrects its clock by {correction_ms} ms"));
}

fn wake_after(cluster: &mut Cluster, c: usize, us: u64) {
    let rounds = cluster.client(c).clocks.rounds;
    cluster.schedule.after(us, Job::ClockSample { client: c, rounds });
}
