//! The state machine of one page of a quorum scan or a range query.
//!
//! It asks the replicas that a get would ask: one for states, the others for fingerprints. It then fetches
//! the states that differ, and merges them ([`states`]). A replica that refuses or is late is replaced.
//!
//! In a linearizable keyspace, a majority is listed in a fixed order ([`anchor`]), and states are never
//! merged: a key on which the listings differ is read through consensus ([`registers`]).
//!
//! A page of a [snapshot](anser_proto::queries::snapshot) lists a quorum of pins instead of replicas, and
//! returns each key's highest proposal. It never writes, and waits for no lock.
//!
//! Invariant: a page is merged from intact replicas that meet the consistency level, all read in one epoch
//! and one GC generation. Otherwise it fails, so a scan never has a gap.
//!
//! Deliberately absent: fallback nodes, which hold only recent writes and so cannot list a range; and read
//! repair, which would turn a scan of a stale replica into an unthrottled transfer.

mod anchor;
pub(crate) mod form;
pub(crate) mod registers;
mod request;
mod resume;
mod states;

use crate::config::{RESTARTS_MAX, retry_delay_us};
use crate::quorum::failure::{ReplicaRefusal, classify_refusal, count_u32};
use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::selection::{arrange, candidates};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::{OpNumber, take_due};
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anchor::ScanPhase;
use anser_model::{GcGeneration, NodeId, PartitionId};
use anser_proto::client::{Failure, Outcome};
use anser_proto::queries::pin::PinReply;
use anser_proto::queries::range::{Boundary, RangeReply};
use anser_proto::queries::scan::WantedStates;
use anser_proto::queries::snapshot::{KeyPage, Pin, SnapshotReply};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Refusal, Role, Tick};
pub(crate) use request::PageRequest;
use states::{ReplicaListing, States};

/// Most pages in flight, apart from foreground ones.
pub(crate) const PAGES_MAX: usize = 64;
/// A replica is late after the page's timeout divided by this number. It may still answer.
pub(crate) const LATE_PARTS: u64 = 8;
/// A page that reads all reachable replicas stops waiting for the surplus ones when its timeout divided by
/// this number is left.
const SURPLUS_WAIT_PARTS: u64 = 4;

/// A page in flight.
#[derive(Debug)]
pub(crate) struct ScanPage {
    op: OpNumber,
    answer_by: Tick,
    request: PageRequest,
    keyspace_info: KeyspaceInfo,
    plan: Plan,
    late_after_us: u64,
    /// Until this time, the page awaits replicas beyond those that the level requires.
    awaits_all_until: Option<Tick>,
    /// When the first or next attempt starts.
    starts_at: Option<Tick>,
    attempt: Attempt,
    gc_generation: GcGeneration,
    /// The live replicas, best first.
    sources: Vec<ScannedReplica>,
    states: States,
    phase: ScanPhase,
}

/// One replica in the current attempt.
#[derive(Debug)]
struct ScannedReplica {
    node: NodeId,
    status: Status,
    retries: u8,
}

#[derive(Debug)]
enum Status {
    Unasked,
    /// `late_at` is cleared once the replica is late.
    Asked {
        for_states: bool,
        late_at: Option<Tick>,
    },
    /// The replica was busy, and is asked again at this time.
    RetryAt(Tick),
    Listed(ReplicaListing),
    /// The replica is down, or not intact.
    Unusable,
    /// The pin has ended.
    Gone,
}

impl ScanPage {
    /// Creates a page whose first attempt starts at `starts_at`, on [`Input::Timeout`].
    pub fn new(
        op: OpNumber,
        starts_at: Tick,
        answer_by: Tick,
        mut request: PageRequest,
        keyspace_info: KeyspaceInfo,
        plan: Plan,
    ) -> ScanPage {
        // A majority of a linearizable keyspace's replicas has every acknowledged write.
        request.scan.all_reachable &= !keyspace_info.is_linearizable;
        let timeout_us = answer_by.since_us(starts_at);
        let stops_waiting_at = starts_at.plus_us(timeout_us - timeout_us / SURPLUS_WAIT_PARTS);
        ScanPage {
            op,
            answer_by,
            keyspace_info,
            plan,
            late_after_us: timeout_us / LATE_PARTS,
            awaits_all_until: request.scan.all_reachable.then_some(stops_waiting_at),
            states: States::new(request.form().order),
            request,
            starts_at: Some(starts_at),
            attempt: Attempt::default(),
            gc_generation: GcGeneration(0),
            sources: Vec::new(),
            phase: ScanPhase::Listing,
        }
    }
}

