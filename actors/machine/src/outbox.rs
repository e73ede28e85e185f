//! The outputs of a machine: effects, collected during a step and executed by the host afterwards.
//!
//! Envelopes are large, so each is written straight into the batch in which it will be routed and delivered.

use crate::count::Count;
use crate::disk::DiskRequest;
use crate::event::Fact;
use alloc::vec::{Drain, Vec};
use anser_model::NodeId;
use anser_proto::{Envelope, Role};

/// Further batches start small. Their steps address many nodes, and so have few messages for each.
const SIZED_BATCHES_MAX: usize = 4;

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

/// The effects of one or more steps, in order.
#[derive(Debug, Default)]
pub struct Outbox {
    /// The place of each effect.
    order: Vec<EffectPlace>,
    /// The messages for each node and role, in the order of their first messages. None is empty.
    batches: Vec<Vec<Envelope>>,
    disk_requests: Vec<DiskRequest>,
    facts: Vec<Fact>,
    counts: Vec<Count>,
    /// The capacity of a new batch.
    expected: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EffectPlace {
    Send { batch: usize, position: usize },
    Disk,
    Publish,
    Count,
}

/// The effects of an outbox, each kind in its own order.
#[derive(Debug)]
pub struct EffectsByKind<'a> {
    /// The facts to broadcast.
    pub facts: Drain<'a, Fact>,
    /// The measurements to record.
    pub counts: Drain<'a, Count>,
    /// The disk requests to submit.
    pub disk_requests: Vec<DiskRequest>,
    /// The messages for each node and role.
    pub batches: Vec<Vec<Envelope>>,
}

impl Outbox {
    /// Creates an empty outbox.
    pub fn new() -> Outbox {
        Outbox::default()
    }

    /// Sizes the next batches for this many steps.
    pub fn expect_steps(&mut self, steps: usize) {
        self.expected = steps;
    }

    /// Sends a message.
    #[inline]
    pub fn send(&mut self, envelope: Envelope) {
        self.batch_for(envelope.to.node, envelope.to.role).push(envelope);
    }

    /// Records the place of the next message, and returns the batch to which the caller must add it.
    #[expect(clippy::indexing_slicing, reason = "the batch was just found or added")]
    fn batch_for(&mut self, node: NodeId, role: Role) -> &mut Vec<Envelope> {
        let is_wanted = |first: &Envelope| first.to.role == role && first.to.node == node;
        let found = self.batches.iter().rposition(|batch| batch.first().is_some_and(is_wanted));
        let batch = found.unwrap_or_else(|| {
            let capacity = if self.batches.len() < SIZED_BATCHES_MAX { self.expected } else { 1 };
            self.batches.push(Vec::with_capacity(capacity));
            self.batches.len() - 1
        });
        let messages = &mut self.batches[batch];
        self.order.push(EffectPlace::Send { batch, position: messages.len() });
        messages
    }

    /// Submits a disk request.
    #[inline]
    pub fn disk(&mut self, request: DiskRequest) {
        if self.disk_requests.is_empty() {
            self.disk_requests.reserve(self.expected);
        }
        self.order.push(EffectPlace::Disk);
        self.disk_requests.push(request);
    }

    /// Broadcasts a fact to all actors of this node.
    pub fn publish(&mut self, fact: Fact) {
        self.order.push(EffectPlace::Publish);
        self.facts.push(fact);
    }

    /// Records a measurement.
    #[inline]
    pub fn count(&mut self, count: Count) {
        self.order.push(EffectPlace::Count);
        self.counts.push(count);
    }

    /// The number of pending effects.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether no effects are pending.
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// The pending messages, in order.
    pub fn messages(&self) -> impl Iterator<Item = &Envelope> {
        self.order.iter().filter_map(|place| match *place {
            EffectPlace::Send { batch, position } => self.batches.get(batch)?.get(position),
            EffectPlace::Disk | EffectPlace::Publish | EffectPlace::Count => None,
        })
    }

    /// The pending disk requests, in order.
    pub fn disk_requests(&self) -> &[DiskRequest] {
        &self.disk_requests
    }

