//! Incremental edits to a placement: adding members and tables, and replacing single rows during rebalancing.

use super::{NOBODY, Placement, PlacementError, Table};
use crate::id::{Member, NodeId, PartitionId, RingVersion};
use crate::ring::catalogue::Replicas;
use crate::ring::roster::{DcName, MemberState, RosterEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

impl Placement {
    /// A placement with these members and no tables.
    pub(super) fn among(members: BTreeMap<NodeId, (Member, DcName)>) -> Result<Placement, PlacementError> {
        // The highest index is reserved for padding.
        if members.len() > usize::from(NOBODY) {
            return Err(PlacementError::TooManyMembers(members.len()));
        }
        let mut dcs: Vec<DcName> = members.values().map(|(_, dc)| dc.clone()).collect();
        dcs.sort_unstable();
        dcs.dedup();
        let place = |dc| dcs.binary_search(dc).ok().and_then(|at| u16::try_from(at).ok()).unwrap_or(0);
        let dc_of = members.values().map(|(_, dc)| place(dc)).collect();
        let members = members.into_values().map(|(member, _)| member).collect();
        Ok(Placement { members, dcs, dc_of, tables: Vec::new() })
    }

    /// Extends the member list to all of `roster`. The replica sets do not change.
    pub(in crate::ring) fn enlist(self, roster: &[RosterEntry]) -> Result<Placement, PlacementError> {
        if roster.iter().all(|entry| self.place(&entry.member.node).is_some()) {
            return Ok(self);
        }
        let mut all: BTreeMap<NodeId, (Member, DcName)> =
            roster.iter().map(|entry| (entry.member.node, (entry.member, entry.dc.clone()))).collect();
        for (member, dc) in self.members.iter().zip(&self.dc_of) {
            if let Some(dc) = self.dcs.get(usize::from(*dc)) {
                all.insert(member.node, (*member, dc.clone()));
            }
        }
        let mut enlisted = Placement::among(all)?;
        enlisted.take_tables(&self);
        Ok(enlisted)
    }

    /// Copies the tables of another placement, whose members must all be in this one.
    fn take_tables(&mut self, other: &Placement) {
        let places: Vec<u16> =
            other.members.iter().map(|member| self.place(&member.node).unwrap_or(NOBODY)).collect();
        let here = |place: &u16| places.get(usize::from(*place)).copied().unwrap_or(NOBODY);
        let tables = other.tables.iter();
        let tables =
            tables.map(|table| Table { rows: table.rows.iter().map(here).collect(), ..table.clone() });
        self.tables.extend(tables);
        self.tables.sort_by(|a, b| a.profile.cmp(&b.profile));
    }

    /// Keeps the tables of `profiles`, drops all others, and computes the missing ones with the epoch `step`.
    pub(in crate::ring) fn with_profiles(
        mut self,
        step: RingVersion,
        partitions: u16,
        profiles: &[Replicas],
        roster: &[RosterEntry],
    ) -> Result<Placement, PlacementError> {
        self.tables.retain(|table| profiles.contains(&table.profile));
        let unplaced: Vec<Replicas> = profiles.iter().filter(|profile| !self.has(profile)).cloned().collect();
        if unplaced.is_empty() {
            return Ok(self);
        }
        let theirs = Placement::compute(step, partitions, &unplaced, roster, None)?;
        let serving = roster.iter().filter(|entry| entry.state == MemberState::Member).cloned();
        let mut all = self.enlist(&serving.collect::<Vec<_>>())?;
        all.take_tables(&theirs);
        Ok(all)
    }

    /// The replication settings that have a table.
    pub fn profiles(&self) -> impl Iterator<Item = &Replicas> {
        self.tables.iter().map(|table| &table.profile)
    }

    /// Replaces a partition's replica set, and sets its epoch to `step`.
    pub(in crate::ring) fn set_row(
        &mut self,
        profile: &Replicas,
        partition: PartitionId,
        row: &[Member],
        step: RingVersion,
    ) {
        let mut places: Vec<u16> = row.iter().filter_map(|member| self.place(&member.node)).collect();
        let at = usize::from(partition.0);
        let Some(table) = self.tables.iter_mut().find(|table| table.profile == *profile) else { return };
        table.widen(places.len());
        let width = usize::from(table.width);
        places.resize(width, NOBODY);
        if let Some(row) = table.rows.get_mut(at * width..(at + 1) * width) {
            row.copy_from_slice(&places);
        }
        self.touch(profile, partition, step);
    }

    /// Sets a row's epoch to `step`. Needed whenever a move starts or ends, since that changes the quorums.
    pub(in crate::ring) fn touch(&mut self, profile: &Replicas, partition: PartitionId, step: RingVersion) {
        let table = self.tables.iter_mut().find(|table| table.profile == *profile);
        if let Some(epoch) = table.and_then(|table| table.epochs.get_mut(usize::from(partition.0))) {
            *epoch = step;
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
        let place = self.place(&member.node)?;
        self.dcs.get(usize::from(self.dc(place)))
    }

    /// A node's index in the member list.
    fn place(&self, node: &NodeId) -> Option<u16> {
        let at = self.members.binary_search_by_key(node, |member| member.node).ok()?;
        u16::try_from(at).ok()
    }
}

impl Table {
    /// Pads all rows to at least `width` entries.
    fn widen(&mut self, width: usize) {
        let before = usize::from(self.width).max(1);
        if width <= before {
            return;
        }
        let wider = self.rows.chunks(before).flat_map(|row| {
            let padding = core::iter::repeat_n(NOBODY, width - row.len());
            row.iter().copied().chain(padding)
        });
        self.rows = wider.collect();
        self.width = u16::try_from(width).unwrap_or(u16::MAX);
    }
}
