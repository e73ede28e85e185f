//! Batches the acknowledgements of one log sync into one message per coordinator.
//!
//! Under load a sync covers dozens of writes from a few coordinators, and batching is cheaper than a message
//! for each.

use crate::requester::Requester;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::RingVersion;
use anser_proto::Address;
use anser_proto::replicate::{DURABLE_ALL_MAX, ReplicaReply};

/// Acknowledgements that have not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct AckBatch {
    /// Grouped by the requester's address, its actor generation and the epoch of the writes.
    groups: BTreeMap<(Address, u32, RingVersion), AckGroup>,
}

#[derive(Debug)]
struct AckGroup {
    /// The first requester, with the latest deadline in the group.
    requester: Requester,
    seqs: Vec<u64>,
}

impl AckBatch {
    /// Adds an acknowledgement, and sends its group if that is full.
    pub fn add(&mut self, requester: Requester, out: &mut Outbox) {
        let key = (requester.from, requester.op.generation, requester.ring_version);
        let group = self.groups.entry(key).or_insert(AckGroup { requester, seqs: Vec::new() });
        group.seqs.push(requester.op.seq);
        group.requester.deadline = group.requester.deadline.max(requester.deadline);
        if group.seqs.len() >= DURABLE_ALL_MAX
            && let Some(full) = self.groups.remove(&key)
        {
            full.send(out);
        }
    }

    pub fn send(self, out: &mut Outbox) {
        self.groups.into_values().for_each(|group| group.send(out));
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
