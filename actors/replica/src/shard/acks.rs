//! Batches the acknowledgements of one log sync into one message per coordinator.
//!
//! Under load a sync covers dozens of writes from a few coordinators, and batching is cheaper than a message
//! for each.

use crate::requester::Requester;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::RingVersion;
use anser_proto::Address;
use anser_proto::replicate::{DURABLE_ALL_MAX, ReplicaReply};

/// The requester's address, its actor generation and the epoch of the writes.
type GroupKey = (Address, u32, RingVersion);

/// Acknowledgements that have not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct AckBatch {
    /// Sorted by their keys.
    groups: Vec<AckGroup>,
    /// The index of the group that was extended last. Writes arrive in batches, so the next one usually
    /// belongs to it too.
    last: usize,
}

#[derive(Debug)]
struct AckGroup {
    /// The first requester, with the latest deadline in the group.
    requester: Requester,
    seqs: Vec<u64>,
}

fn key_of(requester: &Requester) -> GroupKey {
    (requester.from, requester.op.generation, requester.ring_version)
}

impl AckBatch {
    /// Adds an acknowledgement, and sends its group if that is full.
    pub fn add(&mut self, requester: Requester, out: &mut Outbox) {
        let key = key_of(&requester);
        if self.groups.get(self.last).is_none_or(|last| key_of(&last.requester) != key) {
            let found = self.groups.binary_search_by_key(&key, |group| key_of(&group.requester));
            self.last = found.unwrap_or_else(|at| {
                self.groups.insert(at, AckGroup { requester, seqs: Vec::new() });
                at
            });
        }
        let Some(group) = self.groups.get_mut(self.last) else { unreachable!("the group was just found") };
        group.seqs.push(requester.op.seq);
        group.requester.deadline = group.requester.deadline.max(requester.deadline);
        if group.seqs.len() >= DURABLE_ALL_MAX {
            self.groups.remove(self.last).send(out);
        }
    }

    pub fn send(self, out: &mut Outbox) {
        self.groups.into_iter().for_each(|group| group.send(out));
    }
}

impl AckGroup {
    fn send(self, out: &mut Outbox) {
        let reply = match self.seqs.len() {
            1 => ReplicaReply::Durable,
            _ => ReplicaReply::DurableAll { seqs: self.seqs },
        };
        self.requester.reply(reply, out);
    }
}
