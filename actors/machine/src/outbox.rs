//! The outputs of a machine: effects, collected during a step and executed by the host afterwards.

use crate::count::Count;
use crate::disk::DiskRequest;
use crate::event::Fact;
use alloc::vec::Vec;
use anser_proto::Envelope;

/// An action for the host to execute.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly all are envelopes, and boxing each would cost more than it saves"
)]
#[derive(Clone, Debug)]
pub enum Effect {
    /// Send a message to a local actor, a peer or a client session.
    Send(Envelope),
    /// Submit a disk request.
    Disk(DiskRequest),
    /// Broadcast a fact to all actors of this node.
    Publish(Fact),
    /// Record a measurement.
    Count(Count),
}

/// The effects of one step, in order.
#[derive(Debug, Default)]
pub struct Outbox {
    effects: Vec<Effect>,
}

impl Outbox {
    /// Creates an empty outbox.
    pub fn new() -> Outbox {
        Outbox::default()
    }

    /// Sends a message.
    pub fn send(&mut self, envelope: Envelope) {
        self.effects.push(Effect::Send(envelope));
    }

    /// Submits a disk request.
    pub fn disk(&mut self, request: DiskRequest) {
        self.effects.push(Effect::Disk(request));
    }

    /// Broadcasts a fact to all actors of this node.
    pub fn publish(&mut self, fact: Fact) {
        self.effects.push(Effect::Publish(fact));
    }

    /// Records a measurement.
    pub fn count(&mut self, count: Count) {
        self.effects.push(Effect::Count(count));
    }

    /// The number of pending effects.
    pub fn len(&self) -> usize {
        self.effects.len()
    }

    /// Whether no effects are pending.
    pub fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }

    /// The first disk request at or after position `from`, with its position.
    pub fn disk_request_from(&self, from: usize) -> Option<(usize, &DiskRequest)> {
        self.effects.iter().enumerate().skip(from).find_map(|(position, effect)| match effect {
            Effect::Disk(request) => Some((position, request)),
            _ => None,
        })
    }

    /// Removes an effect that the host has carried out ahead of the others.
    pub fn remove(&mut self, position: usize) {
        self.effects.remove(position);
    }

    /// Discards all but the first `len` effects, to roll back a step that panicked.
    pub fn truncate(&mut self, len: usize) {
        self.effects.truncate(len);
    }

    /// Removes and yields the effects in order, keeping the allocation.
    pub fn drain(&mut self) -> impl Iterator<Item = Effect> + '_ {
        self.effects.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::DiskSpace;

    #[test]
    fn truncate_discards_only_the_effects_of_the_last_step() {
        let mut out = Outbox::new();
        assert!(out.is_empty());
        out.count(Count::ReadRepair);
        out.publish(Fact::DiskSpaceChanged(DiskSpace::default()));
        let before = out.len();
        out.publish(Fact::DiskSpaceChanged(DiskSpace::default()));
        out.truncate(before);
        assert!(!out.is_empty());
        let effects: Vec<Effect> = out.drain().collect();
        assert!(
            matches!(
                effects[..],
                [Effect::Count(Count::ReadRepair), Effect::Publish(Fact::DiskSpaceChanged(_))]
            ),
            "{effects:?}"
        );
        assert!(out.is_empty());
    }
}
