//! Automatic re-replication: other nodes take over the replicas of a long-dead member until it returns.
//!
//! Invariant (I-120): a member is replaced only if no [`Guard`] holds it back. The guards ignore members that
//! have given up all their replicas, so a cluster heals any number of times. A node that joins brings its own
//! capacity, so the member that it replaces needs no slot.

#[cfg(test)]
mod tests;

use crate::id::NodeId;
use crate::name::{DcName, NodeName};
use crate::ring::autopilot::guard::{Guard, HeldHealing};
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// At most one in this number of members, rounded up, is replaced at a time.
const MEMBERS_PER_REPLACEMENT: usize = 10;

/// What one node knows about the liveness of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The member is known to be alive.
    Alive,
    /// The member is suspected, or has not answered since the node started.
    Unconfirmed,
    /// The member has been declared dead.
    Dead,
    /// The member has been dead for long enough to be replaced.
    LongDead,
}

/// The disk of a member, as the member reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DiskUsage {
    /// The size of its tables on disk.
    pub stored_bytes: u64,
    /// The bytes that it can add before it refuses writes.
    pub free_bytes: u64,
}

/// The result of [`Record::plan_healing`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealingPlan {
    /// The members whose state changes, with their new states.
    pub transitions: Vec<(NodeId, MemberState)>,
    /// The long-dead members that are not replaced, by data centre.
    pub held: Vec<HeldHealing>,
}

/// The members of a data centre that hold replicas, or are meant to.
#[derive(Default)]
struct Census<'a> {
    members: usize,
    serving: usize,
    /// The members that are not known to be alive.
    dead: usize,
    /// The serving members that are long dead.
    overdue: Vec<&'a RosterEntry>,
}

impl Census<'_> {
    fn is_half_down(&self) -> bool {
        2 * self.dead >= self.members
    }
}

impl Record {
    /// Decides the state transitions that are due: replaced members that are alive return to service, and at
    /// most one long-dead member becomes [`MemberState::Replaced`].
    ///
    /// A member whose `disk` is unknown is assumed to have space.
    /// `has_stalled` tells whether a replaced member has not given up any replica for a long time.
    pub fn plan_healing(
        &self,
        liveness: impl Fn(&NodeId) -> Liveness,
        disk: impl Fn(&NodeId) -> Option<DiskUsage>,
        has_stalled: impl Fn(&NodeId) -> bool,
    ) -> HealingPlan {
        let returned = self.replaced_members().filter(|node| liveness(node) == Liveness::Alive);
        let transitions = returned.map(|node| (node, MemberState::Serving)).collect();
        let mut plan = HealingPlan { transitions, held: Vec::new() };
        if self.is_in_maintenance() || !self.roster.iter().any(|entry| is_overdue(entry, &liveness)) {
            return plan;
        }
        let replicas = self.placement.replica_counts();
        let dcs = self.census(&liveness, &replicas);
        let members: usize = dcs.values().map(|census| census.members).sum();
        let slots = members.div_ceil(MEMBERS_PER_REPLACEMENT);
        let is_up = |node: &NodeId| matches!(liveness(node), Liveness::Alive | Liveness::Unconfirmed);
        let has_slot = self.count_replacements_in_progress(is_up, has_stalled) < slots;
        let mut replacement = None;
        for (dc, census) in &dcs {
            let Some(first) = census.overdue.first() else { continue };
            let mut short_of_space = Vec::new();
            let guard = if census.is_half_down() {
                Guard::HalfDown
            } else if !self.can_spare_a_member(dc, census) {
                Guard::TooFewNodes
            } else if !has_slot {
                Guard::OtherReplacements
            } else {
                short_of_space = self.members_short_of_space(first, &replicas, &disk);
                if short_of_space.is_empty() {
                    replacement.get_or_insert((first.member.node, MemberState::Replaced));
                    continue;
                }
                Guard::DiskSpace
            };
            let mut down: Vec<NodeName> = census.overdue.iter().map(|entry| entry.name.clone()).collect();
            down.sort_unstable();
            plan.held.push(HeldHealing { dc: DcName::clone(dc), down, guard, short_of_space });
        }
        plan.transitions.extend(replacement);
        plan
    }

    /// This record, in which each node that has joined since `before` also replaces one long-dead member of
    /// its data centre. `None` if none does.
    ///
    /// A node that takes the place of a member which the same change removes or drains replaces no other.
    pub fn with_successors(
        &self,
        before: &Record,
        liveness: impl Fn(&NodeId) -> Liveness,
        disk: impl Fn(&NodeId) -> Option<DiskUsage>,
    ) -> Option<Record> {
        let joined = self.roster.iter().filter(|entry| before.entry(&entry.member.node).is_none());
        let joined: Vec<&DcName> = joined.map(|entry| &entry.dc).collect();
        if joined.is_empty() || before.is_in_maintenance() {
            return None;
        }
        let replicas = before.placement.replica_counts();
        let serving = crate::ring::change::members::serving(&self.roster);
        let is_replaceable = |dead: &&RosterEntry| {
            self.entry(&dead.member.node).is_some_and(|entry| entry.state == MemberState::Serving)
                && self.members_short_of_space(dead, &replicas, &disk).is_empty()
        };
        let mut turns = Vec::new();
        for (dc, census) in before.census(liveness, &replicas) {
            let growth = serving.get(dc).map_or(0, |now| now.saturating_sub(census.serving));
            let successors = joined.iter().filter(|joined| **joined == dc).count().min(growth);
            if !census.is_half_down() {
                let replaced = census.overdue.into_iter().filter(is_replaceable).take(successors);
                turns.extend(replaced.map(|entry| (entry.member.node, MemberState::Replaced)));
            }
        }
        self.clone().apply_transitions(&turns)
    }

