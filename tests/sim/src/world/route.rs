//! Routes messages: to a local actor, over the network, or to a client. Every frame is encoded and decoded as
//! on the wire.

use super::{Job, World};
use crate::actor::Mail;
use crate::kernel::SECOND;
use crate::network::Delivery;
use crate::node::{HINTS, MEMBERSHIP, Node, SYNCER, coordinator_actor, replica_actor};
use crate::recorder::coverage::{Injected, Situation};
use crate::scenario::TraceEvent;
use anser_model::{Key, KeyspaceId};
use anser_proto::frame::{self, LENGTH_BYTES};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope, Refusal, Role, Tick};
use bytes::Bytes;

/// Nearly all frames are smaller than this.
const FRAME_BYTES_MOSTLY: usize = 512;
/// The size of the buffer from which frames are split. Allocating each frame would take longer than encoding
/// it.
const FRAMES_BYTES: usize = 16 * 1024;

/// The session slot of the simulated operator.
pub(crate) const OPERATOR: u32 = u32::MAX;

/// The index of the actor that receives a message.
fn actor_of(node: &Node, envelope: &Envelope) -> Option<usize> {
    match envelope.to.role {
        Role::Membership => Some(MEMBERSHIP),
        Role::Coordinator => Some(coordinator_actor(node.coordinators.receiver(envelope))),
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
        Body::Gossip(_) | Body::Replicated(_) | Body::Synced(_) => true,
        Body::Replicate(request) => {
            !matches!(request, ReplicaRequest::MintVersion { .. } | ReplicaRequest::ApplyCommands(_))
        }
        _ => false,
    }
}

/// The keyspace, key and state of a write that a coordinator replicates, directly or through a relay.
pub(super) fn replicated_write(envelope: &Envelope) -> Option<(KeyspaceId, &Key, &Bytes)> {
    match &envelope.body {
        _ if envelope.from.role != Role::Coordinator => None,
        Body::Replicate(ReplicaRequest::StoreState { place, key, state }) => {
            Some((place.keyspace, key, state))
        }
        Body::Relay(relay) => Some((relay.place.keyspace, &relay.key, &relay.state)),
        _ => None,
    }
}

impl World {
    /// Sends a message from an actor of node `n`.
    pub(super) fn send(&mut self, n: usize, envelope: Envelope) {
        self.trace(|| TraceEvent::Sent { node: n, envelope: Box::new(envelope.clone()) });
        if envelope.to.role == Role::Session {
            return self.send_to_session(n, &envelope);
        }
        if envelope.to.node == self.nodes[n].id() {
            return self.deliver(n, envelope);
        }
        let to = self.oracle.node(&envelope.to.node);
        if matches!(envelope.body, Body::ForwardPut(_)) {
            self.coverage.sometimes(Situation::Forwarded);
        }
        let now = self.nodes[n].tick(self.schedule.now());
        let notified = envelope.body.is_request() && self.nodes[n].rng.chance(self.network.not_sent);
        if !self.transmit(n, to, &envelope, now) && notified {
            self.coverage.inject(Injected::NotSent);
            let us = self.nodes[n].rng.below(SECOND / 2);
            let refused = envelope.refusal(Refusal::NotSent);
            if let Some(actor) = actor_of(&self.nodes[n], &refused) {
                let at = self.schedule.now() + us;
                self.post_at(n, actor, at, Mail::Message(Box::new(refused)));
            }
        }
    }

    /// Posts a local message to its actor's mailbox, or refuses it if there is no such actor.
    pub(super) fn deliver(&mut self, n: usize, envelope: Envelope) {
        match actor_of(&self.nodes[n], &envelope) {
            Some(actor) => self.post(n, actor, Mail::Message(Box::new(envelope))),
            None if envelope.body.is_request() => self.send(n, envelope.refusal(Refusal::NotServing)),
            None => {}
        }
    }

