//! The channels and patterns that have subscribers at this gateway.

use super::events::EVENTS;
use crate::cause::Cause;
use anser_model::KeyspaceId;
use anser_resp::{Frame, Pattern, TopicKind};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The most distinct patterns, since a message is matched against all those of its keyspace.
const PATTERNS_MAX: usize = 1024;
/// The most of those that are for Sentinel's events, so that a client without a grant cannot take them all.
const EVENT_PATTERNS_MAX: usize = 64;

/// A channel or a pattern of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Topic {
    pub keyspace: KeyspaceId,
    pub kind: TopicKind,
    pub name: Bytes,
}

/// The IDs of connections.
type Subscribers = BTreeSet<u64>;

#[derive(Debug)]
struct Entry {
    subscribers: Subscribers,
    /// `None` for a channel.
    pattern: Option<Box<Pattern>>,
}

#[derive(Debug, Default)]
pub(crate) struct Topics {
    entries: BTreeMap<Topic, Entry>,
    patterns: usize,
}

/// The topics of all threads. Script threads read them too, for the reply of `PUBLISH`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedTopics(Arc<RwLock<Topics>>);

impl SharedTopics {
    pub fn read(&self) -> RwLockReadGuard<'_, Topics> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, Topics> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Topics {
    /// The number of topics in all keyspaces.
    pub fn count(&self, kind: TopicKind) -> usize {
        match kind {
            TopicKind::Channel => self.entries.len() - self.patterns,
            TopicKind::Pattern => self.patterns,
        }
    }

    /// Subscribes a connection to all the topics, or to none.
    pub fn add(&mut self, client: u64, topics: &BTreeSet<&Topic>) -> Result<(), Frame> {
        let mut patterns = BTreeMap::new();
        for topic in topics.iter().filter(|topic| topic.kind == TopicKind::Pattern) {
            if !self.entries.contains_key(topic) {
                patterns.insert(topic, Box::new(Pattern::new(&topic.name)?));
            }
            if self.patterns + patterns.len() > PATTERNS_MAX {
                return Err(Cause::Limit.frame(format!(
                    "a node has at most {PATTERNS_MAX} distinct patterns; subscribe to channels instead"
                )));
            }
        }
        let added_for_events = patterns.keys().filter(|topic| topic.keyspace == EVENTS).count();
        if self.names(EVENTS, TopicKind::Pattern).count() + added_for_events > EVENT_PATTERNS_MAX {
            return Err(Cause::Limit.frame(format!(
                "a Sentinel has at most {EVENT_PATTERNS_MAX} distinct patterns; subscribe to channels instead"
            )));
        }
        self.patterns += patterns.len();
        for topic in topics {
            let entry = || Entry { subscribers: Subscribers::new(), pattern: patterns.remove(topic) };
            self.entries.entry(Topic::clone(topic)).or_insert_with(entry).subscribers.insert(client);
        }
        Ok(())
    }

    pub fn remove(&mut self, client: u64, topic: &Topic) {
        let Some(entry) = self.entries.get_mut(topic) else { return };
        entry.subscribers.remove(&client);
        if entry.subscribers.is_empty() {
            self.entries.remove(topic);
            self.patterns -= usize::from(topic.kind == TopicKind::Pattern);
        }
    }

    /// The names of a keyspace's topics.
    pub fn names(&self, keyspace: KeyspaceId, kind: TopicKind) -> impl Iterator<Item = &Bytes> {
        self.of_kind(keyspace, kind).map(|(topic, _)| &topic.name)
    }

    /// The subscribers of a channel, without those of patterns.
    fn subscribers(&self, keyspace: KeyspaceId, channel: &Bytes) -> Option<&Subscribers> {
        self.subscribers_of(&Topic { keyspace, kind: TopicKind::Channel, name: channel.clone() })
    }

    pub fn subscribers_of(&self, topic: &Topic) -> Option<&Subscribers> {
        self.entries.get(topic).map(|entry| &entry.subscribers)
    }

    /// The topics of a message: first `None` for its channel, then each matching pattern.
    pub fn matching(&self, keyspace: KeyspaceId, channel: &Bytes) -> impl Iterator<Item = Option<&Bytes>> {
        let of_patterns = self
            .of_kind(keyspace, TopicKind::Pattern)
            // As in Redis, no wildcard matches the channel with the empty name.
            .filter(|(topic, _)| !channel.is_empty() || topic.name.is_empty())
            .filter(|(_, entry)| entry.pattern.as_ref().is_some_and(|pattern| pattern.matches(channel)))
            .map(|(topic, _)| Some(&topic.name));
        self.subscribers(keyspace, channel).map(|_| None).into_iter().chain(of_patterns)
    }

    fn of_kind(&self, keyspace: KeyspaceId, kind: TopicKind) -> impl Iterator<Item = (&Topic, &Entry)> {
        self.entries
            .range(Topic { keyspace, kind, name: Bytes::new() }..)
            .take_while(move |(topic, _)| topic.keyspace == keyspace && topic.kind == kind)
    }
}
