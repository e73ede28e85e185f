//! Tracks how long members have been dead. After `replace_after`, a member is replaced until it returns.
//! After a further `remove_after`, it is removed, unless it may have the last copy of a write. A node that
//! joins replaces it after a minute already.
//!
//! Invariant (I-122): the wall clock alone removes no member. This process must also have seen the member
//! dead and replaced for `replace_after`, on its monotonic clock.

use super::replacements::Replacements;
use crate::context::Context;
use crate::swim::PeerTable;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::Fact;
use anser_model::ring::{
    DcName, DiskUsage, HealingPlan, HeldHealing, HeldRemoval, Liveness, MemberState, Record, RosterEntry,
};
use anser_model::{NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::risk::ComingRemoval;

/// A member that has been dead for this long, or for `replace_after` if that is shorter, is *gone*: a node
/// that joins takes its place. A reboot is usually over by then.
const GONE_AFTER_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Downtime {
    /// The time at which this process first saw each dead member as dead.
    dead_since: BTreeMap<NodeId, Tick>,
    /// The time at which it first saw each of them as both dead and replaced, or dead and leaving.
    replaced_since: BTreeMap<NodeId, Tick>,
    /// The recorded times of the replacements that `replaced_since` refers to.
    replaced_at_ms: BTreeMap<NodeId, u64>,
    replacements: Replacements,
    /// The disks of the members that report theirs.
    disks: BTreeMap<NodeId, DiskUsage>,
    /// The members that refuse writes.
    full_disks: BTreeSet<NodeId>,
    /// The inputs of the last review. `None` once a member's liveness or disk has changed.
    reviewed: Option<Inputs>,
    /// Whether the last review found a member to replace, reinstate, exclude or remove.
    has_change: bool,
    /// The published members that a guard holds back.
    held: Arc<[HeldHealing]>,
    /// The published members that are due for removal, but may have the last copy of a write.
    held_removals: Arc<[HeldRemoval]>,
    /// The time at which the next member becomes overdue or expires, or its replacement stalls.
    next_deadline: Option<Tick>,
}

/// A review visits every replica set, so it is repeated only when one of these changes.
#[derive(Debug, PartialEq)]
struct Inputs {
    version: RingVersion,
    overdue: usize,
    stalled: usize,
    expired: BTreeSet<NodeId>,
}

impl Downtime {
    pub fn on_peers_changed(&mut self) {
        self.reviewed = None;
    }

    pub fn on_disks(&mut self, disks: BTreeMap<NodeId, DiskUsage>) {
        if self.disks != disks {
            self.disks = disks;
            self.reviewed = None;
        }
    }

    pub fn on_full_disks(&mut self, nodes: BTreeSet<NodeId>) {
        if self.full_disks != nodes {
            self.full_disks = nodes;
            self.reviewed = None;
        }
    }

    /// Receives the published members. After a restart of this actor, they are those of its predecessor.
    pub fn on_published(&mut self, held: Arc<[HeldHealing]>) {
        if self.held != held {
            self.held = held;
            self.reviewed = None;
        }
    }

    /// Like [`Self::on_published`], for the held removals.
    pub fn on_removals_published(&mut self, held: Arc<[HeldRemoval]>) {
        if self.held_removals != held {
            self.held_removals = held;
            self.reviewed = None;
        }
    }

    /// Follows the record, the peers and the time, and publishes the members that a guard holds back.
    pub fn review(&mut self, cx: &mut Context, peers: &PeerTable) {
        let Some(record) = cx.record() else { return };
        if self.reviewed.as_ref().is_none_or(|inputs| inputs.version != record.ring_version) {
            self.track_dead_members(cx.now, peers, &record);
            if let Some(replace_after_ms) = cx.local.config.replace_after_ms {
                self.replacements.track(cx.now, &record, replace_after_ms);
            }
        }
        let overdue_at = self.dead_since.keys().filter_map(|node| self.overdue_at(cx, node));
        let expires_at = self.replaced_since.keys().filter_map(|node| self.expires_at(cx, &record, node));
        let overdue = overdue_at.clone().filter(|at| *at <= cx.now).count();
        let stalls_at = self.replacements.stall_times();
        let stalled = stalls_at.clone().filter(|at| *at <= cx.now).count();
        self.next_deadline = overdue_at.chain(expires_at).chain(stalls_at).filter(|at| *at > cx.now).min();
        let expired = self.replaced_since.keys().filter(|node| self.is_expired(cx, peers, &record, node));
        let inputs =
            Inputs { version: record.ring_version, overdue, stalled, expired: expired.copied().collect() };
        if self.reviewed.as_ref() == Some(&inputs) {
            return;
        }
        let plan = self.plan(cx, peers, &record);
        let is_silent = |node: &NodeId| !peers.is_up(node);
        let removable = record.removable_members(|node| inputs.expired.contains(node), is_silent);
        let has_exclusion = !record.members_to_exclude(is_silent).is_empty();
        self.has_change = !plan.transitions.is_empty() || !removable.is_empty() || has_exclusion;
        let held_removals: Vec<HeldRemoval> =
            inputs.expired.iter().filter_map(|node| record.held_removal(node, is_silent)).collect();
        if *self.held_removals != held_removals {
            self.held_removals = held_removals.into();
            cx.out.publish(Fact::RemovalsHeld(Arc::clone(&self.held_removals)));
        }
        self.reviewed = Some(inputs);
        if *self.held != plan.held {
            self.held = plan.held.into();
            cx.out.publish(Fact::HealingHeld(Arc::clone(&self.held)));
        }
    }

    pub fn has_change(&self) -> bool {
        self.has_change
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.next_deadline
    }

    /// The members to replace or to reinstate, and those that a guard holds back.
    pub fn plan(&self, cx: &Context, peers: &PeerTable, record: &Record) -> HealingPlan {
        if cx.local.config.replace_after_ms.is_none() {
            return HealingPlan::default();
        }
        let has_stalled = |node: &NodeId| self.replacements.has_stalled(cx.now, node);
        record.plan_healing(|node| self.liveness(cx, peers, node), |node| self.disk(node), has_stalled)
    }

    /// `next`, in which the nodes that join also replace members that are gone. `None` if none does.
    pub fn with_successors(
        &self,
        cx: &Context,
        peers: &PeerTable,
        base: &Record,
        next: &Record,
    ) -> Option<Record> {
        // Without the setting, nothing would reinstate a member that returns.
        cx.local.config.replace_after_ms?;
        let liveness = |node: &NodeId| match self.liveness(cx, peers, node) {
            Liveness::Dead if self.gone_at(cx, node).is_some_and(|at| at <= cx.now) => Liveness::LongDead,
            other => other,
        };
        next.with_successors(base, liveness, |node| self.disk(node))
    }

    /// Whether a member no longer counts towards a join policy's maximum. A node that has just joined is
    /// dead until its first contact, and must count meanwhile.
    pub fn is_gone(&self, cx: &Context, peers: &PeerTable, entry: &RosterEntry) -> bool {
        let node = &entry.member.node;
        !peers.is_up(node)
            && (entry.state == MemberState::Replaced || self.gone_at(cx, node).is_some_and(|at| at <= cx.now))
    }

    /// Whether a node that has asked to join `dc` since `asked_at` should wait, because a member there is
    /// dead but not yet gone. Members that keep failing delay it no longer than one that stays dead.
    pub fn awaits_replacement(&self, cx: &Context, record: &Record, dc: &DcName, asked_at: Tick) -> bool {
        if record.is_in_maintenance() {
            return false;
        }
        let is_serving_there = |node: &&NodeId| {
            record.entry(node).is_some_and(|entry| entry.dc == *dc && entry.state == MemberState::Serving)
        };
        let mut gone_at =
            self.dead_since.keys().filter(is_serving_there).filter_map(|node| self.gone_at(cx, node));
        let waits_until = asked_at.plus_ms(cx.local.config.probing.join_probation_ms + gone_after_ms(cx));
        cx.local.config.replace_after_ms.is_some() && cx.now < waits_until && gone_at.any(|at| at > cx.now)
    }

    /// Whether an outgoing member has been dead for long enough to be removed.
    pub fn is_expired(&self, cx: &Context, peers: &PeerTable, record: &Record, node: &NodeId) -> bool {
        self.liveness(cx, peers, node) == Liveness::LongDead
            && self.expires_at(cx, record, node).is_some_and(|at| at <= cx.now)
    }

    /// The outgoing members that are dead, sorted by name. Empty if a setting disables their removal.
    pub fn coming_removals(&self, cx: &Context, peers: &PeerTable, record: &Record) -> Vec<ComingRemoval> {
        let describe = |node: &NodeId| {
            let due_at = self.expires_at(cx, record, node)?.max(self.overdue_at(cx, node)?);
            Some(ComingRemoval {
                member: record.entry(node)?.name.clone(),
                due_in_ms: due_at.max(cx.now).since_us(cx.now).div_ceil(1000),
                held: record.held_removal(node, |node| !peers.is_up(node)),
            })
        };
        let mut removals: Vec<ComingRemoval> = self.replaced_since.keys().filter_map(describe).collect();
        removals.sort_by(|a, b| a.member.cmp(&b.member));
        removals
    }

    /// A member that has never been in contact counts as dead.
    fn track_dead_members(&mut self, now: Tick, peers: &PeerTable, record: &Record) {
        let since = |known: &BTreeMap<NodeId, Tick>, node| (node, known.get(&node).copied().unwrap_or(now));
        let dead = record.roster.iter().map(|entry| entry.member.node).filter(|node| !peers.is_up(node));
        self.dead_since = dead.map(|node| since(&self.dead_since, node)).collect();
        // In records that this node skipped, a member may have returned and been replaced again.
        self.replaced_since
            .retain(|node, _| self.replaced_at_ms.get(node) == record.replaced_at_ms.get(node));
        self.replaced_at_ms.clone_from(&record.replaced_at_ms);
        let replaced = record.outgoing_members().filter(|node| !peers.is_up(node));
        self.replaced_since = replaced.map(|node| since(&self.replaced_since, node)).collect();
    }

    fn liveness(&self, cx: &Context, peers: &PeerTable, node: &NodeId) -> Liveness {
        if peers.is_alive(node) {
            Liveness::Alive
        } else if peers.is_up(node) {
            Liveness::Unconfirmed
        } else if self.overdue_at(cx, node).is_some_and(|at| at <= cx.now) {
            Liveness::LongDead
        } else {
            Liveness::Dead
        }
    }

    fn disk(&self, node: &NodeId) -> Option<DiskUsage> {
        let full = DiskUsage { stored_bytes: 0, free_bytes: 0 };
        self.disks.get(node).copied().or_else(|| self.full_disks.contains(node).then_some(full))
    }

    fn gone_at(&self, cx: &Context, node: &NodeId) -> Option<Tick> {
        Some(self.dead_since.get(node)?.plus_ms(gone_after_ms(cx)))
    }

    fn overdue_at(&self, cx: &Context, node: &NodeId) -> Option<Tick> {
        Some(self.dead_since.get(node)?.plus_ms(cx.local.config.replace_after_ms?))
    }

    /// The end of `remove_after`. The record's time of replacement carries it over restarts. The monotonic
    /// clock also suffices alone, since a record that was decided before protocol 5 has no times.
    fn expires_at(&self, cx: &Context, record: &Record, node: &NodeId) -> Option<Tick> {
        let remove_after_ms = cx.local.config.remove_after.resolve_ms(record.cluster)?;
        let seen_at = self.replaced_since.get(node)?;
        let by_monotonic_clock = seen_at.plus_ms(remove_after_ms);
        let Some(replaced_at_ms) = record.replaced_at_ms.get(node) else { return Some(by_monotonic_clock) };
        let left_ms = replaced_at_ms.saturating_add(remove_after_ms).saturating_sub(cx.corrected_wall_ms);
        let confirmed_at = seen_at.plus_ms(cx.local.config.replace_after_ms?);
        Some(cx.now.plus_ms(left_ms).max(confirmed_at).min(by_monotonic_clock))
    }
}

fn gone_after_ms(cx: &Context) -> u64 {
    cx.local.config.replace_after_ms.map_or(GONE_AFTER_MS, |after_ms| after_ms.min(GONE_AFTER_MS))
}
