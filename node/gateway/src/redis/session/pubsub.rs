//! Pub/sub: collects the cluster's messages from the coordinator's inbox, and hands them to the subscribers.
//!
//! Invariant (I-86): all subscriptions belong to one inbox. When it is replaced, their connections close
//! before any further message is delivered. Deliberately absent: the broadcast, which the coordinator
//! performs.
//!
//! One task on the first thread delivers to the subscribers of all threads, so they all see the same order.

mod audience;
pub(crate) mod census;
pub(crate) mod commands;
mod publishing;

pub(crate) use audience::Audience;
pub(crate) use publishing::{HeldMessages, Outgoing, publish_pipelined};

use super::clients::ClientInfo;
use super::clients::broadcast::SharedMessage;
use super::events::{EVENTS, MASTER_DOWN, SWITCH_MASTER};
use super::topics::{SharedTopics, Topic};
use crate::metrics::CloseReason;
use crate::redis::session::RedisService;
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_proto::pubsub::{ChannelMessage, ChannelReply, ChannelRequest, Position};
use anser_resp::{Protocol, Publication, TopicKind};
use bytes::Bytes;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// Log filters name this target.
const LOG_TARGET: &str = "anser_gateway::session::pubsub";
/// The longest wait of a command for the inbox to open, or for the delivery of its own messages.
const INBOX_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause after a failed request for messages.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// The state of pub/sub that all connections share.
#[derive(Default)]
pub(crate) struct PubSub {
    pub(crate) topics: SharedTopics,
    /// The position up to which the inbox is delivered; `None` while there is no inbox.
    delivered: watch::Sender<Option<Position>>,
    /// Notified by subscriptions. Until the first, the coordinator keeps no messages for this gateway.
    demand: Notify,
}

impl PubSub {
    /// Whether a client of this gateway waits for Sentinel to announce the loss of a master.
    pub(crate) fn awaits_switches(&self) -> bool {
        [SWITCH_MASTER, MASTER_DOWN]
            .into_iter()
            .any(|event| self.topics.read().matching(EVENTS, &Bytes::from(event)).next().is_some())
    }

    /// Sends an event to those clients.
    pub(crate) fn announce(&self, event: &'static str, payload: String, service: &RedisService) {
        let publication = Publication { channel: event.into(), payload: payload.into() };
        let audience = Audience::within(service, EVENTS);
        for topic in audience.matching(&publication.channel) {
            self.deliver_to(&audience, &topic, &publication, service);
        }
    }

    /// Ends all subscriptions of a client, without confirmations. The queued messages remain.
    pub(crate) fn unsubscribe_all(&self, client: &ClientInfo) {
        let topics = client.subscriber().take_topics();
        for topic in topics {
            self.topics.write().remove(client.id, &topic);
        }
    }

    /// Waits until every message that is published from now on will reach this gateway.
    async fn open_inbox(&self) -> Result<(), StoreError> {
        self.demand.notify_one();
        match timeout(INBOX_WAIT_MAX, self.delivered.subscribe().wait_for(Option::is_some)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(StoreError::NotReady),
        }
    }

    /// Waits until the local subscribers have the messages before `end`.
    async fn await_delivery(&self, end: Position) {
        let is_done = |at: &Option<Position>| {
            at.is_none_or(|at| at.incarnation != end.incarnation || at.number >= end.number)
        };
        // The messages are published in any case.
        let _ = timeout(INBOX_WAIT_MAX, self.delivered.subscribe().wait_for(is_done)).await;
    }

    /// Each matching pattern needs its own copy of a message. Between two copies, subscribers can
    /// write theirs, and evicted ones to close.
    async fn deliver(&self, message: ChannelMessage, service: &RedisService, slice: &mut TimeSlice) {
        let ChannelMessage { keyspace, channel, payload } = message;
        let publication = Publication { channel, payload };
        for topic in Audience::new(service, keyspace).matching(&publication.channel) {
            // The grants may have changed since the previous copy.
            self.deliver_to(&Audience::new(service, keyspace), &topic, &publication, service);
            slice.yield_if_spent().await;
        }
    }

