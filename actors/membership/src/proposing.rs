//! Has the voters decide the changes that this node was asked for: the proposer of a single-decree Paxos for each step.
//!
//! Keeps: what somebody else had begun, and may have been decided, is brought to an end first; nobody hears "nothing changed" once a vote
//! was asked for the change. One change at a time: they are rare, and each is a plain function of the record before.

use crate::founding::Asker;
use crate::membership::Membership;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, Outbox, SlotName};
use anser_model::ring::{Change, ChangeId, Electorate, Record};
use anser_model::{Member, NodeId, RingVersion};
use anser_proto::admin::{AdminReply, NotChanged, required_version};
use anser_proto::gossip::{Ballot, Gossip, PeerState};
use anser_proto::{Address, Body, Refusal, Role, Tick, Version};
use bytes::Bytes;

/// Most changes that wait.
const WISHES_MAX: usize = 64;
/// So long a ballot waits for votes.
const BALLOT_MS: u64 = 1000;
/// Between two ballots, at most: drawn, so that two proposers don't outvote each other for ever.
const PAUSE_MS_MAX: u64 = 150;
/// Members that seem alive are given so long to take a record before whoever asked for it hears that it is there.
const SPREAD_MS: u64 = 250;
/// An asker is answered so much before it stops waiting.
const MARGIN_MS: u64 = 100;
/// From this version on members know of records after the first.
pub(crate) const DECIDES: Version = Version::TWO;

/// A change that somebody wants.
#[derive(Debug)]
struct Wish {
    /// None for this node's own.
    asker: Option<Asker>,
    id: ChangeId,
    change: Change,
    /// Whether a vote was asked for it.
    is_open: bool,
}

/// How far a ballot is.
#[derive(Debug)]
enum Phase {
    Preparing { promised: BTreeSet<NodeId>, accepted: Option<(Ballot, Bytes)> },
    Accepting { accepted: BTreeSet<NodeId>, record: Bytes },
}

#[derive(Debug)]
struct Attempt {
    ballot: Ballot,
    base: Arc<Record>,
    electorate: Electorate,
    /// Whose votes count, and how many it takes.
    voters: Vec<NodeId>,
    needed: usize,
    phase: Phase,
    until: Tick,
}

impl Attempt {
    fn is_enough(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voters.iter().filter(|voter| nodes.contains(voter)).count() >= self.needed
    }
}

/// Changes that are to be decided, and those that spread.
#[derive(Debug, Default)]
pub(crate) struct Proposing {
    wishes: VecDeque<Wish>,
    attempt: Option<Attempt>,
    /// Whether a ballot is needed without a requested change: to finish an open vote, or to elect voters.
    finishes: bool,
    /// The highest ballot number that was heard of.
    highest: u64,
    /// No ballot begins before.
    not_before: Tick,
    /// Who waits until all know a step, and until when.
    spreading: Vec<(Asker, RingVersion, Tick)>,
    /// The step that each member said last.
    steps: BTreeMap<NodeId, RingVersion>,
}

impl Proposing {
    /// A member is at this step.
    pub fn hear_step(&mut self, node: NodeId, step: RingVersion) {
        self.steps.insert(node, step);
    }

    /// Forgets all but these.
    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.steps.retain(|node, _| keep(node));
    }

    /// Whether no ballot is running or waiting to start.
    pub fn is_idle(&self, now: Tick) -> bool {
        self.attempt.is_none() && !self.finishes && now >= self.not_before
    }

    /// When something is to be done.
    pub fn next_timer(&self) -> Option<(Tick, &'static str)> {
        let ballot = match &self.attempt {
            Some(attempt) => Some(attempt.until),
            None => (self.finishes || !self.wishes.is_empty()).then_some(self.not_before),
        };
        let patience =
            self.wishes.iter().filter_map(|wish| wish.asker.map(|(.., until)| patient_until(until)));
        let spread = self.spreading.iter().map(|(.., until)| *until);
        ballot.into_iter().chain(patience).chain(spread).min().map(|at| (at, "decide on the ring"))
    }
}

fn patient_until(deadline: Tick) -> Tick {
    Tick(deadline.0.saturating_sub(MARGIN_MS * 1000))
}

