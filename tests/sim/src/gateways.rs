//! The pub/sub of each node's gateway: it publishes, collects from its coordinator's inbox, and has one
//! subscriber of all channels, which reconnects whenever it is disconnected.
//!
//! Deliberately absent: the Redis protocol, patterns and grants, which the cluster tests cover.

use crate::actor::Mail;
use crate::cluster::Cluster;
use crate::invariants::{backlogs_are_bounded, messages_are_consecutive};
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::operator::OPERATOR;
use crate::recorder::{Invariant, Situation};
use crate::rng::SimRng;
use crate::subscribers::{Gateway, Gateways, Sender, Subscriber};
use anser_model::{KeyspaceId, RingVersion};
use anser_proto::pubsub::{ChannelMessage, ChannelReply, ChannelRequest, Position};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role};
use bytes::{Buf, Bytes};
use std::collections::BTreeMap;

/// The session number of a node's gateway.
pub(crate) const GATEWAY: u32 = OPERATOR - 1;
const TIMEOUT_US: u64 = 2 * SECOND;
/// The mean time between two turns of a gateway.
const TURN_US: u64 = 40 * MS;
/// Probabilities per turn, per million, and the mean duration of a stall or of a silence.
const PUBLISHES: u64 = 500_000;
const STALLS: u64 = 4_000;
const FALLS_SILENT: u64 = 10_000;
const IDLE_US: u64 = 2 * SECOND;
/// Probability, per million, that a gateway has given up on a request just before its reply.
const MISSES_REPLY: u64 = 10_000;
const MESSAGES_PER_REQUEST_MAX: u64 = 3;
const PAYLOAD_BYTES_MAX: u64 = 400;

fn gateway(cluster: &mut Cluster, n: usize) -> &mut Gateway {
    let boot = cluster.nodes[n].boot;
    let gateway = cluster.gateways.by_node.entry(n).or_default();
    if gateway.boot != boot {
        *gateway = Gateway { boot, ..Gateway::default() };
    }
    gateway
}

/// Lets a gateway act, and schedules its next turn. It publishes only while there are faults, so that no
/// later message can reveal a gap.
pub(crate) fn take_turn(cluster: &mut Cluster, n: usize) {
    let now = cluster.now();
    let mut rng = SimRng::new(cluster.gateways.rng.u64(), "turn");
    cluster.schedule.after(rng.wait(TURN_US), Job::Gateway(n));
    gateway(cluster, n).collecting.take_if(|(_, deadline)| *deadline <= now);
    let node = &cluster.nodes[n];
    if !node.up || node.paused {
        return;
    }
    if let Some(machine) = node.channel_coordinator() {
        let result = backlogs_are_bounded::check(machine, node.channel_limits());
        cluster.recorder.verify(Invariant::BacklogsAreBounded, result);
    }
    collect(cluster, n);
    if cluster.is_healed {
        return;
    }
    if rng.chance(STALLS) {
        gateway(cluster, n).stalled_until = now + rng.wait(IDLE_US);
    }
    if rng.chance(FALLS_SILENT) {
        gateway(cluster, n).silent_until = now + rng.wait(IDLE_US);
    }
    if gateway(cluster, n).silent_until <= now && rng.chance(PUBLISHES) {
        publish(cluster, n);
    }
}

/// Publishes some messages at a running node.
pub(crate) fn publish(cluster: &mut Cluster, n: usize) {
    let Gateways { rng, last_seq, .. } = &mut cluster.gateways;
    let first = *last_seq * MESSAGES_PER_REQUEST_MAX;
    let ids = first..first + rng.between(1, MESSAGES_PER_REQUEST_MAX);
    let message = |id: u64| {
        let mut payload = id.to_be_bytes().to_vec();
        payload.resize(rng.between(8, PAYLOAD_BYTES_MAX) as usize, 0);
        ChannelMessage {
            keyspace: KeyspaceId(1),
            channel: Bytes::from_static(b"news"),
            payload: payload.into(),
        }
    };
    let request = ChannelRequest::Publish(ids.clone().map(message).collect());
    let seq = send(cluster, n, request);
    cluster.gateways.offered.insert(seq, ids);
}