impl OpMachine for ScanPage {
    fn wakes_at(&self) -> Tick {
        let sources = self.sources.iter().filter_map(|source| match source.status {
            Status::Asked { late_at, .. } => late_at,
            Status::RetryAt(at) => Some(at),
            Status::Unasked | Status::Listed(_) | Status::Unusable | Status::Gone => None,
        });
        let confirmed_by =
            if let ScanPhase::Confirming { late_at, .. } = self.phase { Some(late_at) } else { None };
        sources
            .chain(self.starts_at)
            .chain(self.awaits_all_until)
            .chain(confirmed_by)
            .fold(self.answer_by, Tick::min)
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        match input {
            Input::Answer(from, attempt, body) => self.on_answer(from, attempt, body, cx),
            Input::Timeout => self.on_timeout(cx),
            Input::Deaths => self.on_deaths(cx),
            Input::Loss(lost) => self.on_loss(lost, cx),
            Input::Ring => self.on_ring(cx),
        }
    }
}

impl ScanPage {
    fn on_answer(&mut self, from: Address, attempt: Attempt, body: Body, cx: &mut Cx<'_>) -> Progress {
        let is_awaited = |source: &ScannedReplica| {
            source.node == from.node && matches!(source.status, Status::Asked { .. })
        };
        let is_current = attempt == self.attempt && from.role == Role::Replica;
        // Once the listings are complete, answers belong to the confirmation or to the reads of single keys.
        match &mut self.phase {
            ScanPhase::Reading(page) => return page.on_answer(attempt, body),
            ScanPhase::Confirming { anchor, .. } if is_current && *anchor == from.node => {
                return self.on_confirmation(body, cx);
            }
            ScanPhase::Listing | ScanPhase::Anchored { .. } | ScanPhase::Confirming { .. } => {}
        }
        if !is_current {
            return Progress::Wait;
        }
        let Some(at) = self.sources.iter().position(is_awaited) else { return Progress::Wait };
        if let Body::Refused(refusal) = body {
            return self.on_refused(at, refusal, cx);
        }
        if let Body::Replicated(reply) = body {
            self.on_listing(at, reply);
        }
        self.advance(cx)
    }

    fn on_timeout(&mut self, cx: &mut Cx<'_>) -> Progress {
        let now = cx.now.tick;
        if now >= self.answer_by {
            return Progress::Failed(self.timed_out());
        }
        take_due(&mut self.awaits_all_until, now);
        // No other replica can confirm for a silent anchor, so the whole attempt is repeated.
        let is_unconfirmed = matches!(self.phase, ScanPhase::Confirming { late_at, .. } if late_at <= now);
        if take_due(&mut self.starts_at, now) || is_unconfirmed {
            return self.start(cx);
        }
        for at in 0..self.sources.len() {
            match self.sources.get_mut(at).map(|source| &mut source.status) {
                // A late replica is no longer expected, so `advance` asks another. Its answer still counts.
                Some(Status::Asked { late_at, .. }) => *late_at = late_at.filter(|late_at| now < *late_at),
                Some(Status::RetryAt(due)) if *due <= now => self.ask(at, cx),
                Some(
                    Status::RetryAt(_)
                    | Status::Unasked
                    | Status::Listed(_)
                    | Status::Unusable
                    | Status::Gone,
                )
                | None => {}
            }
        }
        self.advance(cx)
    }

