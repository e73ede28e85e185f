//! The replicas that a move needs in order to finish.
//!
//! Invariant: the rules that declare a move complete also decide whether it can start, so no move starts that
//! cannot finish. Removed nodes are never waited for: the operator accepted the loss of their replicas.

use super::record::{Move, Record};
use super::roster::MemberState;
use crate::id::NodeId;
use crate::level::ReplicaSite;
use crate::name::DcName;

/// Whether the replicas selected by `is_read` intersect every majority of a replica set, both overall and
/// within `dc`.
pub fn intersects_majorities(
    replicas: &[ReplicaSite],
    dc: &DcName,
    is_removed: impl Fn(&NodeId) -> bool,
    is_read: impl Fn(&NodeId) -> bool,
) -> bool {
    reaches(replicas, dc, |size| size - size / 2, is_removed, is_read)
}

/// Whether `counts` selects `needed(size)` replicas, or all that were not removed, both overall and within
/// `dc`.
fn reaches(
    replicas: &[ReplicaSite],
    dc: &DcName,
    needed: fn(usize) -> usize,
    is_removed: impl Fn(&NodeId) -> bool,
    counts: impl Fn(&NodeId) -> bool,
) -> bool {
    [None, Some(dc)].into_iter().all(|scope| {
        let nodes =
            || replicas.iter().filter(|site| scope.is_none_or(|dc| site.dc == *dc)).map(|site| site.node);
        let remaining = nodes().filter(|node| !is_removed(node)).count();
        nodes().filter(&counts).count() >= needed(nodes().count()).min(remaining)
    })
}

impl Record {
    /// For a move that only removes a replica: whether `counts` selects a majority of the replicas that stay,
    /// both overall and in the data centre of the outgoing replica.
    pub fn is_majority_after(&self, one: &Move, counts: impl Fn(&NodeId) -> bool) -> bool {
        let Some(dc) = self.dc_of_move(one) else { return false };
        let mut staying = self.placement.sites(&one.profile, one.partition);
        staying.retain(|site| one.leaves.is_none_or(|leaves| leaves.node != site.node));
        reaches(&staying, dc, |size| size / 2 + 1, |node| self.entry(node).is_none(), counts)
    }

    /// Whether a move does without the replica of `node`, even if no other has all its writes.
    ///
    /// That holds for a removed node. It also holds for a replaced member with the only replica in its data
    /// centre, if another data centre has one: it is a local majority by itself, so the move would wait for
    /// ever. Should the member return, it hands its writes off as hints.
    pub fn is_written_off(&self, one: &Move, node: &NodeId) -> bool {
        let Some(entry) = self.entry(node) else { return true };
        let is_leaving = one.joins.is_some() && one.leaves.is_some_and(|leaves| leaves.node == *node);
        is_leaving && entry.state == MemberState::Replaced && {
            let replicas = self.placement.sites(&one.profile, one.partition);
            replicas.len() > 1 && replicas.iter().filter(|site| site.dc == entry.dc).count() == 1
        }
    }

    /// Whether enough of the current replicas are up for a move to finish.
    pub(super) fn has_sources(&self, one: &Move, is_up: impl Fn(&NodeId) -> bool) -> bool {
        let Some(dc) = self.dc_of_move(one) else { return false };
        let is_removed = |node: &NodeId| self.is_written_off(one, node);
        let is_up = |node: &NodeId| !is_removed(node) && is_up(node);
        let replicas = self.placement.sites(&one.profile, one.partition);
        let is_readable = one.leaves.is_some_and(|leaves| is_up(&leaves.node))
            || intersects_majorities(&replicas, dc, is_removed, is_up);
        is_readable && (one.joins.is_some() || self.is_majority_after(one, is_up))
    }

    fn dc_of_move(&self, one: &Move) -> Option<&DcName> {
        self.placement.dc_of(&one.joins.or(one.leaves)?)
    }
}
