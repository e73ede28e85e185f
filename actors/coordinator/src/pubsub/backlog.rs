//! The messages that this node has published and some member has not acknowledged.
//!
//! Invariants: each member gets every message, or learns that it has missed some (I-87). The backlog's size
//! and age are bounded, so no member can delay a publisher (I-88).
//!
//! A member that does not answer gets its batches through another member, until it answers directly.

use super::queue::MessageQueue;
use crate::indirect;
use crate::quorum::operation::Cx;
use crate::quorum::timers::earlier;
use crate::quorum::view::{Attempt, RequestHeader, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{ChannelCount, Count};
use anser_model::{NodeId, backoff};
use anser_proto::indirect::Content;
use anser_proto::pubsub::{Broadcast, ChannelMessage, ChannelRequest, Position};
use anser_proto::{Body, Tick};

/// The range of the wait for an acknowledgement. The first exceeds a round trip between continents.
const RESEND_US_FIRST: u64 = 400_000;
const RESEND_US_MAX: u64 = 2_000_000;
/// The additional wait for each byte, so that a link of 1 MB/s carries no batch twice.
const RESEND_US_PER_BYTE: u64 = 1;
/// A batch goes through a relay after this many unanswered sends.
const DIRECT_TRIES: u32 = 2;

#[derive(Debug)]
pub(super) struct PubSubBacklog {
    queue: MessageQueue,
    /// The other members.
    receivers: BTreeMap<NodeId, Receiver>,
    wakes_at: Option<Tick>,
}

/// A new member starts at 0, and so learns of the messages that were published before this node knew it.
#[derive(Debug, Default)]
struct Receiver {
    /// The number of the first message that it has not acknowledged.
    next: u64,
    /// Set while a batch is in flight.
    resend_at: Option<Tick>,
    tries: u32,
    /// The member through which it got its last batch, unless it has answered directly since.
    relay: Option<NodeId>,
}

impl PubSubBacklog {
    pub fn new(cx: &mut Cx<'_>) -> PubSubBacklog {
        let incarnation = cx.view.random.u64();
        let mut backlog = PubSubBacklog {
            queue: MessageQueue::new(incarnation),
            receivers: BTreeMap::new(),
            wakes_at: None,
        };
        backlog.follow_ring(cx);
        backlog
    }

    pub fn bytes(&self) -> usize {
        self.queue.bytes()
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        self.wakes_at
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        if self.wakes_at.is_some_and(|at| at <= cx.now.tick) {
            self.follow_ring(cx);
        }
    }

    pub fn follow_ring(&mut self, cx: &mut Cx<'_>) {
        self.receivers.retain(|node, _| cx.view.is_member(node));
        let roster = cx.view.ring.iter().flat_map(|ring| &ring.record().roster);
        for entry in roster.filter(|entry| entry.member.node != cx.view.config.me) {
            self.receivers.entry(entry.member.node).or_default();
        }
        self.advance(cx);
    }

    pub fn extend(&mut self, messages: Vec<ChannelMessage>, cx: &mut Cx<'_>) {
        self.queue.extend(messages, cx.now.tick);
        self.advance(cx);
    }

    /// Handles an acknowledgement that has arrived directly, or through `relay`.
    pub fn acknowledge(&mut self, node: NodeId, relay: Option<NodeId>, next: Position, cx: &mut Cx<'_>) {
        let end = self.queue.end();
        let Some(receiver) = self.receivers.get_mut(&node) else { return };
        let has_progressed = next.incarnation == end.incarnation && next.number > receiver.next;
        // The batch is then sent again at once, since its relay may be gone.
        let is_link_restored = relay.is_none() && receiver.relay.is_some();
        if has_progressed || is_link_restored {
            let next = if has_progressed { next.number.min(end.number) } else { receiver.next };
            let relay = if receiver.relay.is_some() { relay } else { None };
            *receiver = Receiver { next, relay, ..Receiver::default() };
            self.advance(cx);
        }
    }

    /// Removes the messages that are acknowledged or beyond a limit, and sends the batches that are due.
    fn advance(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        let limits = cx.view.config.channels;
        let acknowledged = self.receivers.values().map(|receiver| receiver.next).min().unwrap_or(u64::MAX);
        self.queue.remove_while(|queue| queue.first().number < acknowledged);
        let expiry = |queue: &MessageQueue| queue.oldest_arrival().map(|at| at.plus_ms(limits.backlog_ms));
        let dropped = self.queue.remove_while(|queue| {
            queue.bytes() > limits.queue_bytes || expiry(queue).is_some_and(|at| at <= now)
        });
        if dropped > 0 {
            cx.out.count(Count::Channel(ChannelCount::Dropped(dropped)));
        }
        let is_due = |receiver: &Receiver| {
            receiver.next < self.queue.end().number && receiver.resend_at.is_none_or(|at| at <= now)
        };
        let due = self.receivers.iter().filter(|(_, receiver)| is_due(receiver));
        let due: Vec<(NodeId, Option<NodeId>)> =
            due.map(|(node, receiver)| (*node, self.choose_relay(node, receiver, cx.view))).collect();
        for (node, relay) in due {
            if let Some(receiver) = self.receivers.get_mut(&node) {
                receiver.send(node, relay, &self.queue, cx);
            }
        }
        let resend_at = self.receivers.values().filter_map(|receiver| receiver.resend_at).min();
        self.wakes_at = earlier(expiry(&self.queue), resend_at);
    }

    /// The member through which a receiver gets its next batch, if any. Members that answer directly take
    /// turns, starting with those in a third data centre, since a link between two fails for all their nodes.
    fn choose_relay(&self, node: &NodeId, receiver: &Receiver, view: &View) -> Option<NodeId> {
        if view.is_dead(node) {
            return None;
        }
        let Some(turn) = receiver.tries.checked_sub(DIRECT_TRIES) else { return receiver.relay };
        let dc_of = |node: &NodeId| Some(&view.ring.as_ref()?.record().entry(node)?.dc);
        let ends = [dc_of(node), dc_of(&view.config.me)];
        let direct = self.receivers.iter().filter(|(_, other)| other.is_direct());
        let mut relays: Vec<NodeId> =
            direct.map(|(relay, _)| *relay).filter(|relay| !view.is_dead(relay)).collect();
        relays.sort_by_key(|relay| ends.contains(&dc_of(relay)));
        relays.get((turn as usize).checked_rem(relays.len())?).copied()
    }
}

impl Receiver {
    /// Whether the member is not known to miss direct sends.
    fn is_direct(&self) -> bool {
        self.relay.is_none() && self.tries < DIRECT_TRIES
    }

    fn send(&mut self, node: NodeId, relay: Option<NodeId>, queue: &MessageQueue, cx: &mut Cx<'_>) {
        let oldest = queue.first();
        let first = Position { number: self.next.max(oldest.number), ..oldest };
        let mut batch = Broadcast {
            first,
            follows_gap: self.next < oldest.number,
            messages: queue.batch(first.number, cx.view.config.channels.batch_bytes),
        };
        let bytes: usize = batch.messages.iter().map(ChannelMessage::bytes).sum();
        let hops = if relay.is_some() { 2 } else { 1 };
        let wait_us = backoff(hops * RESEND_US_FIRST, RESEND_US_MAX, self.tries);
        let deadline = cx.now.tick.plus_us(wait_us + hops * bytes as u64 * RESEND_US_PER_BYTE);
        self.resend_at = Some(deadline);
        self.tries = self.tries.saturating_add(1);
        self.relay = relay;
        if let Some(relay) = relay {
            // The empty batch that remains probes the direct link.
            let relayed = Broadcast { messages: core::mem::take(&mut batch.messages), ..batch };
            indirect::send(relay, node, Content::Broadcast(relayed), deadline, cx);
        }
        let op = cx.view.next_number();
        let header =
            RequestHeader { op, attempt: Attempt::default(), epoch: cx.view.ring_version(), deadline };
        cx.view.forward(node, header, Body::Channel(ChannelRequest::Broadcast(batch)), cx.out);
    }
}
