//! The end of a membership: a node that is to leave says when it holds nothing any more; one that was removed hears so from whomever it greets.
//!
//! Keeps I-19: what it held for others is where it belongs before it says that it holds nothing. And I-17: one that was removed remembers that,
//! and takes no part in anything any more.

use crate::membership::Membership;
use crate::ring_keeper::Then;
use anser_machine::{DirectoryTrust, DiskRequest, HintedTrees, Outbox, SlotName};
use anser_model::ring::{MemberState, Record};
use anser_model::{NodeId, RingVersion};
use anser_proto::gossip::Gossip;
use anser_proto::{Capability, Tick, Version};

impl Membership {
    /// A shard holds this for others, by the record of a step.
    pub(crate) fn on_hints(&mut self, shard: u32, trees: &HintedTrees, step: RingVersion) {
        self.hinted.insert(shard, (trees.is_empty(), step));
    }

    /// Whether this node is to leave, and holds nothing since it adopted a record.
    pub(crate) fn holds_nothing(&self, record: &Record) -> bool {
        let is_leaving = record.entry(&self.me()).is_some_and(|entry| entry.state == MemberState::Leaving);
        let shards = usize::try_from(self.config.shards).unwrap_or(usize::MAX);
        let is_empty = |(is_empty, step): &(bool, RingVersion)| *is_empty && *step == record.step;
        is_leaving
            && record.goal.is_none()
            && self.hinted.len() >= shards
            && self.hinted.values().all(is_empty)
    }

    /// A node has connected. If it was removed it is sent a proof, because all the members that it knows may be gone too.
    pub(crate) fn notify_if_removed(&mut self, now: Tick, node: NodeId, version: Version, out: &mut Outbox) {
        if self.speaks()
            && version.supports(Capability::RemovalProof)
            && let Some(proof) = self.ring.newest().and_then(|record| record.removal_proof(&node))
        {
            self.gossip(now, node, Gossip::RemovedWithProof { proof }, out);
        }
    }

    /// A member reports that this node was removed. Without a record this node cannot tell members from other nodes.
    pub(crate) fn leave(&mut self, out: &mut Outbox) {
        if self.ring.newest().is_none() || self.ring.cell.removed || self.disk_failed {
            return;
        }
        self.ring.cell.removed = true;
        if let Some(bytes) = self.ring.save(Then::Leave) {
            out.disk(DiskRequest::Save { slot: SlotName::Ring, bytes });
        }
    }

    /// Whether it was, by what this node knows; none of its words count any more.
    pub(crate) fn told_removed(&self) -> Option<DirectoryTrust> {
        self.ring.cell.removed.then_some(DirectoryTrust::Removed)
    }
}