    /// Queues a message for the current subscribers of one topic.
    fn deliver_to(
        &self,
        audience: &Audience,
        topic: &Topic,
        publication: &Publication,
        service: &RedisService,
    ) {
        let clients = &service.clients;
        let frame = publication.frame((topic.kind == TopicKind::Pattern).then_some(&topic.name));
        let mut resp2 = None;
        let mut resp3 = None;
        for client in audience.subscribers(topic) {
            // Its subscriptions and its protocol change only under this lock.
            let mut subscriber = client.subscriber();
            if !subscriber.has(topic) {
                continue;
            }
            let protocol = client.protocol();
            let encoded = if protocol == Protocol::Resp2 { &mut resp2 } else { &mut resp3 };
            let message = encoded
                .get_or_insert_with(|| SharedMessage::new(&frame, protocol, clients.broadcast_bytes()));
            clients.queue_message(&client, &mut subscriber, message);
            drop(subscriber);
            client.wake();
        }
    }
}

/// Ends all waits for delivery when it is dropped. The first thread may stop while others still publish.
struct DeliveryGuard<'a>(&'a PubSub);

impl Drop for DeliveryGuard<'_> {
    fn drop(&mut self) {
        self.0.delivered.send_replace(None);
    }
}

/// Delivers messages from the first subscription until the gateway stops. Runs on the first thread.
pub(crate) async fn collect(service: Rc<RedisService>) {
    let RedisService { store, clients, pubsub, .. } = &*service;
    let _guard = DeliveryGuard(pubsub);
    pubsub.demand.notified().await;
    while !clients.is_stopping() {
        let from = *pubsub.delivered.borrow();
        match store.call_channels(ChannelRequest::Collect(from)).await {
            Ok(ChannelReply::Collected { next, messages }) => {
                let mut slice = TimeSlice::start();
                for message in messages {
                    pubsub.deliver(message, &service, &mut slice).await;
                    slice.yield_if_spent().await;
                }
                pubsub.delivered.send_replace(Some(next));
            }
            Ok(ChannelReply::Opened(first)) => replace_inbox(&service, Some(first)),
            Err(StoreError::NotReady) => {
                replace_inbox(&service, None);
                sleep(FAILURE_PAUSE).await;
            }
            // The inbox keeps its messages, or else the next reply says so.
            _ => sleep(FAILURE_PAUSE).await,
        }
    }
}

