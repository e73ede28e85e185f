//! Automatic removal of replaced members, and the times of replacement from which it is counted.
//!
//! Invariant (I-121): a member is removed automatically only while it is replaced or leaving, and holds no
//! replica, and no replica is moving. Deliberately absent: clocks. The proposer decides that it is time.

#[cfg(test)]
mod tests;

use crate::id::NodeId;
use crate::ring::record::Record;
use crate::ring::roster::MemberState;
use alloc::vec::Vec;

impl Record {
    /// The members that are removed if they stay dead: the replaced ones, and those that were leaving.
    pub fn outgoing_members(&self) -> impl Iterator<Item = NodeId> {
        let leaving = self.roster.iter().filter(|entry| entry.state == MemberState::Leaving);
        self.replaced_members().chain(leaving.map(|entry| entry.member.node))
    }

    /// The outgoing members that `is_expired` selects, and that can be removed without losing a replica.
    pub fn removable_members(&self, is_expired: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let mut expired: Vec<NodeId> = self.outgoing_members().filter(is_expired).collect();
        if expired.is_empty() || self.target.is_some() {
            return Vec::new();
        }
        let replicas = self.placement.replica_counts();
        expired.retain(|node| !replicas.contains_key(node));
        expired
    }

    /// The next record, without the [removable members](Record::removable_members). `None` if there are none.
    pub fn without_replaced(&self, is_expired: impl Fn(&NodeId) -> bool) -> Option<Record> {
        self.without_members(self.removable_members(is_expired))
    }

    /// Records `wall_ms` as the time of replacement of each replaced member that has none. Nodes before
    /// protocol 5 cannot decode the result.
    pub fn set_replacement_times(&mut self, wall_ms: u64) {
        for node in self.replaced_members().collect::<Vec<_>>() {
            self.replaced_at_ms.entry(node).or_insert(wall_ms);
        }
    }

    /// Discards the times of members that have returned to service, or have been removed.
    pub(super) fn reconcile_replacement_times(&mut self) {
        let mut times = core::mem::take(&mut self.replaced_at_ms);
        times.retain(|node, _| self.is_replaced(node));
        self.replaced_at_ms = times;
    }

    /// Checks that only replaced members have a time of replacement.
    pub(in crate::ring) fn check_replacement_times(&self) -> Result<(), &'static str> {
        let is_valid = self.replaced_at_ms.keys().all(|node| self.is_replaced(node));
        if is_valid { Ok(()) } else { Err("has a time of replacement for a member that is not replaced") }
    }

    fn is_replaced(&self, node: &NodeId) -> bool {
        self.entry(node).is_some_and(|entry| entry.state == MemberState::Replaced)
    }
}
