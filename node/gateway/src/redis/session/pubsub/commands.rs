//! The commands that change and describe subscriptions.
//!
//! Invariant: a subscription is in effect before its confirmation, and its connection gets messages only
//! while it has a read grant.

use super::audience::{Audience, SHARED};
use super::census;
use crate::cause::Cause;
use crate::config::ChannelScope;
use crate::metrics::CloseReason;
use crate::redis::session::clients::broadcast::SharedMessage;
use crate::redis::session::events::{EVENTS, are_events, is_event, may_be_event};
use crate::redis::session::topics::Topic;
use crate::redis::session::{PortKind, Session};
use crate::store::StoreError;
use anser_model::KeyspaceId;
use anser_model::ring::Permission;
use anser_resp::{Action, Frame, PubSubQuery, Spec, SubscriptionAction, TopicKind};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most subscriptions of one connection.
const SUBSCRIPTIONS_MAX: usize = 65_536;

/// Adds or removes subscriptions. Returns a confirmation for each.
pub(crate) async fn change(session: &Session, action: SubscriptionAction) -> Result<Frame, Frame> {
    let port = session.port;
    let confirmations = match action {
        SubscriptionAction::Add(kind, names) if wants_events(session, kind, &names) => {
            subscribe(session, named(port, EVENTS, kind, names))?
        }
        SubscriptionAction::Add(kind, names) => {
            let keyspace = subscription_keyspace(session).map_err(|error| error.frame())?;
            session.service.pubsub.open_inbox().await.map_err(|error| error.frame())?;
            subscribe(session, named(port, keyspace, kind, names))?
        }
        SubscriptionAction::Remove(kind, names) if names.is_empty() => {
            let topics: Vec<Topic> =
                session.client.subscriber().topics().filter(|topic| topic.kind == kind).cloned().collect();
            if topics.is_empty() {
                return Ok(kind.unsubscribed(None, session.client.subscriber().count()));
            }
            unsubscribe(session, topics)
        }
        SubscriptionAction::Remove(kind, names) => {
            let topics: Result<Vec<Topic>, StoreError> =
                names.into_iter().map(|name| topic_to_remove(session, kind, name)).collect();
            unsubscribe(session, topics.map_err(|error| error.frame())?)
        }
    };
    Ok(Frame::Several(confirmations))
}

/// Names that are not reserved belong to the selected keyspace, unless the client may not read it.
pub(crate) fn wants_events(session: &Session, kind: TopicKind, names: &[Bytes]) -> bool {
    are_events(session.port, kind, names)
        || (names.iter().all(|name| may_be_event(name)) && lacks_grant(session))
}

/// False while the grants are unknown. Reports no denial.
fn lacks_grant(session: &Session) -> bool {
    let Ok(caller) = session.caller() else { return false };
    let Ok(keyspace) = session.keyspace() else { return false };
    session.store().permission(&caller, &keyspace.name).is_ok_and(|granted| granted < Permission::Read)
}

fn topic_to_remove(session: &Session, kind: TopicKind, name: Bytes) -> Result<Topic, StoreError> {
    let event = Topic { keyspace: EVENTS, kind, name };
    if is_event(session.port, kind, &event.name) || session.client.subscriber().has(&event) {
        return Ok(event);
    }
    let keyspace = match session.store().config().channels {
        ChannelScope::Keyspace => session.keyspace()?.id,
        ChannelScope::Shared => SHARED,
    };
    Ok(Topic { keyspace, ..event })
}

fn named(port: PortKind, keyspace: KeyspaceId, kind: TopicKind, names: Vec<Bytes>) -> Vec<Topic> {
    let topic = |name: Bytes| {
        let keyspace = if is_event(port, kind, &name) { EVENTS } else { keyspace };
        Topic { keyspace, kind, name }
    };
    names.into_iter().map(topic).collect()
}

fn readable_keyspace(session: &Session) -> Result<KeyspaceId, StoreError> {
    let keyspace = session.keyspace()?;
    session.store().check_channels(&session.caller()?, &keyspace, Permission::Read)?;
    Ok(keyspace.id)
}

