//! The events that are recorded, in order, for a scenario's trace.

use anser_machine::{DiskRequest, Fact, Feedback};
use anser_proto::Envelope;

/// An effect of an actor, or an input to it.
#[derive(Debug)]
pub(crate) enum TraceEvent {
    /// An actor sent a message.
    Sent { node: usize, envelope: Box<Envelope> },
    /// An actor submitted a disk request.
    DiskRequested { node: usize, actor: usize, request: DiskRequest },
    /// The disk completed a request.
    DiskCompleted { node: usize, actor: usize, feedback: Feedback },
    /// A fact was published to a node's actors.
    Published { node: usize, fact: Fact },
    /// A step of an actor panicked.
    Panicked { node: usize, actor: usize },
}