    fn on_deaths(&mut self, cx: &mut Cx<'_>) -> Progress {
        if matches!(self.phase, ScanPhase::Confirming { anchor, .. } if cx.view.is_dead(&anchor)) {
            return self.start(cx);
        }
        // A listing stays valid after the death of its replica, and an ended pin stays ended.
        for source in &mut self.sources {
            if cx.view.is_dead(&source.node) && !matches!(source.status, Status::Listed(_) | Status::Gone) {
                source.status = Status::Unusable;
            }
        }
        self.advance(cx)
    }

    /// Restarts the page if the local replica lost its data: the states that it returned may exist nowhere
    /// else.
    fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, cx: &mut Cx<'_>) -> Progress {
        // An attempt that has not started has read nothing.
        let is_affected = lost.contains(&self.plan.partition) && self.starts_at.is_none();
        if is_affected { self.start(cx) } else { Progress::Wait }
    }

    /// Restarts the page if the new ring record changed its epoch.
    fn on_ring(&mut self, cx: &mut Cx<'_>) -> Progress {
        let epoch = self.keyspace_info.epoch(&self.plan);
        match self.request.route(cx.view) {
            Ok((keyspace_info, plan)) if keyspace_info.epoch(&plan) == epoch => Progress::Wait,
            Ok(_) | Err(_) => self.start(cx),
        }
    }

    /// Starts an attempt with the current ring record and GC generation, and discards all earlier answers.
    fn start(&mut self, cx: &mut Cx<'_>) -> Progress {
        // The listings are confirmed, and the remaining reads restart themselves.
        if matches!(self.phase, ScanPhase::Reading(_)) {
            return Progress::Wait;
        }
        if self.attempt > Attempt(RESTARTS_MAX) {
            return Progress::Failed(self.timed_out());
        }
        (self.keyspace_info, self.plan) = match self.request.route(cx.view) {
            Ok(route) => route,
            Err(failure) => return Progress::Failed(failure),
        };
        let mut nodes = candidates(cx.view, &self.plan);
        if let Ok(need) = &self.plan.need {
            arrange(need, &FallbackNodes::default(), &mut nodes);
        }
        if !self.plan.need.as_ref().is_ok_and(|need| need.met_by(&nodes)) {
            return self.without_quorum(cx.view.unavailable(&self.plan), cx);
        }
        self.sources = nodes
            .into_iter()
            .map(|node| ScannedReplica { node, status: Status::Unasked, retries: 0 })
            .collect();
        // All requests of the attempt carry this generation, so a replica that has moved on refuses them.
        self.gc_generation = cx.view.place(self.keyspace_info.id, &self.plan).gc_generation;
        self.attempt = self.attempt.next();
        self.starts_at = None;
        self.states = States::new(self.request.form().order);
        self.phase = ScanPhase::Listing;
        self.advance(cx)
    }

    /// Abandons the attempt, and starts another after a delay.
    fn restart_soon(&mut self, cx: &Cx<'_>) -> Progress {
        self.sources = Vec::new();
        self.phase = ScanPhase::Listing;
        self.starts_at = Some(cx.now.tick.plus_us(retry_delay_us(self.attempt.0)));
        Progress::Wait
    }

    fn on_listing(&mut self, at: usize, reply: ReplicaReply) {
        let listing = match reply {
            ReplicaReply::Keys(listing) => self.states.add_keys(listing),
            ReplicaReply::Listed(listing) => self.states.add_range(*listing),
            ReplicaReply::ListedWithResume(listing) => self.states.add_with_resume(*listing),
            ReplicaReply::Pin(PinReply::Gone) => {
                if let Some(source) = self.sources.get_mut(at) {
                    source.status = Status::Gone;
                }
                return;
            }
            _ => return,
        };
        let awaits_anchor = self.awaits_anchor();
        let Some(source) = self.sources.get_mut(at) else { return };
        let is_for_states = matches!(source.status, Status::Asked { for_states: true, .. });
        match listing {
            // A duplicate of the replica's earlier reply.
            Ok(listing) if is_for_states && !self.states.cover(&listing, None) => {}
            Ok(listing) => source.status = Status::Listed(listing),
            Err(_) => source.status = Status::Unusable,
        }
        // Several replicas were asked if one was late. The first listing to arrive decides the anchor.
        if awaits_anchor && let Some(&ReplicaListing { owner, .. }) = source.listing() {
            let anchor = source.node;
            self.set_anchor(anchor, owner);
        }
    }

    fn on_refused(&mut self, at: usize, refusal: Refusal, cx: &mut Cx<'_>) -> Progress {
        let now = cx.now.tick;
        let Some(source) = self.sources.get_mut(at) else { return Progress::Wait };
        source.status = match classify_refusal(refusal) {
            // A restart needs the newer ring record, which gossip should deliver soon.
            ReplicaRefusal::RingVersion => return self.restart_soon(cx),
            ReplicaRefusal::GcGeneration(newer) => {
                // An earlier answer may have a value whose tombstone the other replicas have since erased.
                cx.view.learn_gc_generation(newer);
                return self.start(cx);
            }
            // A busy replica is worth a retry, unlike one that is rebuilding or unreachable.
            ReplicaRefusal::Later if !matches!(refusal, Refusal::NotServing | Refusal::NotSent) => {
                let delay_us = retry_delay_us(source.retries);
                source.retries = source.retries.saturating_add(1);
                Status::RetryAt(now.plus_us(delay_us))
            }
            ReplicaRefusal::Later | ReplicaRefusal::Never => Status::Unusable,
        };
        self.advance(cx)
    }

    /// Replies if the answers suffice. Otherwise sends the requests that are missing.
    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        if self.starts_at.is_some()
            || matches!(self.phase, ScanPhase::Confirming { .. } | ScanPhase::Reading(_))
        {
            return Progress::Wait;
        }
        // Each new listing can move the end nearer, and only the keys before the end need their states.
        let end = self.end().cloned();
        let next = end.as_ref();
        let is_finished = |source: &ScannedReplica| self.is_read(source, next) || !source.is_usable();
        // A page that reads all reachable replicas waits beyond the level, but only for a limited time.
        let awaits_more = self.awaits_all_until.is_some() && !self.sources.iter().all(is_finished);
        if !awaits_more && self.meets_level(|source| self.is_read(source, next)) {
            return self.finish(next, cx);
        }
        // Even the late, busy and unasked replicas would not meet the level, so waiting cannot help.
        if !self.meets_level(ScannedReplica::is_usable) {
            let alive = count_u32(self.sources.iter().filter(|source| source.is_usable()).count());
            return self.without_quorum(Failure::Unavailable { needed: self.plan.needed(), alive }, cx);
        }
        // Each request makes its replica expected, so the loop ends once enough answers are on their way.
        while let Some(at) = self.next_to_ask(next) {
            self.ask(at, cx);
        }
        Progress::Wait
    }

    /// A replica to ask: an unasked one if the level needs it, or one whose listing differs. States are
    /// fetched from one replica at a time, since they often cover the other listings too.
    fn next_to_ask(&self, next: Option<&Boundary>) -> Option<usize> {
        if self.awaits_anchor() {
            return self.next_anchor();
        }
        let needs_more = self.request.scan.all_reachable || !self.meets_level(ScannedReplica::is_expected);
        let may_fetch = !self.expects_states();
        self.sources.iter().position(|source| match &source.status {
            Status::Unasked => needs_more,
            Status::Listed(listing) => may_fetch && !self.states.cover(listing, next),
            Status::Asked { .. } | Status::RetryAt(_) | Status::Unusable | Status::Gone => false,
        })
    }

    fn ask(&mut self, at: usize, cx: &mut Cx<'_>) {
        // Fingerprints suffice while states are on their way from another replica, which usually agrees.
        let for_states = self.awaits_anchor() || !self.expects_states();
        let header = self.header();
        let Some(source) = self.sources.get_mut(at) else { return };
        let late_at = Some(cx.now.tick.plus_us(self.late_after_us));
        source.status = Status::Asked { for_states, late_at };
        let states = if for_states { WantedStates::Except(self.states.known()) } else { WantedStates::None };
        cx.view.ask(
            source.node,
            header,
            self.request.listing(source.node, self.gc_generation, states),
            cx.out,
        );
    }

    fn header(&self) -> RequestHeader {
        let epoch = self.keyspace_info.epoch(&self.plan);
        RequestHeader { op: self.op, attempt: self.attempt, epoch, deadline: self.answer_by }
    }

    fn finish(&mut self, next: Option<&Boundary>, cx: &mut Cx<'_>) -> Progress {
        // Equal listings prove a decision only if the anchor has kept its data until the last of them.
        if let ScanPhase::Anchored { anchor, owner } = self.phase {
            return self.confirm(anchor, owner, next, cx);
        }
        if self.request.pins().is_some() {
            let page = KeyPage { entries: self.states.highest_proposals(next), next: next.cloned() };
            return Progress::Done(Outcome::Snapshot(Box::new(SnapshotReply::Keys(page))));
        }
        let is_read = |node: &NodeId| {
            self.sources.iter().any(|source| source.node == *node && self.is_read(source, next))
        };
        // A client that asked for all reachable replicas must learn whose writes the page may lack.
        let is_reported = |node: &NodeId| self.request.scan.all_reachable && !is_read(node);
        let unread = self.plan.current_replicas().copied().filter(is_reported).collect();
        let form = self.request.form();
        let next_start = self.next_start(next);
        let entries = self.states.merge(next, form, cx.now.wall_ms);
        Progress::Done(form.reply(RangeReply { entries, next: next_start, unread }))
    }

    /// Ends a page that too few replicas can serve. A snapshot is lost only if its pins can never return.
    fn without_quorum(&self, failure: Failure, cx: &Cx<'_>) -> Progress {
        let is_gone = |pin: &Pin| {
            let has_ended =
                |source: &ScannedReplica| source.node == pin.node && matches!(source.status, Status::Gone);
            cx.view.is_removed(&pin.node) || self.sources.iter().any(has_ended)
        };
        match self.request.pins() {
            Some(pins) if !pins.is_met_if(|pin| !is_gone(pin)) => {
                Progress::Done(Outcome::Snapshot(Box::new(SnapshotReply::Lost)))
            }
            Some(_) | None => Progress::Failed(failure),
        }
    }

    /// The end of the page: the nearest end of a listing. Beyond it, that replica may hold a tombstone.
    fn end(&self) -> Option<&Boundary> {
        let order = self.request.form().order;
        let ends = self.sources.iter().filter_map(|source| source.listing()?.next.as_ref());
        ends.min_by(|a, b| order.compare(a, b))
    }

    /// Whether all of a replica's states before `next` are known.
    fn is_read(&self, source: &ScannedReplica, next: Option<&Boundary>) -> bool {
        source.listing().is_some_and(|listing| self.states.cover(listing, next))
    }

    fn expects_states(&self) -> bool {
        let sends_states = |source: &ScannedReplica| {
            matches!(source.status, Status::Asked { for_states: true, late_at: Some(_) })
        };
        self.sources.iter().any(sends_states)
    }

    fn meets_level(&self, counts: impl Fn(&ScannedReplica) -> bool) -> bool {
        let counts = |node: &NodeId| self.sources.iter().any(|source| source.node == *node && counts(source));
        self.plan.need.as_ref().is_ok_and(|need| need.met_if(counts))
    }

    fn timed_out(&self) -> Failure {
        let next = self.end();
        let acked = count_u32(self.sources.iter().filter(|source| self.is_read(source, next)).count());
        Failure::Unknown { acked, needed: self.plan.needed() }
    }
}

impl ScannedReplica {
    fn listing(&self) -> Option<&ReplicaListing> {
        if let Status::Listed(listing) = &self.status { Some(listing) } else { None }
    }

    fn is_usable(&self) -> bool {
        !matches!(self.status, Status::Unusable | Status::Gone)
    }

    /// Whether the replica has answered, or is likely to answer soon.
    fn is_expected(&self) -> bool {
        matches!(self.status, Status::Listed(_) | Status::Asked { late_at: Some(_), .. })
    }
}
