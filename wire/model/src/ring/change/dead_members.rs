//! Automatic re-replication: other nodes take over the replicas of a long-dead member until it returns.
//!
//! Invariant: only a few members are replaced at a time. None is replaced while half of its data centre is
//! down, which suggests a network or site failure, or if too few nodes would remain for the replication
//! factor.

use crate::id::NodeId;
use crate::name::DcName;
use crate::ring::catalogue::Keyspace;
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// At most one in this number of members, rounded up, is replaced at a time.
const MEMBERS_PER_REPLACEMENT: usize = 10;

/// The number of members in a data centre.
#[derive(Default)]
struct Census {
    members: usize,
    serving: usize,
    dead: usize,
}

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
        let mut dcs: BTreeMap<&DcName, Census> = BTreeMap::new();
        for entry in &self.roster {
            let census = dcs.entry(&entry.dc).or_default();
            census.members += 1;
            census.serving += usize::from(entry.state == MemberState::Serving);
            census.dead += usize::from(is_dead(&entry.member.node));
        }
        dcs.retain(|dc, census| {
            let fits = |keyspace: &Keyspace| usize::from(keyspace.replicas.in_dc(dc)) < census.serving;
            2 * census.dead < census.members && self.keyspaces.iter().all(fits)
        });
        let may_replace = |entry: &&RosterEntry| {
            entry.state == MemberState::Serving
                && is_long_dead(&entry.member.node)
                && dcs.contains_key(&entry.dc)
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
        if turns.is_empty() {
            return None;
        }
        let ring_version = self.ring_version.next();
        let mut next = Record { ring_version, prev: self.hash(), since: ring_version, ..self.clone() };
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
