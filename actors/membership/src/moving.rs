//! Copies that move: each member tells how far those are that it has a part in, and one of the voters has the next record decided by that.
//!
//! Keeps I-15: a copy takes its place only once who takes it has said, at the record that is in force, that it holds all that it must. Which
//! one moves next is the record's own rule. Nothing of it is stored: whoever proposes next is told anew.

use crate::membership::Membership;
use crate::proposing::DECIDES;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::ring::{MemberState, Move, Progress, Record};
use anser_model::{Member, NodeId, RingVersion};
use anser_proto::gossip::Gossip;
use anser_proto::{Tick, Version};

/// What is told is told again after so long: its hearer may have begun anew, or be another by now.
const TELL_MS: u64 = 500;
/// Between two records for copies that move, so that each is for many.
const GAP_MS: u64 = 100;
/// A member that could not take a copy is given none for so long.
const REST_MS: u64 = 5_000;

/// How far the moves of a record are, by their places in its list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Told {
    step: RingVersion,
    filled: Vec<u16>,
    hopeless: Vec<u16>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Moving {
    /// What each member said last.
    told: BTreeMap<NodeId, Told>,
    /// What this node said last, to whom, and when it says so again.
    said: Option<(Told, NodeId)>,
    tells_at: Option<Tick>,
    /// When the next record may be proposed; none if this node does not.
    proposes_at: Option<Tick>,
    rests: BTreeMap<NodeId, Tick>,
    /// Members that are to leave and hold nothing any more, by the record of a step.
    farewells: BTreeMap<NodeId, RingVersion>,
}

impl Moving {
    /// A member that is to leave holds nothing any more, by the record of this step.
    pub fn hear_farewell(&mut self, member: NodeId, step: RingVersion) {
        self.farewells.insert(member, step);
    }

    /// A member says how far its part is.
    pub fn hear(&mut self, member: NodeId, step: RingVersion, filled: Vec<u16>, hopeless: Vec<u16>) {
        self.told.insert(member, Told { step, filled, hopeless });
    }

    /// When something is to be done.
    pub fn next_timer(&self) -> Option<(Tick, &'static str)> {
        self.tells_at.into_iter().chain(self.proposes_at).min().map(|at| (at, "move copies"))
    }

    /// What a member said of a move of this record.
    fn progress(&self, member: &NodeId, step: RingVersion, place: usize) -> Progress {
        let Some(told) = self.told.get(member).filter(|told| told.step == step) else {
            return Progress::UnderWay;
        };
        let names = |places: &[u16]| places.iter().any(|known| usize::from(*known) == place);
        match (names(&told.hopeless), names(&told.filled)) {
            (true, _) => Progress::Hopeless,
            (false, true) => Progress::Filled,
            (false, false) => Progress::UnderWay,
        }
    }
}

impl Membership {
    /// Tells who proposes how far this node's part is, when that has changed or may have been forgotten.
    pub(crate) fn tell_moving(&mut self, now: Tick, out: &mut Outbox) {
        let goes_on = |record: &&Arc<Record>| {
            record.goal.is_some()
                || record.roster.iter().any(|entry| entry.state == MemberState::Leaving)
                || !self.turns(now, record).is_empty()
        };
        let Some(record) = self.ring.newest().filter(goes_on).cloned() else {
            self.moving = Moving::default();
            return;
        };
        let Some(proposer) = record.voters.iter().map(|voter| voter.node).find(|node| self.seems_up(node))
        else {
            (self.moving.tells_at, self.moving.proposes_at) = (None, None);
            return;
        };
        let told = self.own_part(&record);
        let holds_nothing = self.holds_nothing(&record);
        let is_due = self.moving.tells_at.is_none_or(|at| at <= now);
        let said = (told, proposer);
        if is_due || self.moving.said.as_ref() != Some(&said) {
            let Told { step, filled, hopeless } = said.0.clone();
            if holds_nothing && proposer == self.me() {
                self.moving.hear_farewell(proposer, step);
            } else if holds_nothing {
                self.gossip(now, proposer, Gossip::HoldsNothing { step }, out);
            }
            self.moving.said = Some(said);
            self.moving.tells_at = Some(now.plus_ms(TELL_MS));
            if proposer == self.me() {
                self.moving.hear(proposer, step, filled, hopeless);
            } else if !filled.is_empty() || !hopeless.is_empty() {
                self.gossip(now, proposer, Gossip::Moving { step, filled, hopeless }, out);
            }
        }
        if proposer != self.me() {
            self.moving.proposes_at = None;
        } else if self.moving.proposes_at.is_none_or(|at| at <= now) {
            self.propose(now, out);
            self.moving.proposes_at = Some(now.plus_ms(GAP_MS));
        }
    }