impl Membership {
    /// An operator wants a change.
    pub(crate) fn change_ring(
        &mut self,
        now: Tick,
        asker: Asker,
        id: ChangeId,
        change: Change,
        out: &mut Outbox,
    ) {
        let refusal = if matches!(change, Change::TakeSeat { .. }) {
            Some(Body::Refused(Refusal::NotAllowed))
        } else if self.proposing.wishes.len() >= WISHES_MAX {
            Some(Body::Refused(Refusal::Busy))
        } else if self.disk_failed {
            Some(Body::Refused(Refusal::DiskFailed))
        } else if self.ring.newest().is_none() {
            Some(Body::Refused(Refusal::NotServing))
        } else if self.versions.cluster() < required_version(&change) {
            let old = NotChanged::OldMembers(self.old_members());
            Some(Body::AdminReply(AdminReply::NotChanged(old)))
        } else {
            None
        };
        match refusal {
            Some(body) => self.send(asker.0, asker.1, asker.2, body, out),
            None => {
                let wish = Wish { asker: Some(asker), id, change, is_open: false };
                // Without votes nothing else can be decided.
                match wish.change.electorate() {
                    Electorate::AllBut(_) => self.proposing.wishes.push_front(wish),
                    Electorate::Voters => self.proposing.wishes.push_back(wish),
                }
                self.propose(now, out);
            }
        }
    }

    /// Runs with another data folder than the ring names: once its copies are whole, the ring is to name this one.
    pub(crate) fn claim_seat(&mut self, now: Tick, out: &mut Outbox) {
        let me = self.config.member;
        let seat = |record: &Arc<Record>| record.entry(&me.node).map(|entry| entry.member);
        let is_other = self.ring.newest().and_then(seat).is_some_and(|seat: Member| seat != me);
        if is_other
            && self.versions.cluster() >= DECIDES
            && self.own.is_whole()
            && !self.proposing.wishes.iter().any(|wish| wish.asker.is_none())
            && !self.disk_failed
        {
            let id = ChangeId(self.random.below(u64::MAX));
            let change = Change::TakeSeat { member: me };
            self.proposing.wishes.push_back(Wish { asker: None, id, change, is_open: false });
            self.propose(now, out);
        }
    }

    /// Begins a ballot for the next change, if it is time.
    pub(crate) fn propose(&mut self, now: Tick, out: &mut Outbox) {
        let Some(base) = self.ring.newest().cloned() else { return };
        if self.proposing.attempt.is_some() || now < self.proposing.not_before {
            return;
        }
        let (step, electorate) = match self.proposing.wishes.front() {
            Some(first) => (first.change.step_after(base.step), first.change.electorate()),
            None if self.proposing.finishes || self.moves_copies(now, &base) => {
                (base.step.next(), Electorate::Voters)
            }
            None => return,
        };
        let (voters, needed) = base.deciders(&electorate);
        if voters.iter().filter(|voter| self.seems_up(voter)).count() < needed {
            // Nobody need wait to hear this; an own wish waits for better times.
            self.proposing.not_before = now.plus_ms(BALLOT_MS);
            self.answer_wishes(|wish| !wish.is_open && wish.change.electorate() == electorate, out);
            return;
        }
        self.proposing.highest = self.proposing.highest.saturating_add(1);
        let ballot =
            Ballot { number: self.proposing.highest, proposer: self.me(), draw: self.random.below(u64::MAX) };
        let phase = Phase::Preparing { promised: BTreeSet::new(), accepted: None };
        self.ask_voters(now, &voters, &Gossip::Prepare { step, ballot }, out);
        let until = now.plus_ms(BALLOT_MS);
        self.proposing.attempt = Some(Attempt { ballot, base, electorate, voters, needed, phase, until });
    }

    /// Whether this node voted for a record of which it does not know whether it was decided; and it can be, since most votes are there.
    pub(crate) fn has_open_vote(&self) -> bool {
        let Some(record) = self.ring.newest().filter(|_| self.ring.cell.accepted.is_some()) else {
            return false;
        };
        let is_there = |voter: &&Member| **voter == self.config.member || self.directories.is_present(voter);
        record.voters.iter().filter(is_there).count() > record.voters.len() / 2
    }

    /// Has that brought to a decision: somebody needs to know the newest record.
    pub(crate) fn finish_vote(&mut self, now: Tick, out: &mut Outbox) {
        self.proposing.finishes = true;
        self.propose(now, out);
    }

    pub(crate) fn seems_up(&self, node: &NodeId) -> bool {
        *node == self.me() || self.peers.get(node).is_some_and(|peer| peer.state != PeerState::Dead)
    }

    /// Whether a node is known to be alive: one of which nothing was heard yet may be, and is not.
    pub(crate) fn is_alive(&self, node: &NodeId) -> bool {
        *node == self.me() || self.peers.get(node).is_some_and(|peer| peer.state == PeerState::Alive)
    }

    fn ask_voters(&mut self, now: Tick, voters: &[NodeId], gossip: &Gossip, out: &mut Outbox) {
        for voter in voters {
            self.gossip(now, *voter, gossip.clone(), out);
        }
    }

