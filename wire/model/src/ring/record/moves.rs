//! Copies that change hands: from the rows as they are to those that shall be, the goal. A plain function of the record and of what is known
//! of each copy.
//!
//! Keeps: a row changes by one copy at a time, in two steps. From the first on, a level must be met in the row as it is and in the row as it
//! will be; with the second the latter takes its place. Each step gives the row another epoch, and no other row.

use super::Record;
use crate::id::{Member, NodeId, PartitionId};
use crate::level::Site;
use crate::ring::catalogue::Replicas;
use crate::ring::placement::{Placement, PlacementError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Most concurrent incoming moves per member and replication setting. Not per member alone, since a keyspace whose replicas are up but
/// unreadable would then block all other keyspaces.
const JOINS_MAX: usize = 8;
/// Most copies that move at once.
const MOVES_MAX: usize = 256;

/// One copy of a partition that changes hands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// In which placement.
    pub profile: Replicas,
    /// Who gives it up, if anybody does.
    pub leaves: Option<Member>,
    /// Who takes it, if anybody does.
    pub joins: Option<Member>,
}

/// How far a copy that moves is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Who takes it has not all of it yet.
    UnderWay,
    /// It has.
    Filled,
    /// It can't be had so: who takes it is away, or lost something since it began.
    Hopeless,
}

/// A row of a placement.
type RowName = (PartitionId, Replicas);

impl Move {
    fn row(&self) -> RowName {
        (self.partition, self.profile.clone())
    }

