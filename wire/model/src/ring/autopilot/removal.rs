//! Automatic removal of replaced members, and the times of replacement from which it is counted.
//!
//! Invariant (I-121): a member is removed automatically only while it is replaced or leaving, and holds no
//! replica, and no replica is moving.
//!
//! Invariant (I-167): nor is it removed if it could have met `quorum`, `local_quorum` or a keyspace's default
//! write level with its partners alone.
//!
//! Deliberately absent: clocks. The proposer decides that it is time.

#[cfg(test)]
mod tests;

use crate::id::{Member, NodeId};
use crate::name::{DcName, NodeName};
use crate::ring::autopilot::confirmations::Quorums;
use crate::ring::autopilot::guard::HeldRemoval;
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

impl Record {
    /// The members that are removed if they stay dead: the replaced ones, and those that were leaving.
    pub fn outgoing_members(&self) -> impl Iterator<Item = NodeId> {
        let leaving = self.roster.iter().filter(|entry| entry.state == MemberState::Leaving);
        self.replaced_members().chain(leaving.map(|entry| entry.member.node))
    }

    /// The outgoing members that `is_expired` selects, and that can be removed without losing a replica or
    /// an acknowledged write.
    pub fn removable_members(
        &self,
        is_expired: impl Fn(&NodeId) -> bool,
        is_silent: impl Fn(&NodeId) -> bool,
    ) -> Vec<NodeId> {
        if self.is_in_maintenance() {
            return Vec::new();
        }
        let mut expired: Vec<NodeId> = self.outgoing_members().filter(is_expired).collect();
        if expired.is_empty() || self.target.is_some() {
            return Vec::new();
        }
        let replicas = self.placement.replica_counts();
        expired.retain(|node| !replicas.contains_key(node));
        expired.retain(|node| self.held_removal(node, &is_silent).is_none());
        expired
    }

    /// Why a silent member must stay: it may have the last copy of a write that a quorum acknowledged.
    ///
    /// Until the member is excluded, none has confirmed. Every silent member is a partner then.
    pub fn held_removal(&self, node: &NodeId, is_silent: impl Fn(&NodeId) -> bool) -> Option<HeldRemoval> {
        let own = self.entry(node)?;
        let (partners, quorums) = self.confirmations.partners_of(&own.member).unwrap_or_else(|| {
            let others = self.roster.iter().filter(|entry| entry.member != own.member);
            let silent = others.filter(|entry| is_silent(&entry.member.node));
            (silent.map(|entry| (entry.member, &entry.dc)).collect(), Quorums::of(self).in_dc(&own.dc))
        });
        let local_partners = partners.iter().filter(|(_, dc)| **dc == own.dc).count();
        if !quorums.are_met_with(partners.len(), local_partners) {
            return None;
        }
        let is_partner =
            |node: &NodeId| partners.iter().any(|(partner, _)| partner.node == *node && self.lists(partner));
        let lost = partners.iter().filter(|(partner, _)| !self.lists(partner));
        Some(HeldRemoval {
            member: own.name.clone(),
            is_quorum_alone: quorums.local == 1,
            partners: self.member_names(is_partner),
            lost_directories: lost.count(),
        })
    }

    /// The members that `next` removes, and that may have the last copy of a write that a quorum
    /// acknowledged: they could have formed it with directories that `next` lacks too.
    pub(in crate::ring) fn removed_holders_of_writes(&self, next: &Record) -> Vec<NodeName> {
        let standings = &self.confirmations.standings;
        let members = self.roster.iter().map(|entry| (entry.member, &entry.dc));
        let directories = members.chain(standings.iter().map(|(member, standing)| (*member, &standing.dc)));
        let gone: BTreeMap<Member, &DcName> = directories.filter(|(member, _)| !next.lists(member)).collect();
        if gone.is_empty() {
            return Vec::new();
        }
        let current_quorums = Quorums::of(self);
        let has_formed_quorum = |own: &RosterEntry| {
            let is_partner = |other: &Member| {
                *other != own.member && self.confirmations.may_share_writes(&own.member, other)
            };
            let partners = || gone.iter().filter(|(other, _)| is_partner(other));
            let local_partners = partners().filter(|(_, dc)| ***dc == own.dc).count();
            let quorums = match standings.get(&own.member) {
                Some(standing) => standing.quorums,
                None => current_quorums.in_dc(&own.dc),
            };
            quorums.are_met_with(partners().count(), local_partners)
        };
        self.member_names(|node| {
            next.entry(node).is_none() && self.entry(node).is_some_and(has_formed_quorum)
        })
    }

    /// The next record, without the [removable members](Record::removable_members). `None` if there are none.
    pub fn without_replaced(
        &self,
        is_expired: impl Fn(&NodeId) -> bool,
        is_silent: impl Fn(&NodeId) -> bool,
    ) -> Option<Record> {
        self.without_members(self.removable_members(is_expired, is_silent))
    }

    /// Records `wall_ms` as the time of replacement of each replaced member that has none.
    pub fn set_replacement_times(&mut self, wall_ms: u64) {
        for node in self.replaced_members().collect::<Vec<_>>() {
            self.replaced_at_ms.entry(node).or_insert(wall_ms);
        }
    }

    /// Discards the times of members that have returned to service, or have been removed.
    pub(in crate::ring) fn reconcile_replacement_times(&mut self) {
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
