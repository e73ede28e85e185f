//! The Paxos proposer: runs ballots for requested changes, topology changes and the election of voters.
//!
//! One *ballot* tries to decide the successor of the adopted record, its *base*:
//!
//! 1. The proposer asks the voters to promise that they will accept no lower ballot (`Prepare`).
//! 2. With a quorum of promises, it proposes a record (`Accept`). If a voter has accepted one already, that
//!    is the record of the highest ballot. Otherwise it is the base with the next change.
//! 3. A record that a quorum accepts is decided. The proposer saves it, and it is then distributed.
//!
//! The *electorate* is normally the voters. It differs only for a change that restores a lost majority.
//!
//! Each record carries one change. Changes are rare, and each is a pure function of the previous record.
//!
//! Invariants: a proposal that may already have been decided is completed first. Once a change has been put
//! to the vote, its operator never gets the reply that nothing changed.

use super::candidates::Candidates;
use super::election::Eligibility;
use super::phase_timeout::PhaseTimeout;
use super::propagation::reply_deadline;
use super::store::RingStore;
use crate::context::{Context, ReplyTo};
use crate::stale_directory::PeerDirectories;
use crate::swim::PeerTable;
use crate::topology::{Topology, first_live_voter};
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Count, MemberRefusal};
use anser_model::NodeId;
use anser_model::ring::{Change, ChangeError, ChangeId, ClusterEvent, Electorate, Record, Requester};
use anser_proto::admin::{AdminReply, AttributedChange, NotChanged};
use anser_proto::quorum::gossip::{Gossip, RingBallot};
use anser_proto::{Refusal, Tick};
use bytes::Bytes;

const QUEUED_CHANGES_MAX: usize = 64;
/// The pause before the next ballot while too few voters are up.
const NO_MAJORITY_PAUSE_MS: u64 = 1000;
/// The longest pause after a failed ballot. It is random, so that two proposers do not duel for ever.
const RETRY_JITTER_MS: u64 = 150;

#[derive(Debug)]
struct ChangeRequest {
    /// `None` for this node's own request.
    operator: Option<ReplyTo>,
    /// The name in the events of the change.
    requester: Option<Requester>,
    id: ChangeId,
    change: Change,
    /// Whether the change has been put to the vote, and may therefore be decided.
    is_proposed: bool,
}

#[derive(Debug)]
enum Phase {
    /// Holds the accepted proposal with the highest ballot among the promises.
    Prepare(Option<(RingBallot, Bytes)>),
    /// Holds the proposed record.
    Accept(Bytes),
}

/// A ballot in progress.
#[derive(Debug)]
struct Attempt {
    ballot: RingBallot,
    /// The record whose successor is being decided.
    base: Arc<Record>,
    electorate: Electorate,
    voters: Vec<NodeId>,
    quorum: usize,
    phase: Phase,
    /// The nodes that have voted in this phase.
    votes: BTreeSet<NodeId>,
    /// The start of this phase.
    began: Tick,
}

/// The state of the proposer.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    queue: VecDeque<ChangeRequest>,
    attempt: Option<Attempt>,
    /// Whether a ballot is needed without a request: to resolve an accepted proposal, or to elect voters.
    needs_ballot: bool,
    /// The highest ballot number seen so far.
    highest_ballot: u64,
    not_before: Tick,
    timeout: PhaseTimeout,
    candidates: Candidates,
    /// The event of `anser init`. It becomes durable with the first record that has events.
    genesis_event: Option<ClusterEvent>,
}

impl Proposals {
    pub fn next_deadline(&self) -> Option<Tick> {
        let start = (self.needs_ballot || !self.queue.is_empty()).then_some(self.not_before);
        let ballot = self.attempt.as_ref().map(|attempt| self.timeout.deadline(attempt.began)).or(start);
        self.queue.iter().filter_map(|request| request.operator).map(reply_deadline).chain(ballot).min()
    }

    /// The time at which [`RingProposer::call_election`] must run again.
    pub fn next_review(&self) -> Option<Tick> {
        self.candidates.next_deadline()
    }

