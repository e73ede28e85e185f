//! Numbered messages in the order of their arrival, for the backlog and the inbox.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use anser_proto::Tick;
use anser_proto::pubsub::{ChannelMessage, Position};

/// The number of messages for which an empty queue keeps memory allocated.
const IDLE_CAPACITY: usize = 64;

#[derive(Debug)]
pub(super) struct MessageQueue {
    first: Position,
    /// With the times of their arrival.
    messages: VecDeque<(ChannelMessage, Tick)>,
    bytes: usize,
}

impl MessageQueue {
    pub fn new(incarnation: u64) -> MessageQueue {
        MessageQueue { first: Position { incarnation, number: 0 }, messages: VecDeque::new(), bytes: 0 }
    }

    /// The position of the oldest message.
    pub fn first(&self) -> Position {
        self.first
    }

    /// The position after the newest message.
    pub fn end(&self) -> Position {
        Position { number: self.first.number + self.messages.len() as u64, ..self.first }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn oldest_arrival(&self) -> Option<Tick> {
        self.messages.front().map(|(_, arrival)| *arrival)
    }

    pub fn extend(&mut self, messages: impl IntoIterator<Item = ChannelMessage>, now: Tick) {
        for message in messages {
            self.bytes += message.bytes();
            self.messages.push_back((message, now));
        }
    }

    /// Removes the oldest messages for as long as a condition holds. Returns their number.
    pub fn remove_while(&mut self, condition: impl Fn(&MessageQueue) -> bool) -> u64 {
        let before = self.first.number;
        while condition(self)
            && let Some((message, _)) = self.messages.pop_front()
        {
            self.bytes -= message.bytes();
            self.first.number += 1;
        }
        if self.messages.is_empty() {
            self.messages.shrink_to(IDLE_CAPACITY);
        }
        self.first.number - before
    }

    /// The messages from a number on: as many as fit `bytes_max`, or one larger message.
    pub fn batch(&self, from: u64, bytes_max: usize) -> Vec<ChannelMessage> {
        let skipped = usize::try_from(from.saturating_sub(self.first.number)).unwrap_or(usize::MAX);
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (message, _) in self.messages.iter().skip(skipped) {
            bytes += message.bytes();
            if bytes > bytes_max && !batch.is_empty() {
                break;
            }
            batch.push(message.clone());
        }
        batch
    }
}
