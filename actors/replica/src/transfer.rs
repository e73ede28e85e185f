//! Fetches data from other replicas: rebuild, rebalancing, anti-entropy repair and hinted handoff.
//!
//! Every transfer is pulled by its receiver, in a [`session`] that reads from one source. The syncer and the
//! hints actor request single sessions. Rebuild and rebalancing are [`jobs`], which run sessions until they
//! have read enough [`sources`]. All sessions share one [`budget`].
//!
//! | purpose | started by | reads | priority |
//! |---|---|---|---|
//! | rebuild a lost replica | a job | one local source in full; from the others, differences | `Rebuild` |
//! | fill a hole | a job | the keys that it misses | `Rebuild` |
//! | verify the peers of a suspect block | a job | all keys that it would cost, without merging | `Rebuild` |
//! | rebalancing, bootstrap | a job | Merkle tree differences | `Rebalance` |
//! | anti-entropy, hinted handoff | a `RepairTree` request | Merkle tree differences | `Repair` |
//!
//! Deliberately absent: the source's side, which is an ordinary page scan in [`crate::request`].

mod budget;
mod full_read;
mod job;
mod jobs;
mod merkle_diff;
mod roots;
mod session;
mod sources;
mod wanted_keys;

use crate::config::ShardLimits;
use crate::request::ShardRequests;
use crate::requester::{Requester, ShardResponse};
use crate::shard::{Shard, ShardNotice};
use alloc::vec::Vec;
use anser_machine::{AcceptedLoss, Now, Outbox, Peers, ReplicaSummary};
use anser_model::NodeId;
use anser_model::merkle::TreeId;
use anser_proto::quorum::catch_up::CATCH_UP_REPAIRS_MAX;
use anser_proto::quorum::sync::{MerkleTreeName, SyncReply};
use anser_proto::replicate::KeySpan;
use anser_proto::{Body, OpId, Refusal, Role, Tick};
use budget::{Link, Priority, TransferBudget};
use jobs::{JobId, Jobs};
pub(crate) use roots::RootsReport;
use session::{Failure, Outcome, Scope, Session};

/// How long a page is awaited after the source last reported it in transit.
const STALL_MS: u64 = 10_000;
/// The longest delay of tombstone GC by one replication backlog.
const BACKLOG_GC_DELAY_MS_MAX: u64 = 180_000;

/// The receiver of a session's outcome.
#[derive(Debug)]
enum Owner {
    Job(JobId),
    /// The node's syncer, or the hints actor of the source.
    Requester(Requester),
}

impl Owner {
    fn priority(&self) -> Priority {
        match self {
            Owner::Job(id) => id.priority(),
            Owner::Requester(_) => Priority::Repair,
        }
    }
}

/// The transfer scheduler of a shard.
#[derive(Debug)]
pub(crate) struct Transfers {
    sessions: Vec<(Owner, Session)>,
    jobs: Jobs,
    budget: TransferBudget,
    /// A slow page keeps tombstone GC from starting a run until this time.
    gc_delayed_until: Tick,
    /// Since when replicated writes from another data centre have been arriving late.
    backlog_since: Option<Tick>,
}

/// Whether jobs may run. Without a GC fence, the shard could not refuse obsolete states.
fn may_run_jobs(shard: &Shard) -> bool {
    shard.serving().is_ok() && shard.status.fence().is_some()
}

fn link_to(shard: &Shard, node: &NodeId) -> Link {
    if shard.assignment.as_ref().is_some_and(|ring| ring.is_remote(node)) { Link::Wan } else { Link::Local }
}

impl Transfers {
    pub fn new(limits: &ShardLimits) -> Transfers {
        let budget = TransferBudget::new(limits);
        Transfers {
            sessions: Vec::new(),
            jobs: Jobs::default(),
            budget,
            gc_delayed_until: Tick(0),
            backlog_since: None,
        }
    }

