//! Messages between two coordinators whose link is cut, which a third member relays.
//!
//! The relay keeps no state, and each reply returns through the relay of its request. Deliberately absent:
//! retries, and a second relay.

use crate::op_id::OpId;
use crate::pubsub::{Broadcast, ChannelMessage, Position};
use anser_model::NodeId;
use serde::{Deserialize, Serialize};

/// A message on its way to a relay, or from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Indirect {
    /// The member under whose name the content is delivered.
    pub origin: NodeId,
    /// The member that handles the content.
    pub destination: NodeId,
    /// The request's ID at its origin. The envelopes of a reply bear it, and so reach that coordinator.
    pub op: OpId,
    /// The request or reply.
    pub content: Content,
}

/// The content of an [`Indirect`] message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// Asks whether the destination is running. Reply: `ProbeAck`.
    Probe,
    /// The origin is running, and the relay reaches it.
    ProbeAck,
    /// Messages that the origin has published. Reply: `Received`.
    Broadcast(Broadcast),
    /// The origin needs no message before this position.
    Received(Position),
}

impl Indirect {
    /// Whether the content asks for a reply.
    pub fn is_request(&self) -> bool {
        match self.content {
            Content::Probe | Content::Broadcast(_) => true,
            Content::ProbeAck | Content::Received(_) => false,
        }
    }

    /// The approximate heap size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match &self.content {
            Content::Broadcast(batch) => batch.messages.iter().map(ChannelMessage::bytes).sum(),
            Content::Probe | Content::ProbeAck | Content::Received(_) => 0,
        }
    }
}
