//! The placement: one table per replication setting, with one replica set per partition.
//!
//! A replica set is Dynamo's preference list. It is looked up, and not found by a walk along the ring. A
//! *replication setting* (`Replicas`, named `profile` here) gives the replication factor in each data centre.
//! Keyspaces with equal settings share a table.
//!
//! A table is computed in three steps:
//!
//! 1. `quota` gives each serving member of a data centre a number of partitions, in proportion to its weight.
//! 2. `assign` meets these quotas, and keeps as many replicas as it can where they are. The result for one
//!    data centre is a *block*.
//! 3. `order` joins the blocks into replica sets, and orders each set.
//!
//! Invariant: a replica set has distinct nodes, the replication factor's number in each data centre, and
//! distinct zones where there are enough. Nodes agree on the table itself, not on its inputs, because another
//! release may compute a different table from the same inputs.

mod assign;
mod edit;
mod format1;
mod order;
mod quota;

use crate::id::{Member, NodeId, PartitionId, RingVersion};
use crate::level::ReplicaSite;
use crate::name::DcName;
use crate::ring::catalogue::Replicas;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use assign::DcConstraints;
pub(crate) use format1::PlacementOfFormat1;
use serde::{Deserialize, Serialize};

/// The number of replica sets that the search for fallback nodes scans before it tries all members in turn.
const FALLBACK_SETS_MAX: usize = 64;
/// Pads a replica set that is shorter than the widest replica set of its table, which happens during
/// rebalancing.
const PADDING: u16 = u16::MAX;

/// The replica sets of all partitions, stored compactly as indices into a member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The members that replica sets may refer to, sorted.
    members: Vec<Member>,
    /// The data centres, sorted by name.
    dcs: Vec<DcName>,
    /// For each member, the index of its data centre in `dcs`.
    dc_of: Vec<u16>,
    /// One table per replication setting, sorted by setting.
    tables: Vec<Table>,
}

/// The concatenated replica sets of one replication setting. A replica set holds indices into `members`, in
/// preference order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Table {
    profile: Replicas,
    /// The length of the widest replica set. Shorter replica sets are padded with [`PADDING`].
    width: u16,
    sets: Vec<u16>,
    /// For each replica set, the ring version that last changed it.
    epochs: Vec<RingVersion>,
}

/// Why a placement could not be computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// A replication setting matches no serving member.
    #[error("no member can hold data")]
    NoMembers,
    /// The number of members exceeds the range of a table's indices.
    #[error("the cluster has {0} members; a placement supports at most 65535")]
    TooManyMembers(usize),
    /// The partition count is not a power of two from 1 to 32,768.
    #[error("the number of partitions must be a power of two from 1 to 32768, not {0}")]
    Partitions(u32),
}

impl Placement {
    /// Assigns `partitions` partitions of each replication setting to the serving members, moving as few
    /// replicas from `before` as balance allows. Every replica set gets the epoch `ring_version`. The result
    /// is deterministic.
    pub fn compute(
        ring_version: RingVersion,
        partitions: u16,
        profiles: &[Replicas],
        roster: &[RosterEntry],
        before: Option<&Placement>,
    ) -> Result<Placement, PlacementError> {
        if !partitions.is_power_of_two() {
            return Err(PlacementError::Partitions(u32::from(partitions)));
        }
        let mut serving: Vec<&RosterEntry> =
            roster.iter().filter(|entry| entry.state == MemberState::Serving).collect();
        serving.sort_by_key(|entry| entry.member);
        serving.dedup_by_key(|entry| entry.member.node);
        let members = serving.iter().map(|entry| (entry.member.node, (entry.member, entry.dc.clone())));
        let mut placement = Placement::without_tables(members.collect())?;
        let mut profiles: Vec<&Replicas> = profiles.iter().collect();
        profiles.sort_unstable();
        profiles.dedup();
        let mut tables = Vec::with_capacity(profiles.len());
        for profile in profiles {
            let held = previous_sets(before, profile, &placement.members, partitions);
            let blocks: Vec<assign::Block> = placement
                .dcs
                .iter()
                .filter_map(|dc| DcConstraints::of(dc, &serving, profile.in_dc(dc), partitions))
                .map(|data_centre| assign::assign(data_centre, &held))
                .collect();
            let (width, sets) = order::in_preference(&blocks, partitions);
            if width == 0 {
                return Err(PlacementError::NoMembers);
            }
            let epochs = alloc::vec![ring_version; usize::from(partitions)];
            tables.push(Table { profile: profile.clone(), width, sets, epochs });
        }
        placement.tables = tables;
        Ok(placement)
    }

