//! One round of votes on a `Prepare` or an `Accept`: sends it, repeats it and counts the answers.
//!
//! Invariant (I-35): a reply is a vote only if the replica's promise equals the round's ballot. Every copy of
//! the message carries the epoch and GC generation in which the local replica began the round.

use super::target::{Target, transfer_us};
use crate::config::retry_delay_us;
use crate::quorum::failure::count_u32;
use crate::quorum::operation::Cx;
use crate::quorum::timers::take_due;
use crate::quorum::view::{RequestHeader, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::state::register::{Ballot, Register};
use anser_model::{GcGeneration, NodeId, backoff};
use anser_proto::client::Failure;
use anser_proto::consensus::register::RegisterAction;
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Capability, Refusal, Tick};
use smallvec::SmallVec;

/// The first wait for a silent replica before the message is sent again. Messages are lost only with their
/// connection.
pub(super) const RESEND_US_MIN: u64 = 200_000;
/// The longest such wait.
const RESEND_US_MAX: u64 = 2_000_000;
/// After this many copies, a silent replica no longer counts as a way to avoid the last resort, and its
/// report of space is no longer awaited.
const PATIENT_SENDS: u8 = 2;
/// A larger proposal that has surprised full disks is superseded without asking for their reserves. A second
/// transfer could outlast its calls, and leave them in doubt.
const RESERVE_ASKED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Round {
    pub ballot: Ballot,
    pub gc_generation: GcGeneration,
    /// When the message was first sent.
    pub began: Tick,
    /// The merged states of the voters.
    pub learned: Register,
    /// Whether every quorum needs a replica that has refused the message for lack of space.
    pub is_stopped_by_space: bool,
    /// The replicas that have refused the proposal which this round supersedes; usually none. Only they are
    /// asked for a promise, and they must be a majority by themselves (I-420).
    pub refusers: Vec<NodeId>,
    message: ReplicaRequest,
    voters: SmallVec<[NodeId; 2]>,
    /// The replicas that refused the last copy of the message.
    refused: Vec<NodeId>,
    /// The replicas that have refused any copy for lack of space, and how often each has.
    space_refusals: BTreeMap<NodeId, u8>,
    /// How often the message was sent before it let replicas use their reserve.
    plain_sends: u8,
    /// Those that have refused, although they could use their reserve.
    without_reserve: Vec<NodeId>,
    /// Whether every quorum needs one of those.
    is_out_of_reserve: bool,
    /// When the message goes to the replicas that refused it.
    retry_at: Option<Tick>,
    retries: u8,
    /// When the message goes to all replicas that have not voted.
    send_at: Tick,
    sends: u8,
}

impl Round {
    /// A round whose message is due at `send_at`.
    pub fn new(ballot: Ballot, gc_generation: GcGeneration, message: ReplicaRequest, send_at: Tick) -> Round {
        Round {
            ballot,
            gc_generation,
            began: send_at,
            learned: Register::default(),
            refusers: Vec::new(),
            message,
            voters: SmallVec::new(),
            refused: Vec::new(),
            is_stopped_by_space: false,
            space_refusals: BTreeMap::new(),
            plain_sends: 0,
            without_reserve: Vec::new(),
            is_out_of_reserve: false,
            retry_at: None,
            retries: 0,
            send_at,
            sends: 0,
        }
    }

    pub fn wakes_at(&self) -> Tick {
        self.retry_at.map_or(self.send_at, |at| at.min(self.send_at))
    }

    /// Sends the copies of the message that are due.
    pub fn send_due(&mut self, target: &Target, header: RequestHeader, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        let is_to_all = self.send_at <= now;
        if !take_due(&mut self.retry_at, now) && !is_to_all {
            return;
        }
        // A replica that has not voted by the time of a repetition may never do so.
        let is_overdue = is_to_all && self.sends > 0;
        if target.lacks_room(cx.view) || (is_overdue && !self.space_refusals.is_empty()) {
            self.ask_for_reserve(cx.view);
        }
        if self.is_out_of_reserve
            || (is_to_all && self.sends >= PATIENT_SENDS && !self.without_reserve.is_empty())
        {
            self.ask_as_last_resort();
        }
        self.plain_sends = self.plain_sends.saturating_add(self.may_ask_for_reserve(cx.view).into());
        if is_to_all {
            let wait_us = backoff(RESEND_US_MIN, RESEND_US_MAX, self.sends.into());
            self.sends = self.sends.saturating_add(1);
            self.send_at =
                now.plus_us(wait_us + transfer_us(self.message.payload_bytes()) * u64::from(self.sends));
        }
        for node in target.plan.replicas.iter().map(|replica| replica.node) {
            let is_due = (is_to_all || self.refused.contains(&node)) && !self.voters.contains(&node);
            let is_asked = !self.excludes_proposer() || self.refusers.contains(&node);
            if is_due && is_asked && node != cx.view.config.me && !cx.view.is_dead(&node) {
                cx.view.ask(node, header, self.message.clone(), cx.out);
            }
        }
        self.refused.clear();
    }

    /// Lets replicas whose space is low accept the proposal (I-321).
    fn ask_for_reserve(&mut self, view: &View) {
        if self.may_ask_for_reserve(view)
            && let ReplicaRequest::Register(request) = &mut self.message
            && let RegisterAction::Accept { state } = &mut request.action
        {
            request.action =
                RegisterAction::AcceptFromReserve { state: core::mem::take(state), is_last_resort: false };
        }
    }