/// Checks that the client may subscribe, and returns the keyspace of its topics. For a shared subscription
/// any read grant suffices, since some libraries select no database for it.
fn subscription_keyspace(session: &Session) -> Result<KeyspaceId, StoreError> {
    let store = session.store();
    if store.config().channels == ChannelScope::Keyspace {
        return readable_keyspace(session);
    }
    let caller = session.caller()?;
    // Without any grant, the denial names the selected keyspace.
    let keyspace = store.any_readable_keyspace(&caller).map_or_else(|| session.keyspace(), Ok)?;
    store.check_channels(&caller, &keyspace, Permission::Read)?;
    Ok(SHARED)
}

fn subscribe(session: &Session, topics: Vec<Topic>) -> Result<Vec<Frame>, Frame> {
    session.client.note_subscription();
    let mut subscriber = session.client.subscriber();
    let added: BTreeSet<&Topic> = topics.iter().filter(|topic| !subscriber.has(topic)).collect();
    if subscriber.count() + added.len() > SUBSCRIPTIONS_MAX {
        return Err(Cause::Limit.frame(format!(
            "a connection has at most {SUBSCRIPTIONS_MAX} subscriptions; use a pattern, or another connection"
        )));
    }
    session.service.pubsub.topics.write().add(session.client.id, &added)?;
    subscriber.hold_later_messages();
    let confirm = |topic: Topic| {
        subscriber.add(&topic);
        topic.kind.subscribed(topic.name, subscriber.count())
    };
    Ok(topics.into_iter().map(confirm).collect())
}

fn unsubscribe(session: &Session, topics: Vec<Topic>) -> Vec<Frame> {
    let mut subscriber = session.client.subscriber();
    let mut shared = session.service.pubsub.topics.write();
    let confirm = |topic: Topic| {
        shared.remove(session.client.id, &topic);
        subscriber.remove(&topic);
        topic.kind.unsubscribed(Some(topic.name), subscriber.count())
    };
    topics.into_iter().map(confirm).collect()
}

/// Removes a connection's queued messages, unless it must close.
pub(crate) fn take_messages(session: &Session) -> Result<Vec<Arc<SharedMessage>>, CloseReason> {
    let mut subscriber = session.client.subscriber();
    if subscriber.is_empty() {
        // These arrived just before its last subscription ended.
        return subscriber.take_messages();
    }
    let caller = session.caller().map_err(|_| CloseReason::Access)?;
    let store = session.store();
    let is_allowed = |keyspace: KeyspaceId| match keyspace {
        EVENTS => true,
        // The grant for each message was checked when it was queued.
        SHARED => store.check_caller(&caller).is_ok() && store.any_readable_keyspace(&caller).is_some(),
        keyspace => store.may_read(&caller, keyspace),
    };
    if !subscriber.keyspaces().all(is_allowed) {
        return Err(CloseReason::Access);
    }
    subscriber.take_messages()
}

/// `PUBSUB`, for the selected keyspace. Only `NUMPAT` is limited to this node.
pub(crate) async fn describe(session: &Session, query: PubSubQuery) -> Result<Frame, StoreError> {
    let audience = Audience::new(&session.service, readable_keyspace(session)?);
    Ok(match query {
        PubSubQuery::Patterns => {
            Frame::count(census::local_names(&audience, TopicKind::Pattern, None).await.len())
        }
        PubSubQuery::Subscribers(channels) => census::count(session.store(), &audience, channels).await,
        PubSubQuery::Channels(pattern) => census::list(session.store(), &audience, pattern).await,
    })
}

/// Restricts a subscriber that speaks RESP2, in which most replies could be mistaken for messages.
pub(crate) fn restrict(spec: &Spec, action: Action) -> Action {
    let pong = |text| Action::Reply(Frame::Array(vec![Frame::bulk("pong"), Frame::Bulk(text)]));
    match action {
        _ if !spec.is_allowed_while_subscribed() => Action::Reply(Frame::error(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
             in this context",
            spec.name()
        ))),
        Action::Reply(Frame::Simple(_)) => pong(Bytes::new()),
        Action::Reply(Frame::Bulk(text)) => pong(text),
        action => action,
    }
}
