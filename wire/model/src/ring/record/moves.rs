//! Rebalancing: moving replicas from the current placement to the target placement. Each step is a pure
//! function of the ring record and the reported progress of the transfers.
//!
//! A change of members only computes the target. To replace C with D in the replica set A, B, C:
//!
//! 1. A record lists the *move*, in which D `joins` and C `leaves`. Writes now reach D too.
//! 2. D fetches the earlier writes, and reports that the move is complete.
//! 3. A later record has the replica set A, B, D. C's data is now a hint, which it hands off and drops.
//!
//! Replicas refuse the requests of any other *epoch*, so no coordinator can go on with an outdated replica
//! set. `profile` names the replication setting, which selects a table of the placement.
//!
//! Invariant: a replica set changes by one replica at a time, over two ring versions. From the first,
//! requests must meet their consistency level in both the current and the next replica set. The second makes
//! the next set current. Each of the two raises the epoch of that replica set only.

use super::Record;
use crate::id::{Member, NodeId, PartitionId};
use crate::level::ReplicaSite;
use crate::name::DcName;
use crate::ring::catalogue::Replicas;
use crate::ring::placement::{Placement, PlacementError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Most concurrent incoming moves per member and replication setting. Not per member alone, since a keyspace
/// whose replicas are up but unreadable would then block all other keyspaces. It exceeds the number of
/// concurrent transfers, so that they continue while the ring commits the finished ones.
const JOINS_MAX: usize = 32;
/// Maximum number of concurrent moves in the cluster.
const MOVES_MAX: usize = 256;

/// The transfer, addition or removal of one replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// The replication setting whose replica set changes.
    pub profile: Replicas,
    /// The member that gives up its replica, if any.
    pub leaves: Option<Member>,
    /// The member that receives a replica, if any.
    pub joins: Option<Member>,
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveProgress {
    /// The transfer is incomplete.
    InFlight,
    /// The transfer is complete.
    Complete,
    /// The move cannot finish: the receiver is down, or has lost data since the move started.
    Failed,
}

/// Identifies a replica set.
type ReplicaSetId = (PartitionId, Replicas);

impl Move {
    fn set_id(&self) -> ReplicaSetId {
        (self.partition, self.profile.clone())
    }

    /// The replica set after this move.
    fn after(&self, set: &[Member]) -> Vec<Member> {
        let mut after = set.to_vec();
        let at = self.leaves.and_then(|leaves| after.iter().position(|member| member.node == leaves.node));
        match (at, self.joins) {
            (Some(at), Some(joins)) => after.splice(at..=at, [joins]).for_each(drop),
            (Some(at), None) => _ = after.remove(at),
            (None, joins) => after.extend(joins),
        }
        after
    }
}

impl Record {
    /// A partition's current replica set, followed by its next one if a move is in flight. Each is in
    /// preference order, and each must meet a request's consistency level separately.
    pub fn replica_sets(
        &self,
        profile: &Replicas,
        partition: PartitionId,
    ) -> impl Iterator<Item = Vec<ReplicaSite>> {
        let next = self.move_in_flight(profile, partition).map(|one| {
            let set: Vec<Member> = self.placement.replicas(profile, partition).collect();
            let site = |member: &Member| {
                Some(ReplicaSite { node: member.node, dc: self.placement.dc_of(member)?.clone() })
            };
            one.after(&set).iter().filter_map(site).collect()
        });
        core::iter::once(self.placement.sites(profile, partition)).chain(next)
    }

    /// The move in flight for a replica set, if any.
    pub fn move_in_flight(&self, profile: &Replicas, partition: PartitionId) -> Option<&Move> {
        self.moves.iter().find(|one| one.partition == partition && one.profile == *profile)
    }

    /// The number of moves needed to reach the target placement, including those in flight.
    pub fn moves_left(&self) -> usize {
        self.placement.profiles().map(|profile| self.moves_left_of(profile)).sum()
    }

    /// Like [`Record::moves_left`], for the replica sets of one profile.
    pub fn moves_left_of(&self, profile: &Replicas) -> usize {
        let Some(target) = &self.target else { return 0 };
        let left = |partition| {
            let current = self.placement.sites(profile, partition);
            let wanted = target.sites(profile, partition);
            // One move replaces a replica only within its data centre.
            let mut by_dc: BTreeMap<&DcName, (usize, usize)> = BTreeMap::new();
            for joins in wanted.iter().filter(|site| !current.contains(site)) {
                by_dc.entry(&joins.dc).or_default().0 += 1;
            }
            for leaves in current.iter().filter(|site| !wanted.contains(site)) {
                by_dc.entry(&leaves.dc).or_default().1 += 1;
            }
            by_dc.into_values().map(|(joining, leaving)| joining.max(leaving)).sum::<usize>()
        };
        (0..self.partitions).map(PartitionId).map(left).sum()
    }

    /// The number of replica sets that a node selected by `is_counted` has yet to enter or to leave.
    pub fn unsettled_sets(&self, is_counted: impl Fn(&ReplicaSite) -> bool) -> usize {
        let Some(target) = &self.target else { return 0 };
        let mut unsettled = 0;
        for profile in self.placement.profiles() {
            for partition in (0..self.partitions).map(PartitionId) {
                let current = self.placement.sites(profile, partition);
                let wanted = target.sites(profile, partition);
                let entering = wanted.iter().filter(|site| !current.contains(site));
                let departing = current.iter().filter(|site| !wanted.contains(site));
                unsettled += usize::from(entering.chain(departing).any(&is_counted));
            }
        }
        unsettled
    }

    /// Computes the target placement for the current members. Later records move the replicas.
    pub(in crate::ring) fn compute_target(&mut self) -> Result<(), PlacementError> {
        let profiles: Vec<Replicas> = self.placement.profiles().cloned().collect();
        let before = Some(&self.placement);
        let mut target =
            Placement::compute(self.ring_version, self.partitions, &profiles, &self.roster, before)?;
        target.align_transitional_tables(self.ring_version);
        self.placement = self.placement.clone().with_members(&self.roster)?;
        self.target = Some(target);
        self.adopt_target_if_reached();
        Ok(())
    }

    /// The next record of a rebalancing: commits the completed moves, cancels the failed and obsolete ones,
    /// and starts new moves to members selected by `takes`. `None` if nothing changes.
    ///
    /// A move runs only while `is_up` holds for enough of its sources. Otherwise it would occupy a slot that
    /// other partitions need.
    pub fn advance_moves(
        &self,
        progress: impl Fn(&Move) -> MoveProgress,
        takes: impl Fn(&Member) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> Option<Record> {
        let target = self.target.as_ref()?;
        let ring_version = self.ring_version.next();
        let mut next = Record { ring_version, moves: Vec::new(), ..self.clone() };
        let mut ended: BTreeSet<ReplicaSetId> = BTreeSet::new();
        for one in &self.moves {
            // The target may have changed since the move began.
            let wanted: Vec<Member> = target.replicas(&one.profile, one.partition).collect();
            let is_wanted = one.joins.is_none_or(|joins| has_node(&wanted, &joins))
                && one.leaves.is_none_or(|leaves| !has_node(&wanted, &leaves));
            match progress(one) {
                MoveProgress::InFlight if is_wanted && self.has_sources(one, &is_up) => {
                    next.moves.push(one.clone())
                }
                MoveProgress::Complete if is_wanted => {
                    let set: Vec<Member> = self.placement.replicas(&one.profile, one.partition).collect();
                    next.placement.replace_set(&one.profile, one.partition, &one.after(&set), ring_version);
                    ended.insert(one.set_id());
                }
                // The move is cancelled. Quorums no longer need the next set, so the epoch changes too.
                MoveProgress::InFlight | MoveProgress::Complete | MoveProgress::Failed => {
                    next.placement.set_epoch(&one.profile, one.partition, ring_version);
                    ended.insert(one.set_id());
                }
            }
        }
        let has_started = next.start_moves(target, &ended, takes, is_up);
        next.adopt_target_if_reached();
        let has_changed = has_started || !ended.is_empty() || next.target.is_none();
        has_changed.then(|| Record { prev: self.hash(), ..next })
    }

    /// Starts as many moves as the limits allow. Returns whether any started.
    fn start_moves(
        &mut self,
        target: &Placement,
        ended: &BTreeSet<ReplicaSetId>,
        takes: impl Fn(&Member) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> bool {
        let mut incoming: BTreeMap<Replicas, BTreeMap<Member, usize>> = BTreeMap::new();
        for one in &self.moves {
            if let Some(joins) = one.joins {
                *incoming.entry(one.profile.clone()).or_default().entry(joins).or_default() += 1;
            }
        }
        let in_flight: BTreeSet<ReplicaSetId> = self.moves.iter().map(Move::set_id).collect();
        let before = self.moves.len();
        for set in self.pending_sets(target) {
            if self.moves.len() >= MOVES_MAX {
                break;
            }
            // A set has one move at a time, and the next begins in a later record than the last ended.
            if in_flight.contains(&set) || ended.contains(&set) {
                continue;
            }
            let taking = incoming.entry(set.1.clone()).or_default();
            let has_slot = |member: &Member| taking.get(member).copied().unwrap_or(0) < JOINS_MAX;
            let Some(one) = self.next_move(&set, target, |member| has_slot(member) && takes(member), &is_up)
            else {
                continue;
            };
            if let Some(joins) = one.joins {
                *taking.entry(joins).or_default() += 1;
            }
            self.placement.set_epoch(&one.profile, one.partition, self.ring_version);
            self.moves.push(one);
        }
        self.moves.sort_by_key(Move::set_id);
        self.moves.len() > before
    }

    /// The next move for a replica set. An incoming replica replaces an outgoing one in its data centre if
    /// there is one, and the set shrinks only after all incoming replicas have arrived. `None` if no
    /// candidate has both an available target and enough live sources.
    pub(in crate::ring) fn next_move(
        &self,
        (partition, profile): &ReplicaSetId,
        target: &Placement,
        takes: impl Fn(&Member) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> Option<Move> {
        let current: Vec<Member> = self.placement.replicas(profile, *partition).collect();
        let wanted: Vec<Member> = target.replicas(profile, *partition).collect();
        let mut joining = wanted.iter().copied().filter(|member| !has_node(&current, member)).peekable();
        let leaving = || current.iter().copied().filter(|member| !has_node(&wanted, member));
        let feasible = |leaves, joins| {
            let one = Move { partition: *partition, profile: profile.clone(), leaves, joins };
            self.has_sources(&one, &is_up).then_some(one)
        };
        if joining.peek().is_none() {
            return leaving().find_map(|leaves| feasible(Some(leaves), None));
        }
        joining.filter(takes).find_map(|joins| {
            let dc = self.placement.dc_of(&joins);
            let mut replaced = leaving().filter(|leaves| self.placement.dc_of(leaves) == dc).peekable();
            match replaced.peek() {
                Some(_) => replaced.find_map(|leaves| feasible(Some(leaves), Some(joins))),
                None => feasible(None, Some(joins)),
            }
        })
    }

    /// The replica sets that differ from the target placement.
    pub(in crate::ring) fn pending_sets(&self, target: &Placement) -> Vec<ReplicaSetId> {
        let mut pending_sets = Vec::new();
        let mut current = Vec::new();
        for profile in self.placement.profiles() {
            for partition in (0..self.partitions).map(PartitionId) {
                current.clear();
                current.extend(self.placement.replicas(profile, partition));
                // The nodes of a replica set are distinct.
                let kept = target
                    .replicas(profile, partition)
                    .try_fold(0, |kept, member| has_node(&current, &member).then_some(kept + 1));
                if kept != Some(current.len()) {
                    pending_sets.push((partition, profile.clone()));
                }
            }
        }
        pending_sets
    }

    /// Adopts the target placement once all replica sets match it.
    pub(in crate::ring) fn adopt_target_if_reached(&mut self) {
        let Some(target) = self.target.take() else { return };
        if self.moves.is_empty() && self.pending_sets(&target).is_empty() {
            self.placement = target.with_epochs_of(&self.placement);
            self.end_transitions();
        } else {
            self.target = Some(target);
        }
    }

    /// Validates the target placement and the moves.
    pub(super) fn check_moves(&self) -> Result<(), &'static str> {
        let Some(target) = &self.target else {
            return if self.moves.is_empty() { Ok(()) } else { Err("has moves but no target placement") };
        };
        if !self.placement.profiles().eq(target.profiles()) {
            return Err("has a target placement for different replication settings");
        }
        if !target.has_aligned_tables(self.partitions) {
            return Err("has different targets for one replication setting");
        }
        if self.moves.len() > MOVES_MAX {
            return Err("has too many concurrent moves");
        }
        if !self.moves.iter().map(Move::set_id).is_sorted_by(|a, b| a < b) {
            return Err("has unsorted moves, or two moves for one replica set");
        }
        for one in &self.moves {
            let set: Vec<Member> = self.placement.replicas(&one.profile, one.partition).collect();
            let dcs = [one.leaves, one.joins].map(|end| end.map(|member| self.placement.dc_of(&member)));
            let fits = match dcs {
                [Some(leaves), Some(joins)] => leaves == joins && joins.is_some(),
                [Some(dc), None] | [None, Some(dc)] => dc.is_some(),
                [None, None] => false,
            };
            let is_left = one.leaves.is_none_or(|leaves| has_node(&set, &leaves));
            let is_joined = one.joins.is_none_or(|joins| !has_node(&set, &joins));
            if set.is_empty() || !fits || !is_left || !is_joined || one.after(&set).is_empty() {
                return Err("has a move that does not fit its replica set");
            }
        }
        Ok(())
    }
}

/// Whether `members` contains the node of `wanted`, with any data directory.
fn has_node(members: &[Member], wanted: &Member) -> bool {
    members.iter().any(|member| member.node == wanted.node)
}
