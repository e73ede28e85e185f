//! The parsed requests of pub/sub, and the frames that subscribers receive.

use crate::frame::Frame;
use bytes::Bytes;

/// The arguments of `PUBLISH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The channel's name.
    pub channel: Bytes,
    /// The message.
    pub payload: Bytes,
}

impl Publication {
    /// The frame for a subscriber of the channel, or of a pattern that matches it.
    pub fn frame(&self, pattern: Option<&Bytes>) -> Frame {
        let mut items = match pattern {
            None => vec![Frame::bulk("message")],
            Some(pattern) => vec![Frame::bulk("pmessage"), Frame::Bulk(pattern.clone())],
        };
        items.extend([Frame::Bulk(self.channel.clone()), Frame::Bulk(self.payload.clone())]);
        Frame::Push(items)
    }
}

/// The meaning of a subscription's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// One channel.
    Channel,
    /// All channels that match a [`Pattern`](crate::Pattern).
    Pattern,
}

impl TopicKind {
    /// Confirms a subscription. The connection now has `count` of both kinds.
    pub fn subscribed(self, name: Bytes, count: usize) -> Frame {
        let command = if self == TopicKind::Channel { "subscribe" } else { "psubscribe" };
        Frame::Push(vec![Frame::bulk(command), Frame::Bulk(name), Frame::count(count)])
    }

    /// Confirms the end of a subscription, or that there was none to end.
    pub fn unsubscribed(self, name: Option<Bytes>, count: usize) -> Frame {
        let command = if self == TopicKind::Channel { "unsubscribe" } else { "punsubscribe" };
        Frame::Push(vec![Frame::bulk(command), name.map_or(Frame::Null, Frame::Bulk), Frame::count(count)])
    }
}

/// A request that changes a connection's subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubscriptionAction {
    /// `SUBSCRIBE` and `PSUBSCRIBE`.
    Add(TopicKind, Vec<Bytes>),
    /// `UNSUBSCRIBE` and `PUNSUBSCRIBE`. No names stand for all.
    Remove(TopicKind, Vec<Bytes>),
}

/// A subcommand of `PUBSUB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PubSubQuery {
    /// `CHANNELS`, with the text of a valid [`Pattern`](crate::Pattern).
    Channels(Option<Bytes>),
    /// `NUMSUB`.
    Subscribers(Vec<Bytes>),
    /// `NUMPAT`.
    Patterns,
}