    pub(super) fn encode(&mut self, envelope: &Envelope, now: Tick) -> Bytes {
        if self.buffer.capacity() < FRAME_BYTES_MOSTLY {
            self.buffer.reserve(FRAMES_BYTES);
        }
        frame::encode(envelope, now, &mut self.buffer).expect("a machine's message encodes");
        let frame = self.buffer.split().freeze();
        frame.slice(LENGTH_BYTES..)
    }

    /// Sends a frame from an endpoint to a node. Returns `false` if the node is down or the network loses the
    /// frame; otherwise it may still arrive never, once or twice.
    pub(super) fn transmit(&mut self, from: usize, to: usize, envelope: &Envelope, now: Tick) -> bool {
        match self.link_between(from, to) {
            Some(link) if self.nodes[to].up && !self.network.is_cut(from, to) => {
                self.enqueue(link, from, to, envelope);
                true
            }
            Some(_) | None => self.propagate(from, to, envelope, now, 0),
        }
    }

    /// Like [`World::transmit`], for a frame that is past all queues and takes `send_us` to leave.
    pub(super) fn propagate(
        &mut self,
        from: usize,
        to: usize,
        envelope: &Envelope,
        now: Tick,
        send_us: u64,
    ) -> bool {
        if !self.nodes[to].up {
            return false;
        }
        let delivery = self.network.pass(from, to, envelope.body.class(), may_duplicate(&envelope.body));
        let Delivery::Arrives { us, again_us, late } = self.delay_targeted(from, to, envelope, delivery)
        else {
            self.coverage.inject(Injected::Lost);
            return false;
        };
        let Some(slow_us) = self.cross_slow_link(from, to, envelope, now) else { return true };
        if late {
            self.coverage.inject(Injected::Late);
        }
        let bytes = self.encode(envelope, now);
        self.count_wan_bytes(from, to, &envelope.body, bytes.len());
        let boot = self.nodes[to].boot;
        let extra_us = send_us + slow_us + self.delay_round(from, to, &envelope.body);
        if let Some(us) = again_us {
            self.coverage.inject(Injected::Duplicated);
            self.schedule.after(us + extra_us, Job::Frame { from, to, boot, bytes: bytes.clone() });
        }
        self.schedule.after(us + extra_us, Job::Frame { from, to, boot, bytes });
        true
    }

    /// Decodes, authorizes and delivers a frame that arrives at a node.
    pub(super) fn arrive(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let at = self.schedule.now();
        let me = self.nodes[to].id();
        // A client's session has the ID of the node that it is connected to.
        let sender = self.nodes.get(from).map_or(me, |node| node.id());
        let envelope = frame::decode(bytes, sender, me, self.nodes[to].tick(at));
        let envelope = envelope.expect("a machine's message decodes");
        self.event_log.line(at, || {
            format!(
                "{} -> node {to}: {}",
                self.nodes.get(from).map_or_else(
                    || format!("client {}", from - self.nodes.len()),
                    |_| format!("node {from}")
                ),
                line(&envelope)
            )
        });
        if from < self.nodes.len() {
            self.handshake(from, to, &envelope.body);
        }
        if self.is_authorized(from, to, &envelope) {
            self.fail_targeted_relay(to, &envelope.body);
            self.deliver(to, envelope);
        }
    }

    fn send_to_session(&mut self, n: usize, envelope: &Envelope) {
        if envelope.to.slot == OPERATOR {
            return self.observe_operator_answered(n, envelope);
        }
        let client = envelope.to.slot as usize;
        let end = self.nodes.len() + client;
        let Delivery::Arrives { us, .. } = self.network.pass(n, end, envelope.body.class(), false) else {
            return self.coverage.inject(Injected::Lost);
        };
        let now = self.nodes[n].tick(self.schedule.now());
        let bytes = self.encode(envelope, now);
        self.schedule.after(us, Job::Reply { client, from: n, bytes });
    }
}

/// Formats a message for the event log.
fn line(envelope: &Envelope) -> String {
    let text = format!("{:?}", envelope.body);
    let short: String = text.chars().take(160).collect();
    format!("{} op {}:{} {short}", envelope.to.role.name(), envelope.op.generation, envelope.op.seq)
}