    /// Abandons a ballot that `record` has overtaken. Returns the operators whose changes are in the record.
    pub fn on_adopted(&mut self, now: Tick, record: &Record) -> Vec<ReplyTo> {
        self.attempt.take_if(|attempt| attempt.base.ring_version < record.ring_version);
        self.not_before = now;
        self.needs_ballot = false;
        // The record lists the IDs of its changes, so this also finds those that another proposer completed.
        let is_done = |request: &ChangeRequest| record.changes.contains(&request.id);
        let done: VecDeque<_>;
        (done, self.queue) = self.queue.drain(..).partition(is_done);
        // A different record was decided, so earlier ballots can no longer apply the remaining changes.
        self.queue.iter_mut().for_each(|request| request.is_proposed = false);
        done.into_iter().filter_map(|request| request.operator).collect()
    }

    /// Abandons the ballot, and schedules a retry.
    fn back_off(&mut self, cx: &mut Context) {
        self.attempt = None;
        self.not_before = cx.now.plus_ms(1 + cx.local.random.below(RETRY_JITTER_MS));
    }
}

/// The proposer's state, together with the components that inform its proposals.
pub(crate) struct RingProposer<'a> {
    pub(super) state: &'a mut Proposals,
    pub(super) store: &'a mut RingStore,
    pub(super) peers: &'a PeerTable,
    pub(super) directories: &'a PeerDirectories,
    pub(super) topology: &'a mut Topology,
}

