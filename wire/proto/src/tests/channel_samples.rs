//! Samples of the messages of pub/sub.

use crate::Body;
use crate::pubsub::{Broadcast, ChannelMessage, ChannelReply, ChannelRequest, Position};
use anser_model::KeyspaceId;

pub(super) fn samples() -> Vec<Body> {
    let first = Position { incarnation: 0x0123_4567_89ab_cdef, number: 300 };
    let messages =
        || vec![ChannelMessage { keyspace: KeyspaceId(2), channel: "news".into(), payload: "hello".into() }];
    vec![
        Body::Channel(ChannelRequest::Broadcast(Broadcast {
            first,
            follows_gap: true,
            messages: messages(),
        })),
        Body::Channel(ChannelRequest::Publish(messages())),
        Body::Channel(ChannelRequest::Collect(Some(first))),
        Body::ChannelReply(ChannelReply::Received(first)),
        Body::ChannelReply(ChannelReply::Published(Some(first))),
        Body::ChannelReply(ChannelReply::Opened(first)),
        Body::ChannelReply(ChannelReply::Collected { next: first, messages: messages() }),
    ]
}