    /// Updates a member's data directory.
    pub(super) fn update_directory(&mut self, member: Member) {
        for known in self.members.iter_mut().filter(|known| known.node == member.node) {
            *known = member;
        }
    }

    /// The ring version that last changed a partition's replica set. `None` for an unknown replication
    /// setting.
    pub fn epoch(&self, profile: &Replicas, partition: PartitionId) -> Option<RingVersion> {
        self.table(profile)?.epochs.get(usize::from(partition.0)).copied()
    }

    /// A partition's replica set, in preference order. Empty for an unknown replication setting.
    pub fn replicas(&self, profile: &Replicas, partition: PartitionId) -> impl Iterator<Item = Member> + '_ {
        let set = self.table(profile).and_then(|table| table.set_of(usize::from(partition.0)));
        set.unwrap_or_default().iter().filter_map(|index| self.members.get(usize::from(*index)).copied())
    }

    /// The number of replicas on each node that has any, over all replication settings.
    pub fn replica_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = alloc::vec![0; self.members.len()];
        for index in self.tables.iter().flat_map(|table| &table.sets) {
            if let Some(count) = counts.get_mut(usize::from(*index)) {
                *count += 1;
            }
        }
        self.members.iter().map(|member| member.node).zip(counts).filter(|(_, count)| *count > 0).collect()
    }

    /// Like [`Placement::replicas`], with each replica's data centre, for quorum arithmetic.
    pub fn sites(&self, profile: &Replicas, partition: PartitionId) -> Vec<ReplicaSite> {
        let set = self.table(profile).and_then(|table| table.set_of(usize::from(partition.0)));
        let site = |index: &u16| {
            let member = self.members.get(usize::from(*index))?;
            let dc = self.dcs.get(usize::from(self.dc(*index)))?;
            Some(ReplicaSite { node: member.node, dc: dc.clone() })
        };
        set.unwrap_or_default().iter().filter_map(site).collect()
    }

    /// A partition's fallback nodes for sloppy quorums, in order of preference. They come from the following
    /// replica sets of the table. Each data centre provides one per replica that it holds, if it has enough
    /// other members.
    pub fn fallbacks(&self, profile: &Replicas, partition: PartitionId) -> impl Iterator<Item = Member> + '_ {
        let indices = self.table(profile).map(|table| self.fallback_order(table, usize::from(partition.0)));
        indices.into_iter().flatten().filter_map(|index| self.members.get(usize::from(index)).copied())
    }

    /// All members of this placement, sorted, including those without replicas.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Whether there is a table for a replication setting.
    pub fn has(&self, profile: &Replicas) -> bool {
        self.table(profile).is_some()
    }

    fn fallback_order(&self, table: &Table, partition: usize) -> Vec<u16> {
        let own = table.set_of(partition).unwrap_or_default();
        // Each data centre provides one fallback node per replica, or all its other members if they are
        // fewer.
        let mut wanted: Vec<(u16, usize)> = Vec::new();
        for dc in own.iter().map(|index| self.dc(*index)) {
            match wanted.iter_mut().find(|(known, _)| *known == dc) {
                Some((_, count)) => *count += 1,
                None => wanted.push((dc, 1)),
            }
        }
        for (dc, count) in &mut wanted {
            let there = self.dc_of.iter().filter(|other| *other == dc).count();
            *count = (*count).min(there.saturating_sub(*count));
        }
        let mut total: usize = wanted.iter().map(|(_, count)| count).sum();
        let mut found: Vec<u16> = Vec::with_capacity(total);
        let sets = table.sets.len() / usize::from(table.width).max(1);
        // This corresponds to Dynamo's walk along the ring. The order depends only on the placement, so reads
        // and writes choose the same nodes.
        let next_sets = (1..sets.min(FALLBACK_SETS_MAX))
            .filter_map(|step| table.set_of((partition + step) % sets))
            .flatten()
            .copied();
        // Those sets may not name enough members. The start varies with the partition, to spread the hints.
        let any = u16::try_from(self.members.len()).unwrap_or(u16::MAX);
        let rest = (0..any).cycle().skip(partition).take(usize::from(any));
        for index in next_sets.chain(rest) {
            if total == 0 {
                break;
            }
            let dc = self.dc(index);
            let open = wanted.iter_mut().find(|(wanted, count)| *wanted == dc && *count > 0);
            if let Some((_, count)) = open
                && !own.contains(&index)
                && !found.contains(&index)
            {
                *count -= 1;
                total -= 1;
                found.push(index);
            }
        }
        found
    }

    fn table(&self, profile: &Replicas) -> Option<&Table> {
        self.tables.iter().find(|table| table.profile == *profile)
    }

    fn dc(&self, index: u16) -> u16 {
        self.dc_of.get(usize::from(index)).copied().unwrap_or(0)
    }

    /// Validates a decoded placement: tables are complete, and each replica set lists distinct, known
    /// members.
    pub(super) fn check(
        &self,
        partitions: u16,
        is_known: impl Fn(&Member) -> bool,
    ) -> Result<(), &'static str> {
        if !self.members.is_sorted_by(|a, b| a.node < b.node) {
            return Err("places data on members that are not sorted and distinct");
        }
        if !self.members.iter().all(is_known) {
            return Err("places data on unknown nodes");
        }
        let dcs = self.dcs.len();
        if self.dc_of.len() != self.members.len() || self.dc_of.iter().any(|dc| usize::from(*dc) >= dcs) {
            return Err("places data on members without a data centre");
        }
        if !self.tables.is_sorted_by(|a, b| a.profile < b.profile) {
            return Err("has placement tables that are not sorted and distinct");
        }
        for table in &self.tables {
            table.check(partitions, self.members.len())?;
        }
        Ok(())
    }
}