    /// A voter that is at some step answers.
    pub(crate) fn on_vote(
        &mut self,
        now: Tick,
        (voter, step): (NodeId, RingVersion),
        vote: Gossip,
        out: &mut Outbox,
    ) {
        let Some(attempt) = &mut self.proposing.attempt else { return };
        if step > attempt.base.step {
            // What is proposed on an older record than others have is in vain, or would undo that.
            return self.give_up(now);
        }
        match (vote, &mut attempt.phase) {
            (Gossip::Promised { ballot, accepted }, Phase::Preparing { promised, accepted: known })
                if ballot == attempt.ballot =>
            {
                promised.insert(voter);
                let is_later =
                    |other: &(Ballot, Bytes)| known.as_ref().is_none_or(|(ballot, _)| other.0 > *ballot);
                if let Some(later) = accepted.filter(is_later) {
                    *known = Some(later);
                }
                let promised = promised.clone();
                if attempt.is_enough(&promised) {
                    self.ask_for_votes(now, out);
                }
            }
            (Gossip::Accepted { ballot }, Phase::Accepting { accepted, .. }) if ballot == attempt.ballot => {
                accepted.insert(voter);
                let accepted = accepted.clone();
                if attempt.is_enough(&accepted) {
                    self.on_decided(now, out);
                }
            }
            (Gossip::Outvoted { by }, _) if by > attempt.ballot => {
                self.proposing.highest = self.proposing.highest.max(by.number);
                self.give_up(now);
            }
            _ => {}
        }
    }

    /// A majority heeds the ballot: what may have been decided already is proposed again, else the next change.
    fn ask_for_votes(&mut self, now: Tick, out: &mut Outbox) {
        let Some(mut attempt) = self.proposing.attempt.take() else { return };
        let Phase::Preparing { accepted, promised } = &mut attempt.phase else { return };
        let begun = accepted.take().and_then(|(_, bytes)| Some((Record::decode(&bytes).ok()?, bytes)));
        let electorate = &attempt.electorate;
        let record = match begun {
            // It may have been decided by votes that are lost: the new reign goes on from there.
            Some((record, _))
                if *electorate != Electorate::Voters && record.step == attempt.base.step.next() =>
            {
                self.next_record(now, &record, electorate, promised, out)
            }
            Some((_, bytes)) => Some(bytes),
            None => self.next_record(now, &attempt.base, electorate, promised, out),
        };
        // No change may be left.
        let Some(record) = record else {
            self.proposing.finishes = false;
            return;
        };
        let ballot = attempt.ballot;
        self.ask_voters(now, &attempt.voters, &Gossip::Accept { ballot, record: record.clone() }, out);
        attempt.phase = Phase::Accepting { accepted: BTreeSet::new(), record };
        attempt.until = now.plus_ms(BALLOT_MS);
        self.proposing.attempt = Some(attempt);
    }

    /// The record with the first change that can be made. Whoever wants what makes no sense, or is so already, hears that.
    fn next_record(
        &mut self,
        now: Tick,
        base: &Record,
        electorate: &Electorate,
        promised: &BTreeSet<NodeId>,
        out: &mut Outbox,
    ) -> Option<Bytes> {
        let Some(mut record) = self.changed_record(now, base, electorate, out) else {
            let elected = self.record_of_election(base).filter(|_| *electorate == Electorate::Voters);
            return elected.map(|record| record.encode());
        };
        record.seat_voters(&base.voters, |member| self.franchise(member, promised));
        Some(record.encode())
    }

    fn changed_record(
        &mut self,
        now: Tick,
        base: &Record,
        electorate: &Electorate,
        out: &mut Outbox,
    ) -> Option<Record> {
        while self.proposing.wishes.front().is_some_and(|wish| wish.change.electorate() == *electorate)
            && let Some(mut wish) = self.proposing.wishes.pop_front()
        {
            match base.next(wish.id, &wish.change) {
                Ok(Some(record)) => {
                    wish.is_open = true;
                    self.proposing.wishes.push_front(wish);
                    return Some(record);
                }
                Ok(None) => self.reply_to(&wish, AdminReply::Changed { step: base.step }, out),
                Err(error) => self.reply_to(&wish, AdminReply::NotChanged(NotChanged::Refused(error)), out),
            }
        }
        match electorate {
            Electorate::Voters => self.record_of_moves(now, base),
            Electorate::AllBut(_) => None,
        }
    }

    /// A majority voted for a record: it is the next one.
    fn on_decided(&mut self, now: Tick, out: &mut Outbox) {
        let Some(Attempt { phase: Phase::Accepting { record: bytes, .. }, .. }) =
            self.proposing.attempt.take()
        else {
            return;
        };
        // It is in force once it is durable here; until then nothing more is proposed.
        self.proposing.not_before = now.plus_ms(BALLOT_MS);
        let Ok(record) = Record::decode(&bytes) else { return };
        let is_news = self.ring.latest().is_none_or(|latest| record.step > latest.step);
        if is_news && let Some(bytes) = self.ring.begin(bytes, record, None) {
            out.disk(DiskRequest::Save { slot: SlotName::Ring, bytes });
        }
    }

