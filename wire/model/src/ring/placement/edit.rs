//! Incremental edits to a placement: adding members and tables, and replacing single replica sets during
//! rebalancing.

use super::{PADDING, Placement, PlacementError, Table};
use crate::id::{Member, NodeId, PartitionId, RingVersion};
use crate::name::DcName;
use crate::ring::catalogue::Replicas;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

impl Placement {
    /// A placement with these members and no tables.
    pub(super) fn without_tables(
        members: BTreeMap<NodeId, (Member, DcName)>,
    ) -> Result<Placement, PlacementError> {
        // The highest index is reserved for padding.
        if members.len() > usize::from(PADDING) {
            return Err(PlacementError::TooManyMembers(members.len()));
        }
        let mut dcs: Vec<DcName> = members.values().map(|(_, dc)| dc.clone()).collect();
        dcs.sort_unstable();
        dcs.dedup();
        let index = |dc| dcs.binary_search(dc).ok().and_then(|at| u16::try_from(at).ok()).unwrap_or(0);
        let dc_of = members.values().map(|(_, dc)| index(dc)).collect();
        let members = members.into_values().map(|(member, _)| member).collect();
        Ok(Placement { members, dcs, dc_of, tables: Vec::new() })
    }

    /// Extends the member list to all of `roster`. The replica sets do not change.
    pub(in crate::ring) fn with_members(self, roster: &[RosterEntry]) -> Result<Placement, PlacementError> {
        if roster.iter().all(|entry| self.index(&entry.member.node).is_some()) {
            return Ok(self);
        }
        let mut all: BTreeMap<NodeId, (Member, DcName)> =
            roster.iter().map(|entry| (entry.member.node, (entry.member, entry.dc.clone()))).collect();
        for (member, dc) in self.members.iter().zip(&self.dc_of) {
            if let Some(dc) = self.dcs.get(usize::from(*dc)) {
                all.insert(member.node, (*member, dc.clone()));
            }
        }
        let mut extended = Placement::without_tables(all)?;
        extended.take_tables(&self);
        Ok(extended)
    }

    /// Copies the tables of another placement, whose members must all be in this one.
    fn take_tables(&mut self, other: &Placement) {
        other.tables.iter().for_each(|table| self.insert_table(other, table.clone()));
    }

    /// Sets the table of `profile` to the replica sets that `other` has for `source`, with epoch `version`.
    /// The members of these replica sets must all be in this placement.
    pub(in crate::ring) fn copy_table(
        &mut self,
        other: &Placement,
        source: &Replicas,
        profile: &Replicas,
        version: RingVersion,
    ) {
        if let Some(table) = other.table(source) {
            let epochs = alloc::vec![version; table.epochs.len()];
            self.insert_table(other, Table { profile: profile.clone(), epochs, ..table.clone() });
        }
    }

    /// Adds or replaces a table whose replica sets refer to the members of `other`.
    fn insert_table(&mut self, other: &Placement, mut table: Table) {
        let indices: Vec<u16> =
            other.members.iter().map(|member| self.index(&member.node).unwrap_or(PADDING)).collect();
        for index in &mut table.sets {
            *index = indices.get(usize::from(*index)).copied().unwrap_or(PADDING);
        }
        self.retain_tables(|profile| *profile != table.profile);
        let at = self.tables.partition_point(|known| known.profile < table.profile);
        self.tables.insert(at, table);
    }

    /// Drops the tables whose profiles are not selected.
    pub(in crate::ring) fn retain_tables(&mut self, is_kept: impl Fn(&Replicas) -> bool) {
        self.tables.retain(|table| is_kept(&table.profile));
    }

    /// Keeps the tables of `profiles`, drops all others, and computes the missing ones with epoch `version`.
    pub(in crate::ring) fn with_profiles(
        mut self,
        version: RingVersion,
        partitions: u16,
        profiles: &[Replicas],
        roster: &[RosterEntry],
    ) -> Result<Placement, PlacementError> {
        self.retain_tables(|profile| profiles.contains(profile));
        let unplaced: Vec<Replicas> = profiles.iter().filter(|profile| !self.has(profile)).cloned().collect();
        if unplaced.is_empty() {
            return Ok(self);
        }
        let theirs = Placement::compute(version, partitions, &unplaced, roster, None)?;
        let serving = roster.iter().filter(|entry| entry.state == MemberState::Serving).cloned();
        let mut all = self.with_members(&serving.collect::<Vec<_>>())?;
        all.take_tables(&theirs);
        Ok(all)
    }

    /// The replication settings that have a table.
    pub fn profiles(&self) -> impl Iterator<Item = &Replicas> {
        self.tables.iter().map(|table| &table.profile)
    }

    /// Replaces a partition's replica set, and sets its epoch to `version`.
    pub(in crate::ring) fn replace_set(
        &mut self,
        profile: &Replicas,
        partition: PartitionId,
        set: &[Member],
        version: RingVersion,
    ) {
        let mut indices: Vec<u16> = set.iter().filter_map(|member| self.index(&member.node)).collect();
        let at = usize::from(partition.0);
        let Some(table) = self.tables.iter_mut().find(|table| table.profile == *profile) else { return };
        table.widen(indices.len());
        let width = usize::from(table.width);
        indices.resize(width, PADDING);
        if let Some(set) = table.sets.get_mut(at * width..(at + 1) * width) {
            set.copy_from_slice(&indices);
        }
        self.set_epoch(profile, partition, version);
    }

    /// Sets a replica set's epoch to `version`. Needed when a move starts or ends, since that changes the
    /// quorums.
    pub(in crate::ring) fn set_epoch(
        &mut self,
        profile: &Replicas,
        partition: PartitionId,
        version: RingVersion,
    ) {
        let table = self.tables.iter_mut().find(|table| table.profile == *profile);
        if let Some(epoch) = table.and_then(|table| table.epochs.get_mut(usize::from(partition.0))) {
            *epoch = version;
        }
    }

    /// Starts a new epoch in every replica set.
    pub(in crate::ring) fn set_all_epochs(&mut self, version: RingVersion) {
        for table in &mut self.tables {
            table.epochs.fill(version);
        }
    }

    /// Copies the epochs of another placement that has the same replica sets.
    #[must_use]
    pub(in crate::ring) fn with_epochs_of(mut self, other: &Placement) -> Placement {
        for table in &mut self.tables {
            if let Some(other) = other.table(&table.profile) {
                table.epochs.clone_from(&other.epochs);
            }
        }
        self
    }

    /// The data centre of a member.
    pub fn dc_of(&self, member: &Member) -> Option<&DcName> {
        let index = self.index(&member.node)?;
        self.dcs.get(usize::from(self.dc(index)))
    }

    /// A node's index in the member list.
    fn index(&self, node: &NodeId) -> Option<u16> {
        let at = self.members.binary_search_by_key(node, |member| member.node).ok()?;
        u16::try_from(at).ok()
    }
}

impl Table {
    /// Pads all replica sets to at least `width` entries.
    fn widen(&mut self, width: usize) {
        let before = usize::from(self.width).max(1);
        if width <= before {
            return;
        }
        let wider = self.sets.chunks(before).flat_map(|set| {
            let padding = core::iter::repeat_n(PADDING, width - set.len());
            set.iter().copied().chain(padding)
        });
        self.sets = wider.collect();
        self.width = u16::try_from(width).unwrap_or(u16::MAX);
    }
}
