//! The events that a world records, in order, for a scenario's trace.

use crate::world::World;
use anser_machine::{DiskRequest, Fact, Feedback};
use anser_proto::Envelope;

/// An effect of an actor, or an input to it.
#[derive(Debug)]
pub(crate) enum Seen {
    /// An actor sent a message.
    Said { node: usize, envelope: Box<Envelope> },
    /// An actor submitted a disk request.
    Asked { node: usize, actor: usize, request: DiskRequest },
    /// The disk completed a request.
    Answered { node: usize, actor: usize, feedback: Feedback },
    /// A fact was published to a node's actors.
    Learnt { node: usize, fact: Fact },
    /// A step of an actor panicked.
    Panicked { node: usize, actor: usize },
}

impl World {
    /// Records an event if a scenario is tracing.
    pub(crate) fn tell(&mut self, seen: impl FnOnce() -> Seen) {
        if let Some(told) = &mut self.seen {
            told.push(seen());
        }
    }
}