    /// A coordinator has sent a request. Jobs are throttled only while that happens.
    pub fn on_foreground_request(&mut self, now: Now) {
        self.budget.on_foreground_request(now.tick);
    }

    /// Starts a repair of `tree` from `source`, for the node's syncer or for the source's hints actor.
    pub fn on_repair_request(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        tree: TreeId,
        source: NodeId,
        out: &mut Outbox,
    ) {
        let is_peer =
            source != shard.node() && shard.assignment.as_ref().is_some_and(|ring| ring.is_member(&source));
        let is_from = |role, node| (requester.from.role, requester.from.node) == (role, node);
        if !(is_from(Role::Syncer, shard.node()) || (is_from(Role::Hints, source) && is_peer)) {
            return shard.refuse(&requester, Refusal::NotAllowed, out);
        }
        // A second session would fetch the same keys again. That matters over the WAN, for a slow page, and
        // for a large group.
        let link = link_to(shard, &source);
        let is_duplicate = |(_, session): &(Owner, Session)| {
            session.scope == Scope::Tree(tree)
                && (session.awaits_slow_page()
                    || session.scope.is_grouped(shard)
                    || (link, session.link) == (Link::Wan, Link::Wan))
        };
        // The syncer runs many repairs only in a catch-up, and while they fetch next to nothing.
        let may_exceed = link == Link::Wan && requester.from.role == Role::Syncer;
        let has_slot = self.has_slot(Priority::Repair, link)
            || (may_exceed && self.sessions.len() < CATCH_UP_REPAIRS_MAX);
        if self.sessions.iter().any(is_duplicate) || !has_slot {
            return shard.refuse(&requester, Refusal::Busy, out);
        }
        let mut session = Session::merkle_diff(source, tree, false, now.tick, requester.deadline);
        if requester.from.role == Role::Hints {
            session.read_hints(shard);
        }
        self.start(shard, now, Owner::Requester(requester), session, out);
    }

