//! Routes messages: to a local actor, over the network, or to a client. Every frame is encoded and decoded as
//! on the wire.

mod admission;
pub(crate) mod backlog;
pub(crate) mod batches;
mod slow_link;
#[cfg(test)]
mod tests;
pub(crate) mod wan;

use crate::actor::{HINTS, MEMBERSHIP, Mail, SYNCER, replica_actor};
use crate::calls::{self, CALLS};
use crate::cluster::Cluster;
use crate::faults::Faults;
use crate::gateways::{self, GATEWAY};
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::network::MessageFate;
use crate::node::Node;
use crate::operator::{self, OPERATOR};
use crate::recorder::{Injected, Situation, TraceEvent};
use anser_proto::frame::run;
use anser_proto::indirect::Content;
use anser_proto::quorum::sync::{PAGE_NOTICE_INTERVAL_MS, SyncReply};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal, Role, Tick, frame};

const NOTICE_US: u64 = PAGE_NOTICE_INTERVAL_MS * MS;

/// The index of the actor that receives a message.
fn actor_of(node: &Node, envelope: &Envelope) -> Option<usize> {
    match envelope.to.role {
        Role::Membership => Some(MEMBERSHIP),
        Role::Coordinator => Some(node.coordinator_of(envelope)),
        Role::Replica => u16::try_from(envelope.to.slot).ok().map(replica_actor),
        Role::Syncer => Some(SYNCER),
        Role::Hints => Some(HINTS),
        Role::Compactor | Role::Session => None,
    }
}

/// Whether a message may be duplicated. Streams never duplicate, so this is limited to messages for which it
/// is harmless.
fn may_duplicate(body: &Body) -> bool {
    match body {
        Body::Gossip(_)
        | Body::Replicated(_)
        | Body::Synced(_)
        | Body::Gateway(_)
        | Body::GatewayReply(_)
        | Body::Blocked
        | Body::Indirect(_)
        | Body::Channel(_)
        | Body::ChannelReply(_) => true,
        Body::Replicate(request) => !matches!(
            request,
            ReplicaRequest::MintVersion { .. }
                | ReplicaRequest::MintRemote { .. }
                | ReplicaRequest::ApplyCommands(_)
        ),
        _ => false,
    }
}

/// The situation that a message between two nodes shows.
fn situation_of(body: &Body) -> Option<Situation> {
    match body {
        Body::ForwardPut(_) => Some(Situation::Forwarded),
        Body::ForwardUpdate(_) => Some(Situation::UpdateReadEarly),
        Body::Replicated(ReplicaReply::Minted { .. }) => Some(Situation::SetMintedRemotely),
        Body::Blocked => Some(Situation::LockReported),
        Body::Detour(_) => Some(Situation::Detoured),
        Body::Indirect(message) if matches!(message.content, Content::Received(_)) => {
            Some(Situation::MessagesRelayed)
        }
        _ => None,
    }
}

/// Formats a message for the event log.
fn line(envelope: &Envelope) -> String {
    let text = format!("{:?}", envelope.body);
    let short: String = text.chars().take(160).collect();
    format!("{} op {}:{} {short}", envelope.to.role.name(), envelope.op.generation, envelope.op.seq)
}

/// The notice that a page is still on its way.
fn notice_of(page: &Envelope) -> Envelope {
    Envelope { body: Body::Synced(SyncReply::PageInTransit), ..*page }
}

/// Sends a message from an actor of node `n`.
pub(crate) fn send(cluster: &mut Cluster, faults: &mut Faults, n: usize, envelope: Envelope) {
    cluster.recorder.trace(|| TraceEvent::Sent { node: n, envelope: Box::new(envelope.clone()) });
    if envelope.to.role == Role::Session {
        return send_to_session(cluster, n, &envelope);
    }
    if matches!(envelope.body, Body::Replicated(ReplicaReply::Changed)) && loses_notice(cluster, n) {
        return cluster.recorder.sometimes(Situation::NoticeLost);
    }
    if envelope.to.node == cluster.nodes[n].id() {
        return deliver(cluster, faults, n, envelope);
    }
    let to = cluster.oracle.node(&envelope.to.node);
    if let Some(situation) = situation_of(&envelope.body) {
        cluster.recorder.sometimes(situation);
    }
    let now = cluster.nodes[n].tick(cluster.now());
    let notified = envelope.body.is_request() && cluster.nodes[n].rng.chance(cluster.network.not_sent);
    if !transmit(cluster, faults, n, to, &envelope, now) && notified {
        cluster.recorder.count_fault(Injected::NotSent);
        let us = cluster.nodes[n].rng.below(SECOND / 2);
        let refused = envelope.refusal(Refusal::NotSent);
        if let Some(actor) = actor_of(&cluster.nodes[n], &refused) {
            let at = cluster.now() + us;
            cluster.post_at(n, actor, at, Mail::Message(Box::new(refused)));
        }
    }
}

/// Whether a watch's notice is lost, even within its node. During the faults, a seed loses none of them, half
/// or all.
fn loses_notice(cluster: &mut Cluster, n: usize) -> bool {
    let per_million = if cluster.is_healed { 0 } else { cluster.seed % 3 * 500_000 };
    cluster.loses_all_notices || cluster.nodes[n].rng.chance(per_million)
}