    fn ask_as_last_resort(&mut self) {
        if let ReplicaRequest::Register(request) = &mut self.message
            && let RegisterAction::AcceptFromReserve { is_last_resort, .. } = &mut request.action
        {
            *is_last_resort = true;
        }
    }

    fn action(&self) -> Option<&RegisterAction> {
        let ReplicaRequest::Register(request) = &self.message else { return None };
        Some(&request.action)
    }

    fn asks_for_reserve(&self) -> bool {
        matches!(self.action(), Some(RegisterAction::AcceptFromReserve { .. }))
    }

    /// Whether this is the `Prepare` round of a supersession.
    fn excludes_proposer(&self) -> bool {
        !self.refusers.is_empty() && matches!(self.action(), Some(RegisterAction::Prepare { .. }))
    }

    /// The replicas that have no room for the proposal, if they are a majority. A proposal that supersedes
    /// another adds no data, so a further supersession would gain nothing.
    pub fn refusing_majority(&self, target: &Target) -> Option<Vec<NodeId>> {
        // Only an `Accept` has plain copies, and only from protocol 7.
        let is_large_surprise =
            self.plain_sends > 0 && self.message.payload_bytes() > RESERVE_ASKED_BYTES_MAX;
        let refusers = match (is_large_surprise, self.asks_for_reserve()) {
            (true, _) => self.space_refusals.keys().copied().collect(),
            (false, true) => self.without_reserve.clone(),
            (false, false) => return None,
        };
        let may_supersede = self.refusers.is_empty() && target.is_majority(|node| refusers.contains(node));
        may_supersede.then_some(refusers)
    }

    /// Counts a replica's reply, with the state that it returned. Returns false if it is not a vote.
    pub fn add(&mut self, node: NodeId, promised: Ballot, state: &Register) -> bool {
        if promised != self.ballot {
            return false;
        }
        self.learned.merge(state);
        if !self.voters.contains(&node) {
            self.voters.push(node);
        }
        true
    }

    /// Schedules a retry for a replica that refused.
    pub fn on_refused(&mut self, node: NodeId, refusal: Refusal, target: &Target, cx: &Cx<'_>) {
        let now = cx.now.tick;
        if refusal == Refusal::DiskFull {
            self.note_full_disk(node, target, cx.view);
        }
        if !self.refused.contains(&node) {
            self.refused.push(node);
        }
        if self.retry_at.is_none() {
            self.retry_at =
                Some(now.plus_us(retry_delay_us(self.retries) + transfer_us(self.message.payload_bytes())));
            self.retries = self.retries.saturating_add(1);
        }
    }

    fn note_full_disk(&mut self, node: NodeId, target: &Target, view: &View) {
        let needs_one_of =
            |full: &[NodeId]| !target.is_quorum(view, |node| !full.contains(node) && !view.is_dead(node));
        let asks_for_reserve = self.asks_for_reserve();
        let refusals = self.space_refusals.entry(node).or_default();
        *refusals = refusals.saturating_add(1);
        // A refusal does not name its copy, and those of the earlier copies may arrive late.
        let could_use_reserve = *refusals > self.plain_sends && (asks_for_reserve || *refusals > 1);
        if *refusals == 1 {
            self.is_stopped_by_space = needs_one_of(&Vec::from_iter(self.space_refusals.keys().copied()));
        }
        if could_use_reserve && !self.without_reserve.contains(&node) {
            self.without_reserve.push(node);
            self.is_out_of_reserve = needs_one_of(&self.without_reserve);
        }
    }

    fn may_ask_for_reserve(&self, view: &View) -> bool {
        matches!(self.action(), Some(RegisterAction::Accept { .. }))
            && view.protocol.supports(Capability::SpaceReports)
    }

    /// Whether the voters form a quorum with the local replica.
    pub fn has_quorum(&self, target: &Target, view: &View) -> bool {
        target.is_quorum(view, |node| self.voters.contains(node))
            && (!self.excludes_proposer() || self.has_remote_majority(target))
    }

    pub fn has_vote_of(&self, node: &NodeId) -> bool {
        self.voters.contains(node)
    }

    /// Whether the replicas beyond a quorum may have until the next copy to vote. The round must end well
    /// before `deadline`.
    pub fn may_await_stragglers(&self, deadline: Tick) -> bool {
        self.sends <= PATIENT_SENDS && self.send_at.plus_us(RESEND_US_MIN) < deadline
    }

    /// Whether the voters would form a quorum without the local replica, if one of them proposed.
    pub fn has_remote_majority(&self, target: &Target) -> bool {
        target.is_majority(|node| self.voters.contains(node))
    }

    /// The reason to report for a request whose time ends during this round. A request that adds no data can
    /// use the reserves of nearly full disks. It reports a full disk only if those have run out.
    pub fn shortfall(&self, target: &Target, adds_data: bool) -> Failure {
        let needed = target.plan.needed();
        let alive = count_u32(1 + self.voters.len()).min(needed.saturating_sub(1));
        let lacks_space = if adds_data { !self.space_refusals.is_empty() } else { self.is_out_of_reserve };
        if lacks_space { Failure::DiskFull } else { Failure::Unavailable { needed, alive } }
    }
}
