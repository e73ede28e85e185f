//! The messages that this node has published and some member has not acknowledged.
//!
//! Invariants: each member gets every message, or learns that it has missed some (I-87). The backlog's size
//! and age are bounded, so no member can delay a publisher (I-88).

use super::queue::MessageQueue;
use crate::operation::Cx;
use crate::timers::earlier;
use crate::view::{Attempt, RequestHeader};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{ChannelCount, Count};
use anser_model::{NodeId, backoff};
use anser_proto::channel::{Broadcast, ChannelRequest, Message, Position};
use anser_proto::{Body, Tick};

/// The range of the wait for an acknowledgement. The first exceeds a round trip between continents.
const RESEND_US_FIRST: u64 = 400_000;
const RESEND_US_MAX: u64 = 2_000_000;
/// The additional wait for each byte, so that a link of 1 MB/s carries no batch twice.
const RESEND_US_PER_BYTE: u64 = 1;

#[derive(Debug)]
pub(super) struct Backlog {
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
}

impl Backlog {
    pub fn new(cx: &mut Cx<'_>) -> Backlog {
        let incarnation = cx.view.random.u64();
        let mut backlog =
            Backlog { queue: MessageQueue::new(incarnation), receivers: BTreeMap::new(), wakes_at: None };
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

    pub fn extend(&mut self, messages: Vec<Message>, cx: &mut Cx<'_>) {
        self.queue.extend(messages, cx.now.tick);
        self.advance(cx);
    }

    pub fn acknowledge(&mut self, node: NodeId, next: Position, cx: &mut Cx<'_>) {
        let end = self.queue.end();
        if let Some(receiver) = self.receivers.get_mut(&node)
            && next.incarnation == end.incarnation
            && next.number > receiver.next
        {
            *receiver = Receiver { next: next.number.min(end.number), ..Receiver::default() };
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
        self.wakes_at = expiry(&self.queue);
        for (node, receiver) in &mut self.receivers {
            if receiver.next < self.queue.end().number && receiver.resend_at.is_none_or(|at| at <= now) {
                receiver.send(*node, &self.queue, cx);
            }
            self.wakes_at = earlier(self.wakes_at, receiver.resend_at);
        }
    }
}

impl Receiver {
    fn send(&mut self, node: NodeId, queue: &MessageQueue, cx: &mut Cx<'_>) {
        let oldest = queue.first();
        let first = Position { number: self.next.max(oldest.number), ..oldest };
        let request = ChannelRequest::Broadcast(Broadcast {
            first,
            follows_gap: self.next < oldest.number,
            messages: queue.batch(first.number, cx.view.config.channels.batch_bytes),
        });
        let transfer_us = request.payload_bytes() as u64 * RESEND_US_PER_BYTE;
        let deadline = cx.now.tick.plus_us(backoff(RESEND_US_FIRST, RESEND_US_MAX, self.tries) + transfer_us);
        self.resend_at = Some(deadline);
        self.tries = self.tries.saturating_add(1);
        let op = cx.view.next_number();
        let header =
            RequestHeader { op, attempt: Attempt::default(), epoch: cx.view.ring_version(), deadline };
        cx.view.forward(node, header, Body::Channel(request), cx.out);
    }
}
