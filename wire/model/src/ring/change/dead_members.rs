//! Automatic re-replication: other nodes take over the replicas of a long-dead member until it returns.
//!
//! Invariant: only a few members are replaced at a time. None is replaced while half of its data centre is
//! down, which suggests a network or site failure, or if too few nodes would remain for the replication
//! factor.

use super::members::serving;
use crate::id::NodeId;
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::vec::Vec;

/// At most one in this number of members, rounded up, is replaced at a time.
const MEMBERS_PER_REPLACEMENT: usize = 10;

impl Record {
    /// The state transitions that are due: replaced members that are no longer dead return to service, and at
    /// most one long-dead member becomes [`MemberState::Replaced`].
    pub fn due_transitions(
        &self,
        is_long_dead: impl Fn(&NodeId) -> bool,
        is_dead: impl Fn(&NodeId) -> bool,
    ) -> Vec<(NodeId, MemberState)> {
        let is_away = |entry: &&RosterEntry| entry.state == MemberState::Replaced;
        let back = self.roster.iter().filter(is_away).filter(|entry| !is_dead(&entry.member.node));
        let mut turns: Vec<_> = back.map(|entry| (entry.member.node, MemberState::Serving)).collect();
        let may_replace = |entry: &&RosterEntry| {
            let of_dc = || self.roster.iter().filter(|other| other.dc == entry.dc);
            let left = serving(&self.roster).get(&entry.dc).copied().unwrap_or(0).saturating_sub(1);
            let replicas = |replicas: &crate::ring::Replicas| usize::from(replicas.in_dc(&entry.dc));
            entry.state == MemberState::Serving
                && is_long_dead(&entry.member.node)
                && 2 * of_dc().filter(|other| is_dead(&other.member.node)).count() < of_dc().count()
                && self.keyspaces.iter().all(|keyspace| replicas(&keyspace.replicas) <= left)
        };
        let slots = self.roster.len().div_ceil(MEMBERS_PER_REPLACEMENT);
        let slots = slots.saturating_sub(self.roster.iter().filter(is_away).count());
        let go = self.roster.iter().filter(may_replace).take(slots.min(1));
        turns.extend(go.map(|entry| (entry.member.node, MemberState::Replaced)));
        turns
    }

    /// The next record, with these state transitions applied. `None` if nothing changes or no placement is
    /// possible.
    pub fn with_transitions(&self, turns: &[(NodeId, MemberState)]) -> Option<Record> {
        let step = self.step.next();
        let mut next = Record { step, prev: self.hash(), since: step, ..self.clone() };
        for entry in &mut next.roster {
            let turn = turns.iter().find(|(node, _)| *node == entry.member.node);
            entry.state = turn.map_or(entry.state, |(_, state)| *state);
        }
        if next.roster == self.roster {
            return None;
        }
        next.compute_target().ok()?;
        next.voters = super::voters::elect(&next.voters, &next.roster);
        Some(next)
    }
}