    /// Updates the jobs to match the ring and the replica status, and cancels the sessions of obsolete ones.
    pub fn plan<'a>(&mut self, shard: &Shard, now: Now, unverified: impl Iterator<Item = &'a KeySpan>) {
        self.jobs.plan(shard, now.tick, unverified);
        self.sessions.retain(|(owner, _)| !matches!(owner, Owner::Job(id) if !self.jobs.is_running(id)));
    }

    /// Starts sessions for ready jobs, in order of priority, as far as the budget allows.
    pub fn schedule(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        if !may_run_jobs(shard) {
            return;
        }
        for priority in Priority::OF_JOBS {
            while let Some((_, id)) = self.next_job(priority).filter(|(at, _)| *at <= now.tick) {
                let id = id.clone();
                if let Some(session) = self.jobs.advance(shard, now.tick, &id) {
                    self.start(shard, now, Owner::Job(id), session, out);
                }
            }
        }
        shard.status.holes.is_batching = self.jobs.continue_batch();
        shard.status.save_if_due(out);
    }

    /// The next job of a priority and when it is ready, if there is a slot for any source that it may choose.
    fn next_job(&self, priority: Priority) -> Option<(Tick, &JobId)> {
        let has_slots = self.has_slot(priority, Link::Local) && self.has_slot(priority, Link::Wan);
        has_slots.then(|| self.jobs.first_ready(priority))?
    }

    fn has_slot(&self, priority: Priority, link: Link) -> bool {
        let on_link = || self.sessions.iter().filter(|(_, session)| session.link == link);
        let running = on_link().filter(|(owner, _)| owner.priority() == priority).count();
        self.budget.has_slot(priority, link, running, on_link().count())
    }

    fn start(&mut self, shard: &mut Shard, now: Now, owner: Owner, mut session: Session, out: &mut Outbox) {
        session.link = link_to(shard, &session.source);
        let outcome = session.advance(shard, now, out);
        self.keep_or_finish(shard, now, owner, session, outcome, out);
    }

    /// Keeps a session that is still running, and resumes it if the budget allows. Otherwise reports its
    /// outcome to its owner.
    fn keep_or_finish(
        &mut self,
        shard: &mut Shard,
        now: Now,
        owner: Owner,
        mut session: Session,
        mut outcome: Option<Outcome>,
        out: &mut Outbox,
    ) {
        if let (Owner::Job(id), Some(cursor)) = (&owner, session.take_checkpoint())
            && !self.jobs.on_checkpoint(shard, now.tick, id, session.source, cursor)
        {
            outcome.get_or_insert(Err(Failure::ABORTED));
        }
        if outcome.is_none() && session.is_paused() {
            match self.budget.admit(now.tick, owner.priority(), session.link) {
                Ok(()) => outcome = session.resume(shard, now, out),
                Err(opens_at) => session.due_at = opens_at,
            }
        }
        let Some(outcome) = outcome else { return self.sessions.push((owner, session)) };
        if session.link == Link::Wan && session.fetched_bytes == 0 && outcome.is_ok() {
            self.budget.on_nothing_fetched();
        }
        match (owner, outcome) {
            (Owner::Job(id), outcome) => self.jobs.on_session_end(shard, now.tick, &id, &session, outcome),
            (Owner::Requester(requester), Ok(())) => {
                if let Scope::Tree(TreeId { partition, keyspace }) = session.scope
                    && session.scope.is_grouped(shard)
                    && requester.from.role == Role::Syncer
                {
                    let tree = MerkleTreeName { partition, keyspace };
                    let notice =
                        SyncReply::GroupsListed { tree, source: session.source, keys: session.listed_keys() };
                    requester.respond(Body::Synced(notice), out);
                }
                let reply =
                    SyncReply::TreeRepaired { keys: session.repaired_keys, bytes: session.fetched_bytes };
                requester.respond(Body::Synced(reply), out);
            }
            (Owner::Requester(requester), Err(failure)) => shard.refuse(&requester, failure.refusal(), out),
        }
    }

    /// Handles a reply from a source, or from the local replica.
    pub fn on_reply(
        &mut self,
        shard: &mut Shard,
        requests: &mut ShardRequests,
        now: Now,
        response: ShardResponse,
        out: &mut Outbox,
    ) {
        let ShardResponse { op, from, reply } = response;
        let Some(index) = self.sessions.iter().position(|(_, session)| session.awaits(op)) else { return };
        let (owner, mut session) = self.sessions.remove(index);
        if let Body::Replicated(page) = &reply
            && let Some(entries) = page.page_entries()
        {
            let link = if from == session.source { session.link } else { Link::Local };
            self.budget.charge(now.tick, owner.priority(), link, entries.len(), reply.payload_bytes());
        }
        let outcome = session.on_reply(shard, requests, now, from, reply, out);
        self.keep_or_finish(shard, now, owner, session, outcome, out);
        if outcome.is_some() {
            self.schedule(shard, now, out);
        }
    }

    /// Counts a key that a session's merge has changed.
    pub fn on_key_repaired(&mut self, op: OpId) {
        if let Some((_, session)) = self.sessions.iter_mut().find(|(_, session)| session.awaits(op)) {
            session.repaired_keys += 1;
        }
    }

    /// A source reports that a page is still crossing a slow link: extends the wait, or cancels the page.
    ///
    /// Invariant: a page that makes progress is not requested again.
    pub fn on_page_in_transit(&mut self, shard: &Shard, now: Now, notice: &Requester, out: &mut Outbox) {
        let is_awaited = |session: &Session| session.awaits(notice.op) && session.source == notice.from.node;
        if let Some((_, session)) = self.sessions.iter_mut().find(|(_, session)| is_awaited(session)) {
            self.gc_delayed_until = now.tick.plus_ms(STALL_MS);
            if session.extend_timeout(shard, now.tick, self.gc_delayed_until) {
                return;
            }
        }
        notice.respond(Body::Synced(SyncReply::PageCancelled), out);
    }

    pub fn on_backlog_arriving(&mut self, now: Now, is_arriving: bool) {
        self.backlog_since = is_arriving.then(|| self.backlog_since.unwrap_or(now.tick));
    }

    /// Whether a new tombstone GC run must wait for a slow page, or for a backlog of replicated writes.
    ///
    /// Each run invalidates all states in transit, so one that takes longer than the interval between runs
    /// would never be merged. Refusing a later stage of the run would not help: the other members would
    /// advance their GC generation, and this shard follows them.
    pub fn delays_gc(&self, now: Now) -> bool {
        now.tick < self.gc_delayed_until
            || self.backlog_since.is_some_and(|since| now.tick < since.plus_ms(BACKLOG_GC_DELAY_MS_MAX))
    }

    pub fn on_peers(&mut self, shard: &mut Shard, now: Now, peers: &Peers, out: &mut Outbox) {
        self.jobs.on_peers(now.tick, peers);
        self.schedule(shard, now, out);
    }

    /// An operator has accepted the loss of some replicas, so rebuilds stop waiting for them.
    pub fn on_loss_accepted(
        &mut self,
        shard: &mut Shard,
        now: Now,
        accepted: &AcceptedLoss,
        out: &mut Outbox,
    ) {
        self.jobs.restrict_sources(now.tick, &accepted.whole);
        if shard.is_serving()
            && let Some(ring) = &shard.assignment
        {
            self.jobs.accept_lost_keys(shard, now, accepted);
            shard.status.accept_loss(&accepted.gone, ring);
            if shard.stores_acceptances {
                shard.status.limit_sources(&accepted.whole);
                self.jobs.keep_acceptances(shard);
            }
        } else if !shard.has_status() || !shard.status.is_unaffected_by(accepted) {
            // The operator gets no confirmation, and so repeats the command.
            return;
        }
        shard.status.store_acceptance(accepted, out);
        shard.notify(ShardNotice::StatusChanged);
    }

    /// The status of the shard's replicas and jobs. `None` until both the ring and the status are known.
    pub fn summary(&self, shard: &Shard) -> Option<ReplicaSummary> {
        if !shard.has_status() {
            return None;
        }
        let ring = shard.assignment.as_ref()?;
        let (waiting, awaited) = self.jobs.stalled_rebuilds();
        let mut summary = ReplicaSummary { waiting, awaited, ..shard.status.summary(ring) };
        summary.stuck_holes = self.jobs.stuck_holes();
        summary.hole_waits = self.jobs.hole_waits(shard, ring);
        if shard.is_serving() && shard.engine.is_ready_for_repair() {
            summary.repairs = shard.status.holes.repairs();
        }
        summary.arrivals.extend(self.jobs.move_progress(shard, ring));
        Some(summary)
    }

    pub fn wakes_at(&self, shard: &Shard) -> Option<Tick> {
        let sessions = self.sessions.iter().map(|(_, session)| session.due_at).min();
        if self.jobs.is_empty() || !may_run_jobs(shard) {
            return sessions;
        }
        let jobs = Priority::OF_JOBS.into_iter().filter_map(|priority| Some(self.next_job(priority)?.0));
        jobs.chain(sessions).chain(self.jobs.stall_check_at()).min()
    }

    pub fn on_timeout(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        let due: Vec<_> = self.sessions.extract_if(.., |(_, session)| session.due_at <= now.tick).collect();
        for (owner, session) in due {
            let outcome = session.on_timeout();
            self.keep_or_finish(shard, now, owner, session, outcome, out);
        }
        self.schedule(shard, now, out);
        self.jobs.check_stalls_if_due(shard, now.tick);
    }

    /// Abandons all sessions, and returns their requesters.
    pub fn abort(&mut self) -> impl Iterator<Item = Requester> + use<> {
        core::mem::take(&mut self.sessions).into_iter().filter_map(|(owner, _)| match owner {
            Owner::Job(_) => None,
            Owner::Requester(requester) => Some(requester),
        })
    }
}