fn replace_inbox(service: &RedisService, first: Option<Position>) {
    let mut subscribers = service.clients.list();
    subscribers.retain(|client| !client.subscriber().is_empty());
    for client in &subscribers {
        client.subscriber().end(CloseReason::Gap);
        client.wake();
    }
    service.pubsub.delivered.send_replace(first);
    if !subscribers.is_empty()
        && let Some(suppressed) = service.warnings.admit("gap")
    {
        tracing::warn!(
            target: LOG_TARGET,
            connections = subscribers.len(),
            suppressed,
            "disconnected the Redis subscribers, because they may have missed messages; check the network \
             between the members"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ChannelScope, Config};
    use crate::redis::session::Session;
    use crate::store::fake;
    use anser_model::ring::{
        AccessAction, AccessChange, CertificateName, Change, ChangeId, Permission, Properties, Record,
    };
    use anser_model::{KeyspaceId, KeyspaceName};
    use anser_proto::gateway::GatewayReply;
    use anser_resp::{Frame, SubscriptionAction};
    use futures_util::FutureExt;
    use std::collections::BTreeSet;

    /// A record with a second keyspace, to which a permission restricts the name `default`.
    fn record_with_grant(permission: Option<Permission>) -> Record {
        let keyspace = KeyspaceName::new("db2").unwrap();
        let create = Change::CreateKeyspace { name: keyspace.clone(), properties: Properties::default() };
        let record = fake::record().next(ChangeId(1), &create).unwrap().unwrap();
        let Some(permission) = permission else { return record };
        let [operator, name] = ["admin", "default"].map(|name| CertificateName::new(name).unwrap());
        let action = AccessAction::Grant(keyspace, permission);
        let grant = Change::Access(Box::new(AccessChange { operator, name, action }));
        record.next(ChangeId(2), &grant).unwrap().unwrap()
    }

    /// Asserts how often the session gets a message of a keyspace, and that all counts agree.
    async fn assert_reach(session: &Session, keyspace: KeyspaceId, expected: usize) {
        let service = &session.service;
        let channel = Bytes::from("news");
        let message = ChannelMessage { keyspace, channel: channel.clone(), payload: Bytes::new() };
        service.pubsub.deliver(message, service, &mut TimeSlice::start()).await;
        assert_eq!(commands::take_messages(session).unwrap().len(), expected, "{keyspace:?}");
        let audience = Audience::new(service, keyspace);
        assert_eq!(audience.receivers(&channel), Frame::count(expected));
        assert_eq!(census::count_locally(&audience, std::slice::from_ref(&channel)).await, [expected as u64]);
        assert_eq!(
            census::list_locally(&audience, None).await,
            GatewayReply::Channels(vec![channel; expected])
        );
    }

    /// I-275: a shared subscription gets a keyspace's message, and counts for that keyspace, only if its
    /// client may read it.
    #[test]
    fn shared_subscriber_gets_only_the_keyspaces_that_it_may_read() {
        let config = Config { channels: ChannelScope::Shared, ..fake::config() };
        fake::run_with(
            config,
            |_| None,
            async |store, caller, fake| {
                // The subscriber stays in database 0, for which it has no grant.
                fake.join(record_with_grant(Some(Permission::Read)));
                let service = Rc::new(RedisService::new(store.clone()));
                replace_inbox(&service, Some(Position { incarnation: 1, number: 0 }));
                let client = service.clients.add(store.config().reported_address());
                let session = Session::new(service, client, Some(caller.clone()));
                let subscribe = || SubscriptionAction::Add(TopicKind::Channel, vec!["news".into()]);
                commands::change(&session, subscribe()).await.unwrap();
                assert!(commands::take_messages(&session).unwrap().is_empty());
                // The third keyspace is not known here yet.
                for (permission, counts) in [(None, [1, 1, 1]), (Some(Permission::Read), [0, 1, 0])] {
                    fake.join(record_with_grant(permission));
                    for (id, expected) in (1..).zip(counts) {
                        assert_reach(&session, KeyspaceId(id), expected).await;
                    }
                }
                fake.join(record_with_grant(Some(Permission::None)));
                assert_eq!(commands::take_messages(&session).err(), Some(CloseReason::Access));
                let unsubscribe = SubscriptionAction::Remove(TopicKind::Channel, vec!["news".into()]);
                commands::change(&session, unsubscribe).await.unwrap();
                assert!(!session.client.is_subscribed());
                assert!(commands::change(&session, subscribe()).await.is_err());
            },
        );
    }

    #[test]
    fn publisher_stops_waiting_when_the_first_thread_stops() {
        fake::run(
            |_| None,
            async |store, _, _| {
                let service = Rc::new(RedisService::new(store.clone()));
                let mut collector = Box::pin(collect(service.clone()));
                assert!(collector.as_mut().now_or_never().is_none());
                let position = |number| Position { incarnation: 1, number };
                replace_inbox(&service, Some(position(0)));
                let mut delivery = Box::pin(service.pubsub.await_delivery(position(1)));
                assert!(delivery.as_mut().now_or_never().is_none());
                drop(collector);
                assert!(delivery.now_or_never().is_some());
            },
        );
    }

    #[test]
    fn subscriber_takes_the_copies_for_its_patterns_while_they_are_made() {
        const PATTERNS: usize = 60;
        fake::run(
            |_| None,
            async |store, _, _| {
                let service = RedisService::new(store.clone());
                let client = service.clients.add(store.config().reported_address());
                let keyspace = KeyspaceId(1);
                let pattern =
                    |stars| Topic { keyspace, kind: TopicKind::Pattern, name: "*".repeat(stars).into() };
                let topics: Vec<Topic> = (1..=PATTERNS).map(pattern).collect();
                service.pubsub.topics.write().add(client.id, &BTreeSet::from_iter(&topics)).unwrap();
                topics.iter().for_each(|topic| client.subscriber().add(topic));
                let message =
                    ChannelMessage { keyspace, channel: "news".into(), payload: vec![0; 1 << 20].into() };
                let mut slice = TimeSlice::start();
                let take = async {
                    let mut counts: Vec<usize> = Vec::new();
                    for _ in 0..=PATTERNS {
                        counts.push(client.subscriber().take_messages().unwrap().len());
                        tokio::task::yield_now().await;
                    }
                    counts
                };
                let ((), counts) =
                    tokio::join!(biased; service.pubsub.deliver(message, &service, &mut slice), take);
                assert_eq!(counts.iter().sum::<usize>(), PATTERNS);
                assert!(counts[0] < PATTERNS);
            },
        );
    }
}
