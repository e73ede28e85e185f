//! Pub/sub: broadcasts the messages of the node's gateway, and queues those of all members for that gateway.
//!
//! Invariant (I-85, I-86): an inbox gets each sender's messages once, in order and without a gap. Whenever
//! that could fail, the inbox is replaced, and the gateway then disconnects its subscribers.

mod backlog;
mod inbox;
mod queue;

use crate::indirect::Path;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::quorum::timers::earlier;
use crate::quorum::view::View;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{ChannelCount, Count};
use anser_model::NodeId;
use anser_proto::indirect::Content;
use anser_proto::pubsub::{self, Broadcast, ChannelMessage, ChannelReply, ChannelRequest, Position};
use anser_proto::{Body, Refusal, Tick};
use backlog::PubSubBacklog;
use inbox::Inbox;

/// Most senders whose positions are remembered. Each restart of a member adds one.
const SENDERS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Channels {
    /// `None` until the gateway publishes.
    backlog: Option<PubSubBacklog>,
    /// `None` until the gateway collects. Messages are then acknowledged and dropped.
    inbox: Option<Inbox>,
    /// The next number of each sender, by node and incarnation.
    expected: BTreeMap<(NodeId, u64), u64>,
}

impl Channels {
    pub fn backlog_bytes(&self) -> usize {
        self.backlog.as_ref().map_or(0, PubSubBacklog::bytes)
    }

    pub fn inbox_bytes(&self) -> usize {
        self.inbox.as_ref().map_or(0, Inbox::bytes)
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        earlier(
            self.backlog.as_ref().and_then(PubSubBacklog::next_timeout),
            self.inbox.as_ref().and_then(Inbox::next_timeout),
        )
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        if let Some(backlog) = &mut self.backlog {
            backlog.on_timeout(cx);
        }
        if let Some(inbox) = &mut self.inbox {
            inbox.answer_if_due(cx);
        }
    }

    pub fn on_cluster_change(&mut self, cx: &mut Cx<'_>) {
        if let Some(backlog) = &mut self.backlog {
            backlog.follow_ring(cx);
        }
    }

    pub fn on_reply(&mut self, from: NodeId, reply: &ChannelReply, cx: &mut Cx<'_>) {
        if let (Some(backlog), ChannelReply::Received(next)) = (&mut self.backlog, reply) {
            backlog.acknowledge(from, None, *next, cx);
        }
    }

    pub fn on_relayed_ack(&mut self, path: Path, next: Position, cx: &mut Cx<'_>) {
        if let Some(backlog) = &mut self.backlog {
            backlog.acknowledge(path.origin, Some(path.relay), next, cx);
        }
    }

    /// A batch that is refused gets no reply, and is sent again like a lost one.
    pub fn on_relayed_batch(&mut self, path: Path, batch: Broadcast, cx: &mut Cx<'_>) {
        if let Ok(ChannelReply::Received(next)) = self.receive(path.origin, batch, cx) {
            path.reply(Content::Received(next), cx);
        }
    }

    pub fn on_request(&mut self, requester: Requester, request: ChannelRequest, cx: &mut Cx<'_>) {
        let result = match request {
            ChannelRequest::Broadcast(batch) => self.receive(requester.address.node, batch, cx),
            _ if !is_served(cx.view) => {
                self.inbox = None;
                Err(Refusal::NotServing)
            }
            ChannelRequest::Publish(messages) => self.publish(messages, cx),
            ChannelRequest::Collect(from) => return self.collect(requester, from, cx),
        };
        requester.send(result.map_or_else(Body::Refused, Body::ChannelReply), cx.view, cx.out);
    }

    fn publish(&mut self, messages: Vec<ChannelMessage>, cx: &mut Cx<'_>) -> Result<ChannelReply, Refusal> {
        self.check_room(cx.view)?;
        cx.out.count(Count::Channel(ChannelCount::Published(messages.len())));
        let end = self.inbox.as_mut().map(|inbox| inbox.extend(messages.iter().cloned(), cx));
        self.backlog.get_or_insert_with(|| PubSubBacklog::new(cx)).extend(messages, cx);
        Ok(ChannelReply::Published(end))
    }

    fn receive(&mut self, from: NodeId, batch: Broadcast, cx: &mut Cx<'_>) -> Result<ChannelReply, Refusal> {
        self.check_room(cx.view)?;
        let Broadcast { first, follows_gap, messages } = batch;
        let sender = (from, first.incarnation);
        let expected = self.expected.get(&sender).copied();
        // The flag alone proves no gap, since only an acknowledgement may have been lost.
        if expected.map_or(follows_gap, |expected| first.number > expected) {
            cx.out.count(Count::Channel(ChannelCount::Gap));
            self.close_inbox(cx);
        }
        if expected.is_none() && self.expected.len() >= SENDERS_MAX {
            self.expected.clear();
            self.close_inbox(cx);
        }
        let start = expected.unwrap_or(0).max(first.number);
        let end = first.number.saturating_add(messages.len() as u64).max(start);
        self.expected.insert(sender, end);
        if let Some(inbox) = &mut self.inbox {
            let duplicates = usize::try_from(start - first.number).unwrap_or(usize::MAX);
            inbox.extend(messages.into_iter().skip(duplicates), cx);
        }
        Ok(ChannelReply::Received(Position { number: end, ..first }))
    }

    fn collect(&mut self, requester: Requester, from: Option<Position>, cx: &mut Cx<'_>) {
        match (&mut self.inbox, from) {
            (Some(inbox), Some(from)) if inbox.has(from) => inbox.collect(requester, from, cx),
            _ => self.inbox = Some(Inbox::open(requester, cx)),
        }
    }

    /// Drops the inbox. A gateway that is waiting for it gets a new one at once.
    fn close_inbox(&mut self, cx: &mut Cx<'_>) {
        let waiting = self.inbox.take().and_then(Inbox::into_waiting);
        self.inbox = waiting.map(|requester| Inbox::open(requester, cx));
    }

    fn check_room(&self, view: &View) -> Result<(), Refusal> {
        if self.inbox_bytes() < view.config.channels.queue_bytes { Ok(()) } else { Err(Refusal::Busy) }
    }
}

/// Whether the other members exchange messages with this node.
fn is_served(view: &View) -> bool {
    view.is_member(&view.config.me)
        && view.ring.as_ref().is_some_and(|ring| pubsub::check_cluster(ring.record()).is_ok())
}
