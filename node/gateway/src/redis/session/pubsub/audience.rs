//! The subscribers of this gateway that the messages of one keyspace reach.
//!
//! Invariant (I-275): a shared subscription gets a message, and is counted or listed, only if its client may
//! read the keyspace.
//!
//! Every member receives every message with its keyspace. Sharing is therefore a decision of the subscriber's
//! node alone, and needs nothing from the other members, whatever their settings and releases.

use crate::config::ChannelScope;
use crate::redis::session::clients::{ClientInfo, Clients};
use crate::redis::session::topics::{SharedTopics, Topic};
use crate::redis::session::{RedisService, Session};
use crate::store::StoreError;
use anser_model::KeyspaceId;
use anser_model::ring::{Permission, Record};
use anser_resp::{Frame, TopicKind};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;

/// Stands for the keyspace of shared subscriptions. No real keyspace has this ID.
pub(super) const SHARED: KeyspaceId = KeyspaceId(u32::MAX - 1);

/// The local subscribers of a keyspace's messages, under the grants of one moment.
pub(crate) struct Audience {
    topics: SharedTopics,
    clients: Arc<Clients>,
    /// The publisher's keyspace.
    pub(super) keyspace: KeyspaceId,
    /// Has the grants. `None` unless channels are shared.
    record: Option<Arc<Record>>,
}

impl Audience {
    /// The subscribers that have subscribed in this very keyspace.
    pub(super) fn within(service: &RedisService, keyspace: KeyspaceId) -> Audience {
        let topics = service.pubsub.topics.clone();
        Audience { topics, clients: Arc::clone(&service.clients), keyspace, record: None }
    }

    /// The subscribers according to `[redis] channels`.
    pub fn new(service: &RedisService, keyspace: KeyspaceId) -> Audience {
        let record = match service.store.config().channels {
            ChannelScope::Keyspace => None,
            ChannelScope::Shared => service.store.shared_record(),
        };
        Audience { record, ..Audience::within(service, keyspace) }
    }

    /// The audience of a connection, if it may publish.
    pub fn of(session: &Session) -> Result<Audience, StoreError> {
        let keyspace = session.keyspace()?;
        session.store().check_channels(&session.caller()?, &keyspace, Permission::Write)?;
        Ok(Audience::new(&session.service, keyspace.id))
    }

    /// The reply of `PUBLISH`.
    pub fn receivers(&self, channel: &Bytes) -> Frame {
        Frame::count(self.matching(channel).iter().map(|topic| self.count(topic)).sum::<usize>())
    }

    /// The keyspace under which the subscriptions are filed.
    fn topic_keyspace(&self) -> KeyspaceId {
        if self.record.is_some() { SHARED } else { self.keyspace }
    }

    pub(super) fn topic(&self, kind: TopicKind, name: &Bytes) -> Topic {
        Topic { keyspace: self.topic_keyspace(), kind, name: name.clone() }
    }

    /// The topics of one kind. Some may have no subscriber in this audience.
    pub(super) fn topics(&self, kind: TopicKind) -> Vec<Topic> {
        self.topics.read().names(self.topic_keyspace(), kind).map(|name| self.topic(kind, name)).collect()
    }

    /// Like [`Audience::topics`], for those that match a message.
    pub(super) fn matching(&self, channel: &Bytes) -> Vec<Topic> {
        let topic = |pattern: Option<&Bytes>| match pattern {
            Some(pattern) => self.topic(TopicKind::Pattern, pattern),
            None => self.topic(TopicKind::Channel, channel),
        };
        self.topics.read().matching(self.topic_keyspace(), channel).map(topic).collect()
    }

    /// The subscribers of a topic. The topics are unlocked again before any client is locked.
    pub(super) fn subscribers(&self, topic: &Topic) -> Vec<Arc<ClientInfo>> {
        let found = self.topics.read().subscribers_of(topic).map(|ids| self.clients.find(ids));
        let mut clients = found.unwrap_or_default();
        if let Some(record) = &self.record {
            let keyspace = record.keyspace_by_id(self.keyspace);
            let may_read = |user: &str| match keyspace {
                Some(keyspace) => record.access.permission(user, &keyspace.name) >= Permission::Read,
                // A message can overtake the news of its keyspace. A name without grants may read any.
                None => record.access.rights(user).is_none(),
            };
            clients.retain(|client| may_read(&client.details().user));
        }
        clients
    }

    /// The number of a topic's subscribers.
    pub(super) fn count(&self, topic: &Topic) -> usize {
        if self.record.is_some() {
            return self.subscribers(topic).len();
        }
        self.topics.read().subscribers_of(topic).map_or(0, |ids| ids.len())
    }
}

impl fmt::Debug for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audience").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}