    /// How far this node's shards say that they are.
    fn own_part(&self, record: &Record) -> Told {
        let mut told = Told { step: record.step, ..Told::default() };
        if self.versions.cluster() < Version::TWO {
            // Its copies would mint as builds before this one do.
            return told;
        }
        for (place, one) in (0..).zip(&record.moves) {
            let name = (one.partition, one.profile.clone());
            let epoch = record.epoch_of_row(&one.profile, one.partition);
            let known = self.copies.values().find_map(|copies| copies.arrivals.get(&name));
            match known.filter(|(of, _)| *of == epoch) {
                Some((_, Progress::Filled)) => told.filled.push(place),
                Some((_, Progress::Hopeless)) => told.hopeless.push(place),
                Some((_, Progress::UnderWay)) | None => {}
            }
        }
        told
    }

    /// Whether this node proposes a record for copies that move now. Not as long as a member may be of a build that knows no such records.
    pub(crate) fn moves_copies(&self, now: Tick, base: &Arc<Record>) -> bool {
        self.versions.cluster() >= DECIDES
            && self.moving.proposes_at.is_some_and(|at| at <= now)
            && self.moved(now, base).is_some()
    }

    fn moved(&self, now: Tick, base: &Record) -> Option<Record> {
        let progress = |one: &Move| self.progress_of(base, one);
        let takes = |member: &Member| {
            self.is_alive(&member.node)
                && self.moving.rests.get(&member.node).is_none_or(|until| *until <= now)
        };
        let holds_nothing = |member: &Member| self.moving.farewells.get(&member.node) == Some(&base.step);
        base.turned(&self.turns(now, base))
            .or_else(|| base.moved(progress, takes, |node| self.seems_up(node)))
            .or_else(|| base.without_leavers(holds_nothing))
    }

    /// How far a move of a record is, by what members have said.
    fn progress_of(&self, record: &Record, one: &Move) -> Progress {
        let Some(place) = record.moves.iter().position(|known| known == one) else {
            return Progress::UnderWay;
        };
        if let Some(joins) = one.joins {
            return match self.seems_up(&joins.node) {
                true => self.moving.progress(&joins.node, record.step, place),
                false => Progress::Hopeless,
            };
        }
        // Nobody comes: most of those who stay must hold what the one that goes has, of all and of its data centre.
        let is_filled = |node: &NodeId| self.moving.progress(node, record.step, place) == Progress::Filled;
        if record.is_majority_after(one, is_filled) { Progress::Filled } else { Progress::UnderWay }
    }

    /// The next record for copies that move.
    pub(crate) fn record_of_moves(&mut self, now: Tick, base: &Record) -> Option<Record> {
        let next = self.moved(now, base)?;
        let failed = base.moves.iter().filter(|one| self.progress_of(base, one) == Progress::Hopeless);
        let failed: BTreeSet<NodeId> = failed.filter_map(|one| Some(one.joins?.node)).collect();
        self.moving.rests.extend(failed.into_iter().map(|node| (node, now.plus_ms(REST_MS))));
        Some(next)
    }
}
