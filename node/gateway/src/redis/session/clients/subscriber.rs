//! One connection's subscriptions, and the messages that its task has not taken yet.

use super::broadcast::{REFERENCE_BYTES, SharedMessage};
use crate::metrics::CloseReason;
use crate::redis::outcome::UNREAD_BYTES_MAX;
use crate::redis::session::topics::Topic;
use anser_model::KeyspaceId;
use anser_resp::TopicKind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The memory of a subscription, besides its name.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 384;

#[derive(Default)]
pub(crate) struct Subscriber {
    /// No set is empty.
    topics: BTreeMap<KeyspaceId, BTreeSet<Topic>>,
    patterns: usize,
    topic_bytes: usize,
    messages: Vec<Arc<SharedMessage>>,
    message_bytes: usize,
    /// The messages from this index on must follow the reply of the running command.
    held_from: Option<usize>,
    /// Whether the hold lasts until it is released.
    awaits_release: bool,
    /// Set once it has missed a message, so that its connection must close.
    ended: Option<CloseReason>,
}

impl Subscriber {
    /// The number of subscriptions of both kinds.
    pub fn count(&self) -> usize {
        self.topics.values().map(BTreeSet::len).sum()
    }

    pub fn patterns(&self) -> usize {
        self.patterns
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// The memory that it shares with no other connection.
    pub fn own_bytes(&self) -> usize {
        self.topic_bytes + self.messages.len() * REFERENCE_BYTES
    }

    /// The size of the queued messages.
    pub fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    pub fn keyspaces(&self) -> impl Iterator<Item = KeyspaceId> {
        self.topics.keys().copied()
    }

    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.values().flatten()
    }

    pub fn has(&self, topic: &Topic) -> bool {
        self.topics.get(&topic.keyspace).is_some_and(|topics| topics.contains(topic))
    }

    pub fn add(&mut self, topic: &Topic) {
        if self.topics.entry(topic.keyspace).or_default().insert(topic.clone()) {
            self.patterns += usize::from(topic.kind == TopicKind::Pattern);
            self.topic_bytes += SUBSCRIPTION_OVERHEAD_BYTES + topic.name.len();
        }
    }

    pub fn remove(&mut self, topic: &Topic) {
        if self.topics.get_mut(&topic.keyspace).is_some_and(|topics| topics.remove(topic)) {
            self.patterns -= usize::from(topic.kind == TopicKind::Pattern);
            self.topic_bytes -= SUBSCRIPTION_OVERHEAD_BYTES + topic.name.len();
            self.topics.retain(|_, topics| !topics.is_empty());
        }
    }

    /// Removes all subscriptions.
    pub fn take_topics(&mut self) -> Vec<Topic> {
        self.patterns = 0;
        self.topic_bytes = 0;
        std::mem::take(&mut self.topics).into_values().flatten().collect()
    }

    /// Makes the next [`Subscriber::take_messages`] leave the messages that arrive from now on.
    pub fn hold_later_messages(&mut self) {
        self.held_from.get_or_insert(self.messages.len());
    }

    /// Holds the messages that arrive from now on, until [`Subscriber::release`].
    pub fn hold_until_released(&mut self) {
        self.hold_later_messages();
        self.awaits_release = true;
    }

    pub fn awaits_release(&self) -> bool {
        self.awaits_release
    }

    /// Ends any hold.
    pub fn release(&mut self) {
        self.awaits_release = false;
        self.held_from = None;
    }

    /// Whether [`Subscriber::take_messages`] would have an effect.
    pub fn has_news(&self) -> bool {
        !self.messages.is_empty() || self.held_from.is_some() || self.ended.is_some()
    }

    /// Queues a message, unless the connection must close. Returns whether it did.
    pub fn push(&mut self, message: &Arc<SharedMessage>) -> bool {
        if self.message_bytes > UNREAD_BYTES_MAX {
            self.end(CloseReason::Buffers);
        }
        if self.ended.is_some() {
            return false;
        }
        self.messages.push(Arc::clone(message));
        self.message_bytes += message.bytes().len();
        true
    }

    /// Drops the queued messages, and all later ones.
    pub fn end(&mut self, reason: CloseReason) {
        self.ended.get_or_insert(reason);
        self.messages = Vec::new();
        self.message_bytes = 0;
    }

    /// Removes the queued messages that are not held, unless the connection must close. Ends a hold that
    /// needs no release.
    pub fn take_messages(&mut self) -> Result<Vec<Arc<SharedMessage>>, CloseReason> {
        if let Some(reason) = self.ended {
            return Err(reason);
        }
        let due = self.held_from.take().unwrap_or(self.messages.len());
        if self.awaits_release {
            self.held_from = Some(0);
        }
        if due == 0 {
            return Ok(Vec::new());
        }
        let held = self.messages.split_off(due);
        self.message_bytes = held.iter().map(|message| message.bytes().len()).sum();
        Ok(std::mem::replace(&mut self.messages, held))
    }
}
