//! The messages that wait for the node's gateway.
//!
//! Invariant: a message stays until the gateway asks for a later one, so a lost reply loses nothing.

use super::queue::MessageQueue;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::quorum::view::answer_by;
use anser_proto::pubsub::{ChannelMessage, ChannelReply, Position};
use anser_proto::{Body, Tick};

#[derive(Debug)]
pub(super) struct Inbox {
    queue: MessageQueue,
    /// The gateway's request, while there is no message for it.
    waiting: Option<Requester>,
}

impl Inbox {
    /// Creates an empty inbox, and tells the gateway its position.
    pub fn open(requester: Requester, cx: &mut Cx<'_>) -> Inbox {
        let queue = MessageQueue::new(cx.view.random.u64());
        requester.send(Body::ChannelReply(ChannelReply::Opened(queue.first())), cx.view, cx.out);
        Inbox { queue, waiting: None }
    }

    pub fn bytes(&self) -> usize {
        self.queue.bytes()
    }

    pub fn has(&self, position: Position) -> bool {
        position.incarnation == self.queue.first().incarnation
    }

    pub fn into_waiting(self) -> Option<Requester> {
        self.waiting
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        self.waiting.map(|requester| answer_by(requester.since, requester.deadline))
    }

    /// Adds messages, and returns the position after them.
    pub fn extend(&mut self, messages: impl Iterator<Item = ChannelMessage>, cx: &mut Cx<'_>) -> Position {
        self.queue.extend(messages, cx.now.tick);
        self.answer_if_due(cx);
        self.queue.end()
    }

    pub fn collect(&mut self, requester: Requester, from: Position, cx: &mut Cx<'_>) {
        self.queue.remove_while(|queue| queue.first().number < from.number);
        self.waiting = Some(requester);
        self.answer_if_due(cx);
    }

    pub fn answer_if_due(&mut self, cx: &mut Cx<'_>) {
        let is_due = self.queue.bytes() > 0 || self.next_timeout().is_some_and(|at| at <= cx.now.tick);
        if !is_due {
            return;
        }
        let Some(requester) = self.waiting.take() else { return };
        let first = self.queue.first();
        let messages = self.queue.batch(first.number, cx.view.config.channels.batch_bytes);
        let next = Position { number: first.number + messages.len() as u64, ..first };
        requester.send(Body::ChannelReply(ChannelReply::Collected { next, messages }), cx.view, cx.out);
    }
}