    /// The members in the state [`MemberState::Replaced`].
    pub fn replaced_members(&self) -> impl Iterator<Item = NodeId> {
        let replaced = self.roster.iter().filter(|entry| entry.state == MemberState::Replaced);
        replaced.map(|entry| entry.member.node)
    }

    /// The next record, with these state transitions applied. `None` if nothing changes or no placement is
    /// possible.
    pub fn with_transitions(&self, turns: &[(NodeId, MemberState)]) -> Option<Record> {
        if turns.is_empty() {
            return None;
        }
        let ring_version = self.ring_version.next();
        Record { ring_version, prev: self.hash(), since: ring_version, ..self.clone() }
            .apply_transitions(turns)
    }

    /// Like [`Record::with_transitions`], within this ring version.
    fn apply_transitions(mut self, turns: &[(NodeId, MemberState)]) -> Option<Record> {
        let mut has_changed = false;
        for entry in &mut self.roster {
            if let Some((_, state)) = turns.iter().find(|(node, _)| *node == entry.member.node) {
                has_changed |= entry.state != *state;
                entry.state = *state;
            }
        }
        if !has_changed {
            return None;
        }
        self.reconcile_replacement_times();
        self.compute_target().ok()?;
        self.voters = crate::ring::change::voters::elect(&self.voters, &self.roster);
        Some(self)
    }

    fn census(
        &self,
        liveness: impl Fn(&NodeId) -> Liveness,
        replicas: &BTreeMap<NodeId, usize>,
    ) -> BTreeMap<&DcName, Census<'_>> {
        let mut dcs: BTreeMap<&DcName, Census<'_>> = BTreeMap::new();
        for entry in &self.roster {
            let is_serving = entry.state == MemberState::Serving;
            if !is_serving && !replicas.contains_key(&entry.member.node) {
                continue;
            }
            let census = dcs.entry(&entry.dc).or_default();
            census.members += 1;
            census.serving += usize::from(is_serving);
            census.dead += usize::from(liveness(&entry.member.node) != Liveness::Alive);
            if is_overdue(entry, &liveness) {
                census.overdue.push(entry);
            }
        }
        dcs
    }

    /// Whether the data centre meets every replication factor with one serving member less.
    fn can_spare_a_member(&self, dc: &DcName, census: &Census<'_>) -> bool {
        self.keyspaces.iter().all(|keyspace| usize::from(keyspace.replicas.in_dc(dc)) < census.serving)
    }

    /// The number of replaced members with a replica that can still move. The others occupy no slot: they
    /// are fully re-replicated, have stalled, or wait for members that are down and may be next in line.
    fn count_replacements_in_progress(
        &self,
        is_up: impl Fn(&NodeId) -> bool,
        has_stalled: impl Fn(&NodeId) -> bool,
    ) -> usize {
        let Some(target) = &self.target else { return 0 };
        let mut idle: BTreeSet<NodeId> = self.replaced_members().filter(|node| !has_stalled(node)).collect();
        let replaced = idle.len();
        for set in self.pending_sets(target) {
            let (partition, profile) = &set;
            let holders = || self.placement.replicas(profile, *partition).map(|member| member.node);
            if holders().any(|node| idle.contains(&node))
                && self.next_move(&set, target, |member| is_up(&member.node), &is_up).is_some()
            {
                holders().for_each(|node| _ = idle.remove(&node));
            }
        }
        replaced - idle.len()
    }

    /// The members whose disks cannot take the replicas that they would gain by the replacement of `dead`.
    ///
    /// The size of a replica is estimated by the mean over the data centre's members that report their disks.
    fn members_short_of_space(
        &self,
        dead: &RosterEntry,
        replicas: &BTreeMap<NodeId, usize>,
        disk: impl Fn(&NodeId) -> Option<DiskUsage>,
    ) -> Vec<NodeName> {
        let count = |replicas: &BTreeMap<NodeId, usize>, node: &NodeId| {
            replicas.get(node).map_or(0, |count| *count as u64)
        };
        let survivors = self.roster.iter().filter(|entry| entry.dc == dead.dc && entry.member != dead.member);
        let survivors: BTreeMap<NodeId, DiskUsage> =
            survivors.filter_map(|entry| Some((entry.member.node, disk(&entry.member.node)?))).collect();
        if survivors.is_empty() {
            return Vec::new();
        }
        let mut stored_bytes: u64 = 0;
        let mut stored_replicas = 0;
        for (node, disk) in survivors.iter().filter(|(_, disk)| disk.stored_bytes > 0) {
            stored_bytes = stored_bytes.saturating_add(disk.stored_bytes);
            stored_replicas += count(replicas, node);
        }
        // At least one byte, so that a full disk takes no replica.
        let replica_bytes = stored_bytes.checked_div(stored_replicas).unwrap_or(0).max(1);
        // The placement decides who gains replicas: with zones, that may be only a few of the survivors.
        let Some(next) = self.with_transitions(&[(dead.member.node, MemberState::Replaced)]) else {
            return Vec::new();
        };
        let wanted = next.target.as_ref().unwrap_or(&next.placement).replica_counts();
        self.member_names(|node| {
            let gained = count(&wanted, node).saturating_sub(count(replicas, node));
            survivors.get(node).is_some_and(|disk| gained.saturating_mul(replica_bytes) > disk.free_bytes)
        })
    }
}

fn is_overdue(entry: &RosterEntry, liveness: impl Fn(&NodeId) -> Liveness) -> bool {
    entry.state == MemberState::Serving && liveness(&entry.member.node) == Liveness::LongDead
}