    /// Another record is in force here: what was proposed on the one before is over, and others are told.
    pub(crate) fn on_next_record(&mut self, now: Tick, record: &Arc<Record>, out: &mut Outbox) {
        if self.proposing.attempt.as_ref().is_some_and(|attempt| attempt.base.step < record.step) {
            self.proposing.attempt = None;
        }
        (self.proposing.not_before, self.proposing.finishes) = (now, false);
        let (done, left): (VecDeque<Wish>, VecDeque<Wish>) = core::mem::take(&mut self.proposing.wishes)
            .into_iter()
            .partition(|wish| record.changes.contains(&wish.id));
        self.proposing.wishes = left;
        // Another's record was decided instead: a vote for it settles that the change was not made by that ballot.
        self.proposing.wishes.iter_mut().for_each(|wish| wish.is_open = false);
        for wish in done {
            self.spread(now, wish, record.step);
        }
        self.propose(now, out);
    }

    /// Somebody's change is there: it hears so once all who seem alive know.
    fn spread(&mut self, now: Tick, wish: Wish, step: RingVersion) {
        if let Some(asker) = wish.asker {
            self.proposing.spreading.push((asker, step, now.plus_ms(SPREAD_MS).min(patient_until(asker.2))));
        }
    }

    /// Tries again in a while.
    fn give_up(&mut self, now: Tick) {
        self.proposing.attempt = None;
        self.proposing.not_before = now.plus_ms(1 + self.random.below(PAUSE_MS_MAX));
    }

    /// Does what is due.
    pub(crate) fn run_proposals(&mut self, now: Tick, out: &mut Outbox) {
        if self.proposing.attempt.as_ref().is_some_and(|attempt| attempt.until <= now) {
            self.give_up(now);
        }
        let is_late = |wish: &Wish| wish.asker.is_some_and(|(.., until)| patient_until(until) <= now);
        self.answer_wishes(is_late, out);
        self.propose(now, out);
    }

    /// Answers those whose change is known wherever it can be.
    pub(crate) fn answer_spread(&mut self, now: Tick, out: &mut Outbox) {
        if self.proposing.spreading.is_empty() {
            return;
        }
        let waiting = core::mem::take(&mut self.proposing.spreading);
        for (asker, step, until) in waiting {
            let knows = |node: &NodeId| self.proposing.steps.get(node).is_some_and(|known| *known >= step);
            let mut alive = self.peers.iter().filter(|(_, peer)| peer.state == PeerState::Alive);
            if until <= now || alive.all(|(node, _)| knows(node)) {
                let reply = AdminReply::Changed { step: self.ring.step() };
                self.send(asker.0, asker.1, asker.2, Body::AdminReply(reply), out);
            } else {
                self.proposing.spreading.push((asker, step, until));
            }
        }
    }

    /// Ends some wishes without success.
    fn answer_wishes(&mut self, ends: impl Fn(&Wish) -> bool, out: &mut Outbox) {
        if !self.proposing.wishes.iter().any(|wish| wish.asker.is_some() && ends(wish)) {
            return;
        }
        let wishes = core::mem::take(&mut self.proposing.wishes);
        for wish in wishes {
            if wish.asker.is_none() || !ends(&wish) {
                self.proposing.wishes.push_back(wish);
                continue;
            }
            let why = if wish.is_open { NotChanged::Unknown } else { self.no_majority(&wish.change) };
            self.reply_to(&wish, AdminReply::NotChanged(why), out);
        }
    }

    fn no_majority(&self, change: &Change) -> NotChanged {
        let deciders = |record: &Arc<Record>| record.deciders(&change.electorate()).0;
        let voters = self.ring.newest().map(deciders).unwrap_or_default();
        let alive = voters.iter().filter(|voter| self.seems_up(voter)).count();
        NotChanged::NoMajority { alive, voters: voters.len() }
    }

    fn reply_to(&self, wish: &Wish, reply: AdminReply, out: &mut Outbox) {
        if let Some((to, op, deadline)) = wish.asker {
            self.send(to, op, deadline, Body::AdminReply(reply), out);
        }
    }

    /// Sends a record that is in force to all members.
    pub(crate) fn tell_record(&mut self, now: Tick, out: &mut Outbox) {
        let Some(newest) = self.ring.after(RingVersion(0)) else { return };
        let others: Vec<NodeId> = self.peers.iter().map(|(node, _)| *node).collect();
        for node in others {
            let to = Address { node, role: Role::Membership, slot: 0 };
            let op = self.next_op();
            self.reply(now, to, op, Gossip::PushRing { records: alloc::vec![newest.clone()] }, out);
        }
    }
}
