//! Changes of the members: who there is, and who shall hold how much. Copies then move by themselves, with the records that follow.
//!
//! Keeps I-17: a node that was removed is no member ever again.

use super::ChangeError;
use crate::id::{Member, RingVersion};
use crate::ring::record::Record;
use crate::ring::roster::{DcName, MemberState, NodeName, RosterEntry, Weight, ZoneName};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// What may be asked for of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberChange {
    /// It shall hold a share by this strength.
    Weight(Weight),
    /// It shall hold nothing, and stays a member.
    Drain,
    /// It shall hold its share again, and stay.
    Keep,
    /// It becomes one.
    Join {
        /// The node, with its folder.
        member: Member,
        /// Its data centre.
        dc: DcName,
        /// Its zone.
        zone: ZoneName,
        /// Its strength.
        weight: Weight,
    },
    /// It shall hold nothing, and is no member any more once that is so.
    Remove,
    /// It is none any more from now on: what only it holds is lost.
    RemoveDead,
}

/// Changes of members that are made together, or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChanges {
    /// What is asked for of whom.
    pub changes: Vec<(NodeName, MemberChange)>,
    /// The step that had changed members or keyspaces last when this was planned: with another it is refused. None to have it in any case.
    pub since: Option<RingVersion>,
    /// Whether keys may have fewer replicas than before.
    pub fewer_replicas: bool,
}

impl Record {
    /// Makes them; the copies are yet to move.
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
        for (dc, there) in before.into_iter().filter(|_| !asked.fewer_replicas) {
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
            if self.forgotten.contains(&member.node) {
                return Err(ChangeError::WasRemoved(name.clone()));
            }
            if at.is_some() || self.roster.iter().any(|entry| entry.member.node == member.node) {
                return Err(ChangeError::NodeExists(name.clone()));
            }
            let (member, state, name) = (*member, MemberState::Member, name.clone());
            let (dc, zone, weight) = (dc.clone(), zone.clone(), *weight);
            self.roster.push(RosterEntry { member, name, dc, zone, weight, state });
            return Ok(());
        }
        let entry = at.and_then(|at| self.roster.get_mut(at));
        let entry = entry.ok_or_else(|| ChangeError::UnknownNode(name.clone()))?;
        match change {
            MemberChange::Weight(weight) => entry.weight = *weight,
            MemberChange::Drain => entry.state = MemberState::Absent,
            MemberChange::Keep => entry.state = MemberState::Member,
            MemberChange::Remove => entry.state = MemberState::Leaving,
            MemberChange::RemoveDead => {
                let node = entry.member.node;
                self.forget([node]);
            }
            MemberChange::Join { .. } => {}
        }
        Ok(())
    }

    /// These are members no more, for ever.
    pub(super) fn forget(&mut self, nodes: impl IntoIterator<Item = crate::id::NodeId>) {
        for node in nodes {
            self.roster.retain(|entry| entry.member.node != node);
            self.voters.retain(|voter| voter.node != node);
            self.forgotten.push(node);
        }
        self.forgotten.sort_unstable();
        self.forgotten.dedup();
    }

    /// The record after this one, without members who were to leave, and hold nothing any more, of their own or for others. None if there are
    /// none.
    pub fn without_leavers(&self, holds_nothing: impl Fn(&Member) -> bool) -> Option<Record> {
        if self.goal.is_some() {
            return None;
        }
        let leaving = self.roster.iter().filter(|entry| entry.state == MemberState::Leaving);
        let gone: Vec<_> =
            leaving.filter(|entry| holds_nothing(&entry.member)).map(|entry| entry.member.node).collect();
        if gone.is_empty() {
            return None;
        }
        let step = self.step.next();
        let mut next = Record { step, prev: self.hash(), since: step, ..self.clone() };
        next.forget(gone);
        next.voters = super::voters::elect(&next.voters, &next.roster);
        Some(next)
    }
}

/// How many members of each data centre hold data.
pub(super) fn serving(roster: &[RosterEntry]) -> BTreeMap<DcName, usize> {
    let mut serving = BTreeMap::new();
    for entry in roster.iter().filter(|entry| entry.state == MemberState::Member) {
        *serving.entry(entry.dc.clone()).or_default() += 1;
    }
    serving
}