/// Posts a local message to its actor's mailbox, or refuses it if there is no such actor.
fn deliver(cluster: &mut Cluster, faults: &mut Faults, n: usize, envelope: Envelope) {
    match actor_of(&cluster.nodes[n], &envelope) {
        Some(actor) => cluster.post(n, actor, Mail::Message(Box::new(envelope))),
        None if envelope.body.is_request() => send(cluster, faults, n, envelope.refusal(Refusal::NotServing)),
        None => {}
    }
}

/// Sends a frame from an endpoint to a node. Returns `false` if the node is down or the network loses the
/// frame; otherwise it may still arrive never, once or twice.
fn transmit(
    cluster: &mut Cluster,
    faults: &mut Faults,
    from: usize,
    to: usize,
    envelope: &Envelope,
    now: Tick,
) -> bool {
    match wan::link_between(cluster, from, to) {
        Some(link) if cluster.nodes[to].up && !cluster.network.is_cut(from, to) => {
            wan::enqueue(cluster, faults, link, from, to, envelope);
            true
        }
        Some(_) | None => propagate(cluster, faults, from, to, envelope, now, 0),
    }
}

/// Like [`transmit`], for a frame that is past all queues and takes `send_us` to leave.
pub(crate) fn propagate(
    cluster: &mut Cluster,
    faults: &mut Faults,
    from: usize,
    to: usize,
    envelope: &Envelope,
    now: Tick,
    send_us: u64,
) -> bool {
    if !cluster.nodes[to].up {
        return false;
    }
    let is_batched = batches::applies(cluster, from, to, envelope);
    let delivery = cluster.network.pass(from, to, envelope.body.class(), may_duplicate(&envelope.body));
    let MessageFate::Arrives { us, again_us, late } =
        faults.write.delay(cluster, from, to, envelope, delivery)
    else {
        if is_batched {
            cluster.batches.lose(from, to);
        }
        cluster.recorder.count_fault(Injected::Lost);
        return false;
    };
    let Some(slow_us) = slow_link::cross(cluster, from, to, envelope, now) else { return true };
    if late {
        cluster.recorder.count_fault(Injected::Late);
    }
    let bytes = cluster.network.encode(envelope, now);
    wan::count_wan_bytes(cluster, from, to, &envelope.body, bytes.len());
    let boot = cluster.nodes[to].boot;
    let round_us = faults.round.delay(cluster, from, to, &envelope.body);
    let hold_us = faults.hold.delay(cluster, from, to, &envelope.body);
    let mint_us = faults.update.delay(cluster, from, &envelope.body);
    let extra_us = send_us + slow_us + round_us + hold_us + mint_us;
    if let Some(us) = again_us {
        cluster.recorder.count_fault(Injected::Duplicated);
        cluster.schedule.after(us + extra_us, Job::Frame { from, to, boot, bytes: bytes.clone() });
    }
    // A fault that delays one message keeps it out of the batch.
    if is_batched && extra_us == 0 && batches::add(cluster, from, to, envelope, now, us) {
        return true;
    }
    cluster.schedule.after(us + extra_us, Job::Frame { from, to, boot, bytes });
    true
}

/// Decodes a frame that arrives at a node, and receives its messages.
pub(crate) fn arrive(cluster: &mut Cluster, faults: &mut Faults, from: usize, to: usize, bytes: &[u8]) {
    let now = cluster.nodes[to].tick(cluster.now());
    let me = cluster.nodes[to].id();
    // A client's session has the ID of the node that it is connected to.
    let sender = cluster.nodes.get(from).map_or(me, |node| node.id());
    if run::is_run(bytes) {
        let mut messages = Vec::new();
        run::decode(bytes, sender, me, now, &mut messages).expect("a machine's messages decode");
        let boot = cluster.nodes[to].boot;
        for envelope in messages {
            // A fault may strike at any message.
            if cluster.nodes[to].boot == boot {
                receive(cluster, faults, from, to, envelope);
            }
        }
        return;
    }
    let envelope = frame::decode(bytes, sender, me, now).expect("a machine's message decodes");
    receive(cluster, faults, from, to, envelope);
}

/// Authorizes and delivers a message from another endpoint.
fn receive(cluster: &mut Cluster, faults: &mut Faults, from: usize, to: usize, envelope: Envelope) {
    cluster.recorder.log(|| {
        format!(
            "{} -> node {to}: {}",
            cluster
                .nodes
                .get(from)
                .map_or_else(|| format!("client {}", from - cluster.nodes.len()), |_| format!("node {from}")),
            line(&envelope)
        )
    });
    if from < cluster.nodes.len() {
        admission::handshake(cluster, from, to, &envelope.body);
    }
    if admission::is_authorized(cluster, faults, from, to, &envelope) {
        faults.relay.strike(cluster, to, &envelope.body);
        deliver(cluster, faults, to, envelope);
    }
}

fn send_to_session(cluster: &mut Cluster, n: usize, envelope: &Envelope) {
    if envelope.to.slot == OPERATOR {
        return operator::observe_reply(cluster, n, envelope);
    }
    if envelope.to.slot == CALLS {
        return calls::observe_reply(cluster, n, envelope);
    }
    if envelope.to.slot == GATEWAY {
        return gateways::observe_reply(cluster, n, envelope);
    }
    let client = envelope.to.slot as usize;
    let end = cluster.nodes.len() + client;
    let MessageFate::Arrives { us, .. } = cluster.network.pass(n, end, envelope.body.class(), false) else {
        return cluster.recorder.count_fault(Injected::Lost);
    };
    let now = cluster.nodes[n].tick(cluster.now());
    let bytes = cluster.network.encode(envelope, now);
    cluster.schedule.after(us, Job::Reply { client, from: n, bytes });
}
