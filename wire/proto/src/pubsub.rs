//! Pub/sub: a gateway publishes to its own coordinator, which broadcasts to those of all other members. Each
//! gateway collects the messages from its coordinator's inbox.
//!
//! Deliberately absent: subscriptions, which never leave their gateway, and storage.

use alloc::vec::Vec;
use anser_model::KeyspaceId;
use anser_model::ring::Record;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most members of a cluster with pub/sub, since each receives every message.
pub const MEMBERS_MAX: usize = 64;
/// The memory of a message, besides its channel and payload.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelMessage {
    /// The keyspace that the channel belongs to.
    pub keyspace: KeyspaceId,
    /// The channel's name.
    pub channel: Bytes,
    /// The content.
    pub payload: Bytes,
}

impl ChannelMessage {
    /// The size that counts towards the limits of queues and batches.
    pub fn bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES + self.channel.len() + self.payload.len()
    }
}

/// A place in a backlog or an inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The queue's random ID. Numbers of different incarnations are unrelated.
    pub incarnation: u64,
    /// The number of messages before this place.
    pub number: u64,
}

/// Consecutive messages of one node's backlog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broadcast {
    /// The position of the first message.
    pub first: Position,
    /// Whether the sender has dropped earlier messages that the receiver had not acknowledged.
    pub follows_gap: bool,
    /// Empty if the batch only reports a gap.
    pub messages: Vec<ChannelMessage>,
}

/// A request to a coordinator. Only `Broadcast` crosses the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChannelRequest {
    /// Messages that another member has published. Reply: `Received`.
    Broadcast(Broadcast),
    /// Messages of the node's own gateway. Reply: `Published`.
    Publish(Vec<ChannelMessage>),
    /// Removes the messages before a position from the inbox, and waits for further ones. Reply: `Collected`,
    /// or `Opened` unless the position belongs to the current inbox.
    Collect(Option<Position>),
}

/// The reply to a [`ChannelRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChannelReply {
    /// The receiver needs no message before this position.
    Received(Position),
    /// The messages are queued. Has the position after them in the node's own inbox, if that is open.
    Published(Option<Position>),
    /// A new inbox starts at this position. Existing subscribers may have missed messages.
    Opened(Position),
    /// The next messages of the inbox, if any arrived before the deadline.
    Collected {
        /// The position after them.
        next: Position,
        /// The messages, in the order of their arrival.
        messages: Vec<ChannelMessage>,
    },
}

impl ChannelRequest {
    /// The approximate heap size.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ChannelRequest::Broadcast(Broadcast { messages, .. }) | ChannelRequest::Publish(messages) => {
                messages.iter().map(ChannelMessage::bytes).sum()
            }
            ChannelRequest::Collect(_) => 0,
        }
    }
}

impl ChannelReply {
    /// The approximate heap size.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ChannelReply::Collected { messages, .. } => messages.iter().map(ChannelMessage::bytes).sum(),
            _ => 0,
        }
    }
}

/// The cluster exceeds [`MEMBERS_MAX`], and so has no pub/sub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("pub/sub is not supported with more than {MEMBERS_MAX} members; use a separate cluster for it")]
pub struct TooManyMembers;

/// Checks that a cluster with this ring record has pub/sub.
pub fn check_cluster(record: &Record) -> Result<(), TooManyMembers> {
    if record.roster.len() > MEMBERS_MAX {
        return Err(TooManyMembers);
    }
    Ok(())
}
