//! Membership changes: join, remove, drain and reweight. They set a new target placement, and later ring
//! records move the replicas.
//!
//! Invariant I-17: a removed node never becomes a member again.

use super::ChangeError;
use crate::id::{Member, NodeId, RingVersion};
use crate::name::{DcName, NodeName, ZoneName};
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry, Weight};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A change to one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberChange {
    /// Sets the member's weight, which determines its share of the replicas.
    Weight(Weight),
    /// Moves all replicas off the node. It remains a member.
    Drain,
    /// Returns a drained or leaving node to service.
    Keep,
    /// Adds a node to the cluster.
    Join {
        /// The node and its data directory.
        member: Member,
        /// The node's data centre.
        dc: DcName,
        /// The node's zone.
        zone: ZoneName,
        /// The node's weight.
        weight: Weight,
    },
    /// Decommissions the node: moves all replicas off it, then removes it.
    Remove,
    /// Removes the node immediately. Data that only this node holds is lost.
    RemoveDead,
}

/// Membership changes that are applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChanges {
    /// The members by name, each with its change.
    pub changes: Vec<(NodeName, MemberChange)>,
    /// The [`Record::since`] that the changes were planned against. They are refused if it has changed.
    /// `None` applies them unconditionally.
    pub since: Option<RingVersion>,
    /// Allows the changes to reduce the number of replicas per key.
    pub fewer_replicas: bool,
}

impl Record {
    /// Applies the changes to the member list. The placement is not changed yet.
    pub(super) fn change_members(
        &mut self,
        asked: &MemberChanges,
        since: RingVersion,
    ) -> Result<(), ChangeError> {
        if asked.since.is_some_and(|planned| planned != since) {
            return Err(ChangeError::Outdated);
        }
        let before = serving(&self.roster);
        for (name, change) in &asked.changes {
            self.change_member(name, change)?;
        }
        self.roster.sort_by_key(|entry| entry.member);
        let after = serving(&self.roster);
        if after.is_empty() {
            return Err(ChangeError::NobodyLeft);
        }
        self.drop_or_refuse_stranded()?;
        if asked.fewer_replicas {
            return Ok(());
        }
        for (dc, there) in before {
            let left = after.get(&dc).copied().unwrap_or(0);
            let wanted = self.keyspaces.iter().map(|keyspace| usize::from(keyspace.replicas.in_dc(&dc)));
            let replicas = wanted.max().unwrap_or(0).min(there);
            if left < replicas {
                return Err(ChangeError::FewerReplicas { dc, left, replicas });
            }
        }
        Ok(())
    }

    fn change_member(&mut self, name: &NodeName, change: &MemberChange) -> Result<(), ChangeError> {
        let at = self.roster.iter().position(|entry| entry.name == *name);
        if let MemberChange::Join { member, dc, zone, weight } = change {
            if self.has_removed(&member.node) {
                return Err(ChangeError::WasRemoved(name.clone()));
            }
            if at.is_some() || self.roster.iter().any(|entry| entry.member.node == member.node) {
                return Err(ChangeError::NodeExists(name.clone()));
            }
            let member = *member;
            let state = MemberState::Serving;
            let name = name.clone();
            let dc = dc.clone();
            let zone = zone.clone();
            let weight = *weight;
            self.roster.push(RosterEntry { member, name, dc, zone, weight, state });
            return Ok(());
        }
        let entry = at.and_then(|at| self.roster.get_mut(at));
        let entry = entry.ok_or_else(|| ChangeError::UnknownNode(name.clone()))?;
        match change {
            MemberChange::Weight(weight) => entry.weight = *weight,
            MemberChange::Drain => entry.state = MemberState::Drained,
            MemberChange::Keep => entry.state = MemberState::Serving,
            MemberChange::Remove => entry.state = MemberState::Leaving,
            MemberChange::RemoveDead => {
                let node = entry.member.node;
                self.remove_permanently([node]);
            }
            MemberChange::Join { .. } => {}
        }
        Ok(())
    }

    /// Removes these nodes permanently.
    pub(crate) fn remove_permanently(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            self.roster.retain(|entry| entry.member.node != node);
            self.voters.retain(|voter| voter.node != node);
            self.replaced_at_ms.remove(&node);
            self.removed.push(node);
        }
        self.removed.sort_unstable();
        self.removed.dedup();
    }

    /// Whether a member is leaving, and no rebalancing needs it any more. Moves that cannot start in another
    /// data centre do not count, since they may wait for as long as that data centre is down.
    pub fn is_vacated(&self, entry: &RosterEntry) -> bool {
        entry.state == MemberState::Leaving
            && self.moves.is_empty()
            && self.unsettled_sets(|site| site.dc == entry.dc) == 0
    }

    /// The next record, without the [vacated](Record::is_vacated) members that hold no hints either. `None`
    /// if there are no such members.
    pub fn without_decommissioned(&self, holds_nothing: impl Fn(&Member) -> bool) -> Option<Record> {
        let gone = self.roster.iter().filter(|entry| holds_nothing(&entry.member) && self.is_vacated(entry));
        self.without_members(gone.map(|entry| entry.member.node).collect())
    }

    /// The next record, without these members, which hold no replicas. `None` if there are none.
    pub(crate) fn without_members(&self, gone: Vec<NodeId>) -> Option<Record> {
        if gone.is_empty() {
            return None;
        }
        let ring_version = self.ring_version.next();
        let mut next = Record { ring_version, prev: self.hash(), since: ring_version, ..self.clone() };
        next.remove_permanently(gone);
        next.voters = super::voters::elect(&next.voters, &next.roster);
        Some(next)
    }
}

/// The number of serving members in each data centre that has any.
pub(crate) fn serving(roster: &[RosterEntry]) -> BTreeMap<DcName, usize> {
    let mut serving = BTreeMap::new();
    for entry in roster.iter().filter(|entry| entry.state == MemberState::Serving) {
        *serving.entry(entry.dc.clone()).or_default() += 1;
    }
    serving
}