    /// Removes one of the [disk requests](Outbox::disk_requests), which the host has carried out early.
    pub fn remove_disk_request(&mut self, index: usize) {
        self.disk_requests.remove(index);
        let later_requests = self.disk_requests.len() - index;
        let places = self.order.iter().enumerate().rev();
        let mut places = places.filter(|(_, place)| **place == EffectPlace::Disk);
        if let Some((position, _)) = places.nth(later_requests) {
            self.order.remove(position);
        }
    }

    /// Discards all but the first `len` effects, to roll back a step that panicked.
    pub fn truncate(&mut self, len: usize) {
        while self.len() > len {
            self.pop();
        }
    }

    fn pop(&mut self) -> Option<Effect> {
        match self.order.pop()? {
            EffectPlace::Send { batch, .. } => {
                let envelope = self.batches.get_mut(batch)?.pop();
                // A batch loses its first message only after all later batches have.
                self.batches.pop_if(|last| last.is_empty());
                envelope.map(Effect::Send)
            }
            EffectPlace::Disk => self.disk_requests.pop().map(Effect::Disk),
            EffectPlace::Publish => self.facts.pop().map(Effect::Publish),
            EffectPlace::Count => self.counts.pop().map(Effect::Count),
        }
    }

    /// Removes and yields the effects in order.
    pub fn drain(&mut self) -> impl Iterator<Item = Effect> + '_ {
        let mut reversed = Vec::with_capacity(self.len());
        reversed.extend(core::iter::from_fn(|| self.pop()));
        reversed.into_iter().rev()
    }

    /// Removes the effects without moving a message.
    pub fn take_by_kind(&mut self) -> EffectsByKind<'_> {
        self.order.clear();
        EffectsByKind {
            facts: self.facts.drain(..),
            counts: self.counts.drain(..),
            disk_requests: core::mem::take(&mut self.disk_requests),
            batches: core::mem::take(&mut self.batches),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SlotName;
    use crate::event::DiskSpace;
    use alloc::vec;
    use anser_model::RingVersion;
    use anser_proto::{Address, Body, OpId, Tick};

    fn message(node: u8, role: Role, seq: u64) -> Envelope {
        let to = Address { node: NodeId([node; 16]), role, slot: 0 };
        let op = OpId { generation: 1, seq };
        Envelope { from: to, to, op, ring_version: RingVersion(1), deadline: Tick(0), body: Body::Blocked }
    }

    /// Five messages for three receivers, with a measurement after each.
    fn mixed() -> Outbox {
        let receivers = [1, 2, 1, 1, 2].into_iter().zip([0, 0, 1, 0, 0]);
        let mut out = Outbox::new();
        for ((node, role), seq) in receivers.zip(0..) {
            out.send(message(node, Role::ALL[role], seq));
            out.count(Count::ReadRepair);
        }
        out
    }

    fn batches_of(out: &mut Outbox) -> Vec<Vec<u64>> {
        let batches = out.take_by_kind().batches;
        batches.iter().map(|batch| batch.iter().map(|envelope| envelope.op.seq).collect()).collect()
    }

    #[test]
    fn messages_are_batched_by_node_and_role() {
        let mut out = mixed();
        assert!(out.messages().map(|envelope| envelope.op.seq).eq(0..5));
        assert_eq!(batches_of(&mut out), [vec![0, 3], vec![1, 4], vec![2]]);
        assert_eq!(out.drain().count(), 0);
    }

    #[test]
    fn truncate_leaves_no_empty_batch() {
        let mut out = mixed();
        out.truncate(4);
        out.send(message(1, Role::ALL[0], 9));
        assert_eq!(batches_of(&mut out), [vec![0, 9], vec![1]]);
    }

    #[test]
    fn removed_disk_request_leaves_the_order_of_the_others() {
        let mut out = Outbox::new();
        for (slot, seq) in [SlotName::Ring, SlotName::ReplicaStatus].into_iter().zip(0..) {
            out.disk(DiskRequest::Load { slot });
            out.send(message(1, Role::Replica, seq));
        }
        out.remove_disk_request(0);
        let effects: Vec<Effect> = out.drain().collect();
        let [Effect::Send(first), Effect::Disk(request), Effect::Send(second)] = &effects[..] else {
            panic!("{effects:?}")
        };
        assert!(matches!(request, DiskRequest::Load { slot: SlotName::ReplicaStatus }));
        assert_eq!([first.op.seq, second.op.seq], [0, 1]);
    }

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
