//! The commands of pub/sub.

use super::{Parsed, Request};
use crate::action::{Action, ConnectionAction};
use crate::errors::{self, error, excerpt};
use crate::frame::Frame;
use crate::pattern::Pattern;
use crate::pubsub::{PubSubQuery, Publication, SubscriptionAction, TopicKind};
use bytes::Bytes;

/// The longest channel or pattern. It bounds the time for matching one message against all patterns.
const NAME_BYTES_MAX: usize = 4 << 10;
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// Returns a copy, since an argument may keep the whole input buffer of its connection allocated.
fn within(limit: usize, subject: &str, bytes: &[u8]) -> Result<Bytes, Frame> {
    if bytes.len() > limit {
        return Err(errors::limit(format_args!("{subject} exceeds the limit of {limit} bytes; shorten it")));
    }
    Ok(Bytes::copy_from_slice(bytes))
}

fn name(text: &Bytes) -> Result<Bytes, Frame> {
    within(NAME_BYTES_MAX, "the channel's name", text)
}

pub(crate) fn publish(request: &Request) -> Parsed {
    let channel = name(request.at(1)?)?;
    let payload = within(PAYLOAD_BYTES_MAX, "the message", request.at(2)?)?;
    Ok(Action::Publish(Publication { channel, payload }))
}

pub(crate) fn subscribe(request: &Request, kind: TopicKind) -> Parsed {
    let names = request.rest(1).iter().map(name).collect::<Result<_, _>>()?;
    Ok(Action::Connection(ConnectionAction::Subscription(SubscriptionAction::Add(kind, names))))
}

pub(crate) fn unsubscribe(request: &Request, kind: TopicKind) -> Parsed {
    let names = request.rest(1).to_vec();
    Ok(Action::Connection(ConnectionAction::Subscription(SubscriptionAction::Remove(kind, names))))
}

pub(crate) fn query(query: PubSubQuery) -> Parsed {
    Ok(Action::Connection(ConnectionAction::PubSub(query)))
}

pub(crate) fn channels(request: &Request) -> Parsed {
    match request.rest(2) {
        [] => query(PubSubQuery::Channels(None)),
        [pattern] => Pattern::new(pattern).and_then(|_| query(PubSubQuery::Channels(Some(pattern.clone())))),
        _ => Err(error(format_args!(
            "unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
            excerpt(request.at(1)?)
        ))),
    }
}