impl RingProposer<'_> {
    pub fn on_initialized(&mut self, event: ClusterEvent) {
        self.state.genesis_event.get_or_insert(event);
    }

    /// The events of `record`, or else that of the initialization.
    pub fn events(&self, record: &Record) -> Vec<ClusterEvent> {
        if record.events.is_empty() {
            return self.state.genesis_event.iter().cloned().collect();
        }
        record.events.clone()
    }

    /// Queues an operator's change, or refuses it.
    pub fn request_change(&mut self, cx: &mut Context, operator: ReplyTo, request: AttributedChange) {
        let AttributedChange { id, change, requester } = request;
        // Only a node itself knows when its replicas are complete, so no operator may rejoin it.
        if matches!(change, Change::Rejoin { .. }) {
            cx.refuse(operator, Refusal::NotAllowed);
        } else if self.state.queue.len() >= QUEUED_CHANGES_MAX {
            cx.refuse(operator, Refusal::Busy);
        } else if cx.local.disk_failed {
            cx.refuse(operator, Refusal::DiskFailed);
        } else if cx.record().is_none() {
            cx.refuse(operator, Refusal::NotServing);
        } else {
            self.enqueue(
                cx,
                ChangeRequest { operator: Some(operator), requester, id, change, is_proposed: false },
            );
        }
    }

    /// Proposes that the ring name this node's data directory, if it names another. Called only while all
    /// local replicas are complete.
    pub fn rejoin(&mut self, cx: &mut Context) {
        let member = cx.local.config.member;
        if cx
            .record()
            .is_some_and(|record| record.entry(&member.node).is_some_and(|own| own.member != member))
            && !cx.local.disk_failed
            && self.state.queue.iter().all(|request| request.operator.is_some())
        {
            let id = ChangeId(cx.local.random.below(u64::MAX));
            let change = Change::Rejoin { member };
            self.enqueue(
                cx,
                ChangeRequest { operator: None, requester: None, id, change, is_proposed: false },
            );
        }
    }

    /// Starts an election if it would add voters, or spread them better. An idle cluster would otherwise keep
    /// the voters of its last outage indefinitely.
    pub fn call_election(&mut self, cx: &mut Context) {
        let Some(record) = cx.record() else { return };
        let has_candidates = self.state.candidates.review(cx, self.peers, &record);
        let is_idle =
            self.state.attempt.is_none() && !self.state.needs_ballot && cx.now >= self.state.not_before;
        if !is_idle || cx.local.disk_failed {
            return;
        }
        let eligibility = self.eligibility(cx);
        let is_first = first_live_voter(&record, self.peers) == Some(cx.me());
        let adds_voters = is_first && eligibility.election_record(&record).is_some();
        let spreads_votes =
            has_candidates && eligibility.spreading_record(&record, &self.state.candidates).is_some();
        if adds_voters || spreads_votes {
            self.force_ballot(cx);
        }
    }

    /// Whether this node has accepted a proposal whose outcome is unknown, and a ballot can still resolve it.
    pub fn has_unresolved_vote(&self, cx: &Context) -> bool {
        self.store.slot().accepted.is_some()
            && cx.record().is_some_and(|record| self.eligibility(cx).is_majority_intact(&record))
    }

    /// Runs a ballot even if no change is queued.
    pub fn force_ballot(&mut self, cx: &mut Context) {
        self.state.needs_ballot = true;
        self.propose(cx);
    }

    /// Starts a ballot, if there is something to decide and none is running.
    pub fn propose(&mut self, cx: &mut Context) {
        let Some(base) = cx.record() else { return };
        if self.state.attempt.is_some() || cx.now < self.state.not_before {
            return;
        }
        // The first request determines who votes, since lost votes cannot be restored by the voters alone.
        // The record is chosen only after phase 1, which may reveal one that must be completed first.
        let (ring_version, electorate) = match self.state.queue.front() {
            Some(first) => (first.change.next_version(base.ring_version), first.change.electorate()),
            None if self.state.needs_ballot || self.has_topology_change(cx, &base) => {
                (base.ring_version.next(), Electorate::Voters)
            }
            None => return,
        };
        let (voters, quorum) = base.deciders(&electorate);
        if self.count_up(&voters) < quorum {
            // Operators are refused immediately. This node's own request stays queued.
            self.state.not_before = cx.now.plus_ms(NO_MAJORITY_PAUSE_MS);
            return self
                .fail(cx, |request| !request.is_proposed && request.change.electorate() == electorate);
        }
        let number = self.state.highest_ballot.saturating_add(1);
        self.state.highest_ballot = number;
        // The number is not stored. The draw keeps a restarted proposer from using the same ballot twice.
        let ballot = RingBallot { number, proposer: cx.me(), draw: cx.local.random.below(u64::MAX) };
        voters.iter().for_each(|voter| cx.send(*voter, Gossip::Prepare { ring_version, ballot }));
        let phase = Phase::Prepare(None);
        let votes = BTreeSet::new();
        self.state.attempt =
            Some(Attempt { ballot, base, electorate, voters, quorum, phase, votes, began: cx.now });
    }

    /// Handles `Promised`, `Accepted` and `BallotRejected`.
    pub fn on_vote(&mut self, cx: &mut Context, from: ReplyTo, vote: Gossip) {
        // A vote for an expired ballot still shows how long votes take, so that the next ballot waits longer.
        if let Gossip::Promised { ballot, .. } | Gossip::Accepted { ballot } = &vote {
            self.state.timeout.on_vote(*ballot, cx.now);
        }
        let Some(attempt) = &mut self.state.attempt else { return };
        if from.ring_version > attempt.base.ring_version {
            // A proposal that is based on an outdated record would fail, or undo a newer change.
            return self.state.back_off(cx);
        }
        match (vote, &mut attempt.phase) {
            (Gossip::Promised { ballot, accepted }, Phase::Prepare(highest)) if ballot == attempt.ballot => {
                let accepted = accepted.map(|accepted| *accepted);
                // If a record is decided already, it is the one with the highest ballot in any quorum.
                if accepted.as_ref().map(|(ballot, _)| ballot) > highest.as_ref().map(|(ballot, _)| ballot) {
                    *highest = accepted;
                }
            }
            (Gossip::Accepted { ballot }, Phase::Accept(_)) if ballot == attempt.ballot => {}
            // A rival is ahead. The pause lets it finish, and the next ballot exceeds its number.
            (Gossip::BallotRejected { by }, _) if by > attempt.ballot => {
                self.state.highest_ballot = self.state.highest_ballot.max(by.number);
                return self.state.back_off(cx);
            }
            // The vote belongs to an earlier ballot or phase.
            _ => return,
        }
        // A repeated vote counts once, and a node outside this ballot's voters does not count.
        attempt.votes.insert(from.node());
        let votes = attempt.voters.iter().filter(|voter| attempt.votes.contains(voter)).count();
        let Some(mut attempt) = self.state.attempt.take_if(|attempt| votes >= attempt.quorum) else { return };
        self.state.timeout.on_quorum(attempt.began, cx.now);
        match &mut attempt.phase {
            Phase::Prepare(highest) => {
                let accepted = highest.take().map(|(_, bytes)| bytes);
                self.on_prepared(cx, attempt, accepted);
            }
            Phase::Accept(bytes) => self.on_decided(cx, bytes.clone()),
        }
    }

    pub fn on_timeout(&mut self, cx: &mut Context) {
        let now = cx.now;
        if let Some(attempt) = &self.state.attempt
            && self.state.timeout.deadline(attempt.began) <= now
        {
            self.state.timeout.on_expired(attempt.ballot, attempt.began);
            self.state.back_off(cx);
        }
        self.fail(cx, |request| request.operator.is_some_and(|operator| reply_deadline(operator) <= now));
        self.propose(cx);
    }

    fn enqueue(&mut self, cx: &mut Context, request: ChangeRequest) {
        match request.change.electorate() {
            // Nothing else can be decided until lost votes are restored.
            Electorate::AllBut(_) => self.state.queue.push_front(request),
            Electorate::Voters => self.state.queue.push_back(request),
        }
        self.propose(cx);
    }

    /// Starts phase 2: proposes a previously `accepted` record again if there is one, else the next change.
    fn on_prepared(&mut self, cx: &mut Context, attempt: Attempt, accepted: Option<Bytes>) {
        let restores_votes = attempt.electorate != Electorate::Voters;
        let proposal = match accepted.and_then(|bytes| Some((Record::decode(&bytes).ok()?, bytes))) {
            // The lost voters may have decided this record, so the restoration builds on it.
            Some((record, _))
                if restores_votes && record.ring_version == attempt.base.ring_version.next() =>
            {
                self.next_proposal(cx, &record, &attempt)
            }
            // A quorum may have accepted this record, so no other may take its version (I-12). Queued
            // requests wait for the next ballot.
            Some((_, bytes)) => Some(bytes),
            None => self.next_proposal(cx, &attempt.base, &attempt),
        };
        // There is nothing to decide. The promises need no release, since any higher ballot replaces them.
        let Some(record) = proposal else {
            self.state.needs_ballot = false;
            return;
        };
        for voter in &attempt.voters {
            cx.send(*voter, Gossip::Accept { ballot: attempt.ballot, record: record.clone() });
        }
        let phase = Phase::Accept(record);
        self.state.attempt = Some(Attempt { phase, votes: BTreeSet::new(), began: cx.now, ..attempt });
    }

    /// The encoded successor of `base`. Every new record passes here, and receives its events (I-228).
    fn next_proposal(&mut self, cx: &mut Context, base: &Record, attempt: &Attempt) -> Option<Bytes> {
        let mut record = self.next_record(cx, base, attempt)?;
        record.set_maintenance_end(base, cx.corrected_wall_ms);
        // A record with a new change ID carries the first request of the queue.
        let request = if record.changes == base.changes { None } else { self.state.queue.front() };
        let requester = request.and_then(|request| request.requester.as_ref());
        record.events = self.events(base);
        record.add_events(base, cx.corrected_wall_ms, requester);
        Some(record.encode())
    }

    fn on_decided(&mut self, cx: &mut Context, bytes: Bytes) {
        // Nothing more is proposed until the record is durable and adopted here.
        self.state.not_before = self.state.timeout.deadline(cx.now);
        // The same record, or a later one, may have arrived from another node during the ballot.
        if let Ok(record) = Record::decode(&bytes)
            && self.store.latest().is_none_or(|latest| record.ring_version > latest.ring_version)
        {
            self.store.save_record(cx, bytes, record, None);
        }
    }

    /// The successor of `base`: with a requested change, else a topology change, else only new voters.
    fn next_record(&mut self, cx: &mut Context, base: &Record, attempt: &Attempt) -> Option<Record> {
        let record = match self.apply_first_request(cx, base, &attempt.electorate) {
            Some(record) => record,
            // This electorate may only restore votes. Every other change needs the voters.
            None if attempt.electorate != Electorate::Voters => return None,
            None => {
                let Some(record) = self.topology.next_record(cx, self.peers, base) else {
                    return self.election_record(cx, base);
                };
                self.topology.start_cooldowns(cx.now, self.peers, base);
                record
            }
        };
        let mut record = self.topology.complete(cx, self.peers, base, record);
        record.set_replacement_times(cx.corrected_wall_ms);
        // Every change also elects voters. A promise in this ballot is fresher evidence of life than gossip.
        record.elect_voters(&base.voters, |member| self.eligibility(cx).vote_status(member, &attempt.votes));
        Some(record)
    }

    /// Applies the first effective request. Earlier ones, which are invalid or already applied, are answered.
    fn apply_first_request(
        &mut self,
        cx: &mut Context,
        base: &Record,
        electorate: &Electorate,
    ) -> Option<Record> {
        loop {
            // A request for another electorate cannot use these promises, and waits for its own ballot.
            let first =
                self.state.queue.front_mut().filter(|first| first.change.electorate() == *electorate)?;
            let reply = match base.next(first.id, &first.change) {
                Ok(Some(record)) => {
                    // The request stays queued until an adopted record contains it, since the ballot may
                    // fail.
                    first.is_proposed = true;
                    return Some(record);
                }
                Ok(None) => AdminReply::Changed { ring_version: base.ring_version },
                Err(error) => {
                    report_refusal(cx, &first.change, &error);
                    AdminReply::NotChanged(NotChanged::Refused(error))
                }
            };
            if let Some(operator) = self.state.queue.pop_front()?.operator {
                cx.respond_admin(operator, reply);
            }
        }
    }

    /// Fails the operators' requests that `select` accepts.
    fn fail(&mut self, cx: &mut Context, select: impl Fn(&ChangeRequest) -> bool) {
        for request in core::mem::take(&mut self.state.queue) {
            if let Some(operator) = request.operator
                && select(&request)
            {
                // A voter may have accepted the change, and any later ballot could then complete it.
                let reason = if request.is_proposed {
                    NotChanged::Unknown
                } else {
                    self.no_majority(cx, &request.change)
                };
                cx.respond_admin(operator, AdminReply::NotChanged(reason));
            } else {
                self.state.queue.push_back(request);
            }
        }
    }

    fn no_majority(&self, cx: &Context, change: &Change) -> NotChanged {
        let voters = cx.record().map(|record| record.deciders(&change.electorate()).0).unwrap_or_default();
        NotChanged::NoMajority { alive: self.count_up(&voters), voters: voters.len() }
    }

    fn count_up(&self, voters: &[NodeId]) -> usize {
        voters.iter().filter(|voter| self.peers.is_up(voter)).count()
    }

    fn has_topology_change(&self, cx: &Context, base: &Record) -> bool {
        self.topology.is_proposal_due(cx.now) && self.topology.next_record(cx, self.peers, base).is_some()
    }

    /// The successor of `base` in which only the voters change: more of them, else a better spread.
    fn election_record(&self, cx: &Context, base: &Record) -> Option<Record> {
        let eligibility = self.eligibility(cx);
        eligibility
            .election_record(base)
            .or_else(|| eligibility.spreading_record(base, &self.state.candidates))
    }

    fn eligibility(&self, cx: &Context) -> Eligibility<'_> {
        Eligibility::new(cx, self.peers, self.directories)
    }
}

/// Reports a refused change of members to the log, since a termination hook may have requested it. An
/// outdated plan is no refusal: its author plans again.
fn report_refusal(cx: &mut Context, change: &Change, error: &ChangeError) {
    if let Change::Members(changes) = change
        && *error != ChangeError::Outdated
    {
        cx.out.count(Count::MemberRefused(Box::new(MemberRefusal::Changes(changes.clone(), error.clone()))));
    }
}