fn collect(cluster: &mut Cluster, n: usize) {
    let now = cluster.now();
    let is_healed = cluster.is_healed;
    let state = gateway(cluster, n);
    if state.collecting.is_none() && (is_healed || state.stalled_until <= now) {
        let position = state.subscriber.as_ref().map(|subscriber| subscriber.position);
        let seq = send(cluster, n, ChannelRequest::Collect(position));
        gateway(cluster, n).collecting = Some((seq, now + TIMEOUT_US));
    }
}

/// Sends a request to the node's own coordinator, and returns its sequence number.
fn send(cluster: &mut Cluster, n: usize, request: ChannelRequest) -> u64 {
    cluster.gateways.last_seq += 1;
    let seq = cluster.gateways.last_seq;
    let node = &cluster.nodes[n];
    let envelope = Envelope {
        from: Address { node: node.id(), role: Role::Session, slot: GATEWAY },
        to: Address { node: node.id(), role: Role::Coordinator, slot: 0 },
        op: OpId { generation: 0, seq },
        ring_version: RingVersion(0),
        deadline: node.tick(cluster.now()).plus_us(TIMEOUT_US),
        body: Body::Channel(request),
    };
    let receiver = node.coordinator_of(&envelope);
    cluster.post(n, receiver, Mail::Message(Box::new(envelope)));
    seq
}

/// Numbers the messages that a coordinator has just accepted. Any other reply reaches its gateway later.
pub(crate) fn observe_reply(cluster: &mut Cluster, n: usize, reply: &Envelope) {
    let Some(ids) = cluster.gateways.offered.remove(&reply.op.seq) else {
        let boot = cluster.nodes[n].boot;
        return cluster.schedule.after(1, Job::Collected { node: n, boot, reply: Box::new(reply.clone()) });
    };
    if let Body::ChannelReply(ChannelReply::Published(_)) = reply.body {
        let sender = Sender::of(&cluster.nodes, n);
        let count = cluster.gateways.published.entry(sender).or_default();
        for id in ids {
            cluster.gateways.origins.insert(id, (sender, *count));
            *count += 1;
        }
    }
}

/// Handles the reply to a request that collects.
pub(crate) fn on_collected(cluster: &mut Cluster, n: usize, reply: Envelope) {
    let awaited = gateway(cluster, n).collecting.take_if(|(seq, _)| *seq == reply.op.seq);
    if awaited.is_none() || (!cluster.is_healed && cluster.gateways.rng.chance(MISSES_REPLY)) {
        return;
    }
    match reply.body {
        Body::ChannelReply(ChannelReply::Opened(position)) => {
            let published_before = cluster.gateways.published.clone();
            let subscriber = Subscriber { published_before, received: BTreeMap::new(), position };
            let former = gateway(cluster, n).subscriber.replace(subscriber);
            cluster.recorder.sometimes_if(Situation::SubscriberDisconnected, former.is_some());
        }
        Body::ChannelReply(ChannelReply::Collected { next, messages }) => deliver(cluster, n, next, messages),
        Body::Refused(Refusal::NotServing) => {
            gateway(cluster, n).subscriber = None;
            return;
        }
        _ => return,
    }
    collect(cluster, n);
}

fn deliver(cluster: &mut Cluster, n: usize, next: Position, messages: Vec<ChannelMessage>) {
    for mut message in messages {
        let origin = cluster.gateways.origins.get(&message.payload.get_u64()).copied();
        let result = messages_are_consecutive::check(subscriber(cluster, n), origin);
        cluster
            .recorder
            .verify(Invariant::MessagesAreConsecutive, result.map_err(|why| format!("at node {n}, {why}")));
    }
    subscriber(cluster, n).position = next;
}

fn subscriber(cluster: &mut Cluster, n: usize) -> &mut Subscriber {
    gateway(cluster, n).subscriber.as_mut().expect("only an open inbox has messages")
}