impl Table {
    fn set_of(&self, partition: usize) -> Option<&[u16]> {
        let width = usize::from(self.width);
        let start = partition.checked_mul(width)?;
        self.sets.get(start..start.checked_add(width)?).map(without_padding)
    }

    fn check(&self, partitions: u16, members: usize) -> Result<(), &'static str> {
        let width = usize::from(self.width);
        let partitions = usize::from(partitions);
        if width == 0 || self.sets.len() != width * partitions || self.epochs.len() != partitions {
            return Err("has an incomplete placement table");
        }
        let mut set: Vec<u16> = Vec::with_capacity(width);
        for indices in self.sets.chunks(width) {
            set.clear();
            set.extend_from_slice(without_padding(indices));
            set.sort_unstable();
            if !set.is_sorted_by(|a, b| a < b) {
                return Err("places a partition on one node twice");
            }
            if set.last().is_none_or(|index| usize::from(*index) >= members) {
                return Err("has a partition without valid replicas");
            }
        }
        Ok(())
    }
}

/// A replica set without its padding.
fn without_padding(set: &[u16]) -> &[u16] {
    let padding = set.iter().rev().take_while(|index| **index == PADDING).count();
    set.get(..set.len() - padding).unwrap_or_default()
}

/// The replica sets of the previous placement, as indices into the current `members`. The replica sets are
/// empty if there is no previous table with the same number of partitions.
fn previous_sets(
    before: Option<&Placement>,
    profile: &Replicas,
    members: &[Member],
    partitions: u16,
) -> Vec<Vec<u16>> {
    let mut held: Vec<Vec<u16>> = alloc::vec![Vec::new(); usize::from(partitions)];
    let Some((placement, table)) = before.and_then(|before| Some((before, before.table(profile)?))) else {
        return held;
    };
    let width = usize::from(table.width).max(1);
    if table.sets.len() != width * held.len() {
        return held;
    }
    // A node keeps its replicas when its data directory changes.
    let at = |was: &Member| members.binary_search_by_key(&was.node, |member| member.node).ok();
    let now = |was: &Member| at(was).and_then(|at| u16::try_from(at).ok());
    let indices: Vec<Option<u16>> = placement.members.iter().map(now).collect();
    for (set, was) in held.iter_mut().zip(table.sets.chunks(width)) {
        set.extend(was.iter().filter_map(|index| indices.get(usize::from(*index)).copied().flatten()));
    }
    held
}

/// A per-member seed for breaking ties.
fn seed(member: &Member) -> u64 {
    let directory = member.folder.0.first_chunk().copied().map_or(0, u64::from_le_bytes);
    xxhash_rust::xxh3::xxh3_64_with_seed(&member.node.0, directory)
}