    /// The row after it.
    fn after(&self, row: &[Member]) -> Vec<Member> {
        let mut after = row.to_vec();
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
    /// The replicas of a partition, as quorums see them, in preference order: the row as it is, and behind it, while a copy
    /// moves, the row as it will be. Both must meet a level, each on its own.
    pub fn rows(&self, profile: &Replicas, partition: PartitionId) -> impl Iterator<Item = Vec<Site>> {
        let next = self.moving(profile, partition).map(|one| {
            let row: Vec<Member> = self.placement.replicas(profile, partition).collect();
            let site =
                |member: &Member| Some(Site { node: member.node, dc: self.placement.dc_of(member)?.clone() });
            one.after(&row).iter().filter_map(site).collect()
        });
        core::iter::once(self.placement.sites(profile, partition)).chain(next)
    }

    /// The copy of a row that moves, if one does.
    pub fn moving(&self, profile: &Replicas, partition: PartitionId) -> Option<&Move> {
        self.moves.iter().find(|one| one.partition == partition && one.profile == *profile)
    }

    /// How many copies are still to come to where they shall be.
    pub fn moves_left(&self) -> usize {
        let Some(goal) = &self.goal else { return 0 };
        let left = |(partition, profile): RowName| {
            let there: Vec<Member> = self.placement.replicas(&profile, partition).collect();
            let wanted: Vec<Member> = goal.replicas(&profile, partition).collect();
            let lacks = wanted.iter().filter(|member| !names(&there, member)).count();
            lacks.max(there.iter().filter(|member| !names(&wanted, member)).count())
        };
        self.unsettled(goal).into_iter().map(left).sum()
    }

    /// Finds out who shall hold what, of the members that there are now. Copies move there with the records after this one.
    pub(in crate::ring) fn aim(&mut self) -> Result<(), PlacementError> {
        let profiles: Vec<Replicas> = self.placement.profiles().cloned().collect();
        let before = Some(&self.placement);
        let goal = Placement::compute(self.step, self.partitions, &profiles, &self.roster, before)?;
        self.placement = self.placement.clone().enlist(&self.roster)?;
        self.goal = Some(goal);
        self.settle();
        Ok(())
    }

    /// The record after this one, in which copies that are filled have taken their places, hopeless ones have not, and others begin to
    /// move: to members that can take some. None if there is nothing to change.
    ///
    /// A move runs only while `is_up` holds for enough of its sources. Otherwise it would occupy a slot that other partitions need.
    pub fn moved(
        &self,
        progress: impl Fn(&Move) -> Progress,
        takes: impl Fn(&Member) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> Option<Record> {
        let goal = self.goal.as_ref()?;
        let step = self.step.next();
        let mut next = Record { step, prev: self.hash(), moves: Vec::new(), ..self.clone() };
        let mut ended: BTreeSet<RowName> = BTreeSet::new();
        for one in &self.moves {
            let wanted: Vec<Member> = goal.replicas(&one.profile, one.partition).collect();
            let is_wanted = one.joins.is_none_or(|joins| names(&wanted, &joins))
                && one.leaves.is_none_or(|leaves| !names(&wanted, &leaves));
            match progress(one) {
                Progress::UnderWay if is_wanted && self.has_sources(one, &is_up) => {
                    next.moves.push(one.clone())
                }
                Progress::Filled if is_wanted => {
                    let row: Vec<Member> = self.placement.replicas(&one.profile, one.partition).collect();
                    next.placement.set_row(&one.profile, one.partition, &one.after(&row), step);
                    ended.insert(one.row());
                }
                Progress::UnderWay | Progress::Filled | Progress::Hopeless => {
                    next.placement.touch(&one.profile, one.partition, step);
                    ended.insert(one.row());
                }
            }
        }
        let has_begun = next.begin_moves(goal, &ended, takes, is_up);
        next.settle();
        (has_begun || !ended.is_empty() || next.goal.is_none()).then_some(next)
    }

    /// Begins to move copies, as many as may. Whether any does.
    fn begin_moves(
        &mut self,
        goal: &Placement,
        ended: &BTreeSet<RowName>,
        takes: impl Fn(&Member) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> bool {
        let mut incoming: BTreeMap<Replicas, BTreeMap<Member, usize>> = BTreeMap::new();
        for one in &self.moves {
            if let Some(joins) = one.joins {
                *incoming.entry(one.profile.clone()).or_default().entry(joins).or_default() += 1;
            }
        }
        let under_way: BTreeSet<RowName> = self.moves.iter().map(Move::row).collect();
        let before = self.moves.len();
        for row in self.unsettled(goal) {
            if self.moves.len() >= MOVES_MAX {
                break;
            }
            if under_way.contains(&row) || ended.contains(&row) {
                continue;
            }
            let taking = incoming.entry(row.1.clone()).or_default();
            let has_room = |member: &Member| taking.get(member).copied().unwrap_or(0) < JOINS_MAX;
            let Some(one) = self.next_move(&row, goal, |member| has_room(member) && takes(member), &is_up)
            else {
                continue;
            };
            if let Some(joins) = one.joins {
                *taking.entry(joins).or_default() += 1;
            }
            self.placement.touch(&one.profile, one.partition, self.step);
            self.moves.push(one);
        }
        self.moves.sort_by_key(Move::row);
        self.moves.len() > before
    }

    /// The next copy of a row to move: best one that takes another's place in its data centre; and none goes for good before all others
    /// have come. None if no candidate has both a target and enough live sources.
    pub(in crate::ring) fn next_move(
        &self,
        (partition, profile): &RowName,
        goal: &Placement,
        takes: impl Fn(&Member) -> bool,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> Option<Move> {
        let there: Vec<Member> = self.placement.replicas(profile, *partition).collect();
        let wanted: Vec<Member> = goal.replicas(profile, *partition).collect();
        let mut joining = wanted.iter().copied().filter(|member| !names(&there, member)).peekable();
        let leaving = || there.iter().copied().filter(|member| !names(&wanted, member));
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

    /// The rows that are not as they shall be.
    pub(in crate::ring) fn unsettled(&self, goal: &Placement) -> Vec<RowName> {
        let mut unsettled = Vec::new();
        for profile in self.placement.profiles() {
            for partition in (0..self.partitions).map(PartitionId) {
                let mut there: Vec<_> =
                    self.placement.replicas(profile, partition).map(|member| member.node).collect();
                let mut wanted: Vec<_> =
                    goal.replicas(profile, partition).map(|member| member.node).collect();
                there.sort_unstable();
                wanted.sort_unstable();
                if there != wanted {
                    unsettled.push((partition, profile.clone()));
                }
            }
        }
        unsettled
    }

    /// Ends the moving once all copies are where they shall be.
    fn settle(&mut self) {
        let Some(goal) = self.goal.take() else { return };
        if self.moves.is_empty() && self.unsettled(&goal).is_empty() {
            self.placement = goal.with_epochs_of(&self.placement);
        } else {
            self.goal = Some(goal);
        }
    }

    /// What a record must say of copies that move.
    pub(super) fn check_moves(&self) -> Result<(), &'static str> {
        let Some(goal) = &self.goal else {
            return if self.moves.is_empty() { Ok(()) } else { Err("moves copies without a goal") };
        };
        if !self.placement.profiles().eq(goal.profiles()) {
            return Err("has a goal for other keyspaces than there are");
        }
        if self.moves.len() > MOVES_MAX {
            return Err("moves too many copies at once");
        }
        let rows: Vec<RowName> = self.moves.iter().map(Move::row).collect();
        if !rows.iter().zip(rows.iter().skip(1)).all(|(a, b)| a < b) {
            return Err("moves copies that are not sorted, or two of a row at once");
        }
        for one in &self.moves {
            let row: Vec<Member> = self.placement.replicas(&one.profile, one.partition).collect();
            let dcs = [one.leaves, one.joins].map(|end| end.map(|member| self.placement.dc_of(&member)));
            let fits = match dcs {
                [Some(leaves), Some(joins)] => leaves == joins && joins.is_some(),
                [Some(dc), None] | [None, Some(dc)] => dc.is_some(),
                [None, None] => false,
            };
            let is_left = one.leaves.is_none_or(|leaves| names(&row, &leaves));
            let is_joined = one.joins.is_none_or(|joins| !names(&row, &joins));
            if row.is_empty() || !fits || !is_left || !is_joined || one.after(&row).is_empty() {
                return Err("moves a copy that can't move so");
            }
        }
        Ok(())
    }
}

/// Whether a node is among some members, with whichever folder.
fn names(members: &[Member], wanted: &Member) -> bool {
    members.iter().any(|member| member.node == wanted.node)
}
