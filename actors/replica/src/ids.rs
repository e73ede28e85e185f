//! IDs for the requests that a shard sends to replicas and to the disk.
//!
//! Invariant: every ID contains the actor generation, so a late reply to a previous generation matches
//! nothing.

use anser_machine::FetchId;
use anser_proto::OpId;

/// The part of the replica that sent a request, and receives its replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpTag {
    Transfer,
    GcRun,
    TombstoneScan,
    ExpiryWalk,
}

/// In declaration order. A tag is encoded as the remainder of the sequence number.
const TAGS: [OpTag; 4] = [OpTag::Transfer, OpTag::GcRun, OpTag::TombstoneScan, OpTag::ExpiryWalk];

/// Allocates operation IDs and block read tickets.
#[derive(Debug)]
pub(crate) struct Ids {
    generation: u32,
    ops: u64,
    tickets: u32,
}

impl Ids {
    pub fn new(generation: u32) -> Ids {
        Ids { generation, ops: 0, tickets: 0 }
    }

    /// A new operation ID whose replies are routed to `tag`.
    pub fn op(&mut self, tag: OpTag) -> OpId {
        self.ops += 1;
        OpId { generation: self.generation, seq: self.ops * TAGS.len() as u64 + tag as u64 }
    }

    /// The tag of an operation ID, or `None` if the ID belongs to another actor generation.
    pub fn tag_of(&self, op: OpId) -> Option<OpTag> {
        if op.generation != self.generation {
            return None;
        }
        TAGS.into_iter().find(|tag| op.seq % TAGS.len() as u64 == *tag as u64)
    }

    /// A new ticket for a block read.
    pub fn ticket(&mut self) -> FetchId {
        let ticket = FetchId(u64::from(self.generation) << 32 | u64::from(self.tickets));
        self.tickets = self.tickets.wrapping_add(1);
        ticket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_ids_keep_their_tag_within_one_actor_generation() {
        let mut ids = Ids::new(1);
        let successor = Ids::new(2);
        for tag in TAGS {
            let first = ids.op(tag);
            let second = ids.op(tag);
            assert_ne!(first, second);
            assert_eq!([ids.tag_of(first), ids.tag_of(second)], [Some(tag); 2]);
            assert_eq!(successor.tag_of(first), None);
        }
    }
}
