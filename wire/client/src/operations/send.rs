//! Performs the steps of a request's [`RetryDriver`], which makes every retry decision.
//!
//! Invariant: a write that a node may have accepted is recorded in the clock, even if its caller cancels it.
//! A reply that a register may keep is confirmed in that case too.

use super::call::NodeAttempt;
use super::delivery::{Candidates, Delivery, Subject};
use super::overdue::Overdue;
use super::site_route::SiteRoute;
use super::{site_return, trace};
use crate::options::{ReplyKeeping, TIMEOUT_MAX};
use crate::site::Site;
use crate::transport::monitor;
use crate::transport::peer::Peer;
use crate::transport::routing::route::{self, SiteView};
use crate::transport::shared::ClientCore;
use anser_model::ring::DcName;
use anser_model::state::register::{commits_block, hands_over_data};
use anser_model::{Hlc, RequestId};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::client_clock::Timestamp;
use anser_proto::drivers::retry::{Attempt, Cause, OpError, RetryDriver, RetryKind, RetryStep};
use anser_proto::drivers::site::COPY_TIMEOUT;
use anser_proto::quorum::catch_up::CopyRequest;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A request in flight.
struct Sending<'a> {
    shared: &'a ClientCore,
    delivery: Delivery<'a>,
    driver: RetryDriver,
    site: SiteRoute<'a>,
    started: Instant,
    /// The time from `started` to the current step.
    elapsed: Duration,
    random: fastrand::Rng,
    /// The first of the reserved request IDs.
    reserved: RequestId,
    rid: RequestId,
    issued: Timestamp,
    /// Whether a node may have accepted a write with the timestamp `issued`.
    maybe_accepted: bool,
    /// Whether the register has been asked to keep the reply.
    is_kept: bool,
    /// Whether the request gets more time if that reply is outstanding at its timeout.
    may_prolong: bool,
}

impl ClientCore {
    /// Runs one request. `request` builds an attempt from the request ID, the timestamp and the `retry` flag.
    pub async fn execute(
        &self,
        delivery: Delivery<'_>,
        request: impl FnMut(RequestId, Hlc, bool) -> ClientRequest + Send + Sync,
    ) -> Result<Outcome, OpError> {
        self.execute_with_site(delivery, request).await.0
    }

    /// Like [`ClientCore::execute`], and also returns the site of the last attempt.
    pub async fn execute_with_site(
        &self,
        mut delivery: Delivery<'_>,
        mut request: impl FnMut(RequestId, Hlc, bool) -> ClientRequest + Send + Sync,
    ) -> (Result<Outcome, OpError>, Site) {
        if let Err(error) = self.runtime.check_request() {
            return (Err(error), Site::UNKNOWN);
        }
        self.used.store(true, Ordering::Relaxed);
        let _in_flight = self.rotation.track();
        let site = SiteRoute::new(self, delivery.subject);
        if site.is_held() {
            delivery.timeout = site.await_return(delivery.timeout).await;
        }
        let (mut sending, candidates) = Sending::start(self, delivery, site);
        let result = sending.run(candidates, &mut request).await;
        if let Ok(outcome) = &result {
            if let Outcome::Executed(executed) = outcome {
                sending.queue_confirmations(|| executed.payload_bytes());
            }
            self.note_ring_version(outcome);
            if let Some(to) = sending.site.on_success(outcome) {
                // Boxed, so that it does not enlarge the future of every request.
                Box::pin(sending.copy_write(&to)).await;
            }
        }
        let site = sending.site.site().map_or(Site::UNKNOWN, Site::of);
        (result, site)
    }

    /// Copies a key to the site `to`. Returns whether that has succeeded.
    pub(super) async fn copy_key(
        &self,
        copy: &CopyRequest,
        to: &DcName,
        bytes: usize,
        timeout: Duration,
    ) -> bool {
        let mut request = |_: RequestId, _: Hlc, _: bool| ClientRequest::CopyKey(Box::new(copy.clone()));
        let subject = Subject::CopyKey { keyspace: &copy.keyspace, key: &copy.key, to };
        let delivery = Delivery { subject, bytes, timeout };
        let (mut sending, candidates) = Sending::start(self, delivery, SiteRoute::new(self, subject));
        sending.run(candidates, &mut request).await.is_ok()
    }
}

impl<'a> Sending<'a> {
    fn start(
        shared: &'a ClientCore,
        delivery: Delivery<'a>,
        site: SiteRoute<'a>,
    ) -> (Sending<'a>, Candidates) {
        let Delivery { subject, bytes, timeout } = delivery;
        // The IDs are reserved in one step, right after the timestamp: nodes infer a wrong clock if IDs and
        // timestamps are in different orders.
        let (issued, reserved) = match subject.request_ids() {
            0 => (Timestamp::default(), RequestId { writer: 0, seq: 0 }),
            count => (shared.clock.stamp(), shared.request_ids(count)),
        };
        let mut rid = reserved;
        let mut random = shared.random();
        let remote = site.remote_site();
        let view = SiteView::new(&site.view, remote.as_ref());
        let candidates = subject.candidates(shared, view, &mut rid, &mut random);
        let sending = Sending {
            shared,
            delivery,
            driver: RetryDriver::new(subject.kind(), bytes, timeout, candidates.route),
            site,
            started: Instant::now(),
            elapsed: Duration::ZERO,
            random,
            reserved,
            rid,
            issued,
            maybe_accepted: false,
            is_kept: false,
            may_prolong: false,
        };
        (sending, candidates)
    }

    /// Runs passes until the request ends.
    async fn run(
        &mut self,
        mut candidates: Candidates,
        request: &mut (dyn FnMut(RequestId, Hlc, bool) -> ClientRequest + Send + Sync),
    ) -> Result<Outcome, OpError> {
        loop {
            if let Some(outcome) = self.run_pass(&candidates, request).await? {
                return Ok(outcome);
            }
            candidates = self.reroute();
        }
    }

    /// Copies the key of an acknowledged write to another site: in the background, or else within the write's
    /// timeout.
    async fn copy_write(&mut self, to: &DcName) {
        let Delivery { subject, bytes, .. } = self.delivery;
        let (Subject::Put(keyspace, key, _) | Subject::Update(keyspace, key, _)) = subject else { return };
        let Some(from) = self.site.site() else { return };
        let copy = CopyRequest { keyspace: keyspace.clone(), key: key.clone(), from: from.clone() };
        if self.site.view.home.as_ref() == Some(to) && site_return::defer_copy(self.shared, &copy, to, bytes)
        {
            return;
        }
        let timeout = self.driver.left(self.started.elapsed()).min(COPY_TIMEOUT);
        let is_copied = self.shared.copy_key(&copy, to, bytes, timeout).await;
        self.site.on_copy_ended(to, is_copied);
    }

    /// Performs steps until the request ends. Returns `None` if it needs new candidates instead.
    ///
    /// Not generic, since this large future would be compiled again for every kind of request.
    async fn run_pass(
        &mut self,
        candidates: &Candidates,
        request: &mut (dyn FnMut(RequestId, Hlc, bool) -> ClientRequest + Send + Sync),
    ) -> Result<Option<Outcome>, OpError> {
        let Delivery { subject, bytes, .. } = self.delivery;
        let has_queued = AtomicBool::new(false);
        let mut overdue = Overdue::default();
        loop {
            let answer = match self.driver.next(self.elapsed, self.random.f64()) {
                RetryStep::Try { candidate, slice, retry } => {
                    let Some(candidate) = self.site.pick(&candidates.peers, candidate) else {
                        return Err(self.give_up(self.driver.error().clone(), candidates));
                    };
                    let Some(call) = self.start_call(candidates, candidate, slice, retry, &has_queued) else {
                        continue;
                    };
                    let mut request = || request(self.rid, self.issued.hlc, retry);
                    let answer = match subject {
                        Subject::Get(..)
                        | Subject::Put(..)
                        | Subject::Page { .. }
                        | Subject::Range { .. }
                        | Subject::Ticket(..)
                        | Subject::CopyKey { .. }
                        | Subject::Snapshot => Some(call.plain(Role::Coordinator, request).await),
                        Subject::Status(_) => Some(call.plain(Role::Membership, request).await),
                        Subject::Query(keyspace, key, _) | Subject::Update(keyspace, key, _) => {
                            Some(call.typed(keyspace, key, &mut self.driver, request).await)
                        }
                        // Boxed, so that it does not enlarge the future of every request.
                        Subject::Linearizable { keeping, .. } => {
                            let request = request();
                            let request = self.extend(request, keeping);
                            Box::pin(call.linearizable(bytes, &mut overdue, request)).await
                        }
                    };
                    trace::attempt(call.peer, answer.as_ref().unwrap_or(&Attempt::TIMED_OUT));
                    self.site.record(candidate, answer.as_ref().unwrap_or(&Attempt::TIMED_OUT));
                    if answer.is_none() {
                        call.peer.note_failure();
                        self.driver.record_overdue();
                    }
                    if call.peer.failures() > 0 {
                        self.shared.wake_monitor.notify_one();
                    }
                    answer
                }
                RetryStep::Wait(wait) => overdue.unless_decided(sleep(wait)).await.err(),
                RetryStep::AwaitOverdue(wait) => overdue.finish(wait).await,
                RetryStep::Reissue { node_ms } => {
                    self.reissue(node_ms);
                    None
                }
                RetryStep::Restamp { node_ms } => {
                    self.restamp(Some(node_ms));
                    None
                }
                RetryStep::Reroute(_) if is_locked_out(self.driver.error(), candidates) => {
                    return Err(self.give_up(self.driver.error().clone(), candidates));
                }
                RetryStep::Reroute(pause) => {
                    if subject.kind() == RetryKind::Page {
                        monitor::refresh_soon(self.shared);
                    }
                    sleep(pause).await;
                    return Ok(None);
                }
                RetryStep::GiveUp(_) if self.prolong() => None,
                RetryStep::GiveUp(error) => return Err(self.give_up(error, candidates)),
            };
            if let Some(outcome) = answer.and_then(|answer| self.driver.record(answer)) {
                return Ok(Some(outcome));
            }
            if has_queued.load(Ordering::Relaxed) {
                self.driver.record_queued();
            }
            self.elapsed = self.started.elapsed();
        }
    }

    fn start_call<'c>(
        &mut self,
        candidates: &'c Candidates,
        candidate: usize,
        slice: Duration,
        retry: bool,
        has_queued: &'c AtomicBool,
    ) -> Option<NodeAttempt<'c>>
    where
        'a: 'c,
    {
        self.shared.attempts.fetch_add(1, Ordering::Relaxed);
        self.maybe_accepted =
            matches!(self.delivery.subject.kind(), RetryKind::Put | RetryKind::Linearizable);
        let peer = candidates.peers.get(candidate)?;
        if !retry && self.driver.refused() > 0 {
            self.move_minting_to(peer);
        }
        Some(NodeAttempt {
            shared: self.shared,
            candidates,
            peer,
            is_first_candidate: candidate == 0,
            retry,
            issued: self.issued,
            first_started: self.started,
            started: self.started + self.elapsed,
            slice,
            limit: self.driver.left(self.elapsed),
            has_queued,
        })
    }

    /// Gives a refused put a request ID that `peer` mints. Otherwise `peer` would forward the value to the
    /// node that has just refused it. No earlier attempt may have been applied.
    fn move_minting_to(&mut self, peer: &Peer) {
        let remote = self.site.remote_site();
        let view = SiteView::new(&self.site.view, remote.as_ref());
        if let Subject::Put(keyspace, key, _) = self.delivery.subject
            && let Some(rid) = route::id_minted_by(peer.node, view, keyspace, key, self.reserved)
        {
            self.rid = rid;
        }
    }

    /// Has the register keep a reply that holds removed data, for as long as the call may ask for it.
    fn extend(&mut self, mut request: ClientRequest, keeping: ReplyKeeping) -> ClientRequest {
        let ClientRequest::Execute(execute) = &mut request else { return request };
        let commands = &execute.request.commands;
        if !self.is_kept
            && (hands_over_data(commands) || (keeping.includes_verdict && commits_block(commands)))
        {
            self.is_kept = true;
            self.may_prolong = keeping.outlasts_timeout;
            let owed = self.shared.confirmations.take(&(execute.keyspace.clone(), execute.key.clone()));
            let asking = if self.may_prolong { TIMEOUT_MAX } else { self.delivery.timeout };
            self.driver.keep_reply(asking, owed);
        }
        self.driver.extend(&mut execute.request);
        request
    }

    /// Returns whether a request in doubt continues after its timeout.
    fn prolong(&mut self) -> bool {
        std::mem::take(&mut self.may_prolong) && self.driver.prolong(TIMEOUT_MAX, self.elapsed)
    }

    /// Queues the confirmations that the request owes at its end, given the size of its replies.
    fn queue_confirmations(&mut self, reply_bytes: impl FnOnce() -> usize) {
        if std::mem::take(&mut self.is_kept)
            && let Subject::Linearizable { keyspace, key, .. } = self.delivery.subject
        {
            let owed = self.driver.take_confirmations();
            self.shared.confirmations.push((keyspace.clone(), key.clone()), owed, reply_bytes());
        }
    }

    fn reissue(&mut self, node_ms: Option<u64>) {
        self.restamp(node_ms);
        self.reserved = self.shared.request_ids(self.delivery.subject.request_ids());
        self.rid = self.reserved;
        self.maybe_accepted = false;
    }

    fn restamp(&mut self, node_ms: Option<u64>) {
        let (issued, delay) = self.shared.clock.reissue(self.issued.hlc, node_ms);
        self.issued = issued;
        self.driver.delay_reissue(delay);
    }

    fn reroute(&mut self) -> Candidates {
        self.site.reroute();
        let remote = self.site.remote_site();
        let view = SiteView::new(&self.site.view, remote.as_ref());
        let candidates = self.delivery.subject.candidates(self.shared, view, &mut self.rid, &mut self.random);
        self.elapsed = self.started.elapsed();
        self.driver.reroute(candidates.route, self.elapsed);
        candidates
    }

    /// Completes the final error, and has the failed nodes probed.
    fn give_up(&mut self, mut error: OpError, candidates: &Candidates) -> OpError {
        if is_locked_out(&error, candidates) {
            error.cause = Cause::Denied(Failure::NotAllowed);
        }
        if let Cause::Unreachable { tried } = &mut error.cause
            && self.site.is_confined()
        {
            *tried = candidates.peers.iter().filter(|peer| self.site.view.is_home(&peer.node)).count();
        }
        self.maybe_accepted &= error.maybe_applied;
        self.shared.wake_monitor.notify_one();
        error
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.queue_confirmations(|| 0);
        if self.maybe_accepted {
            self.shared.clock.note_accepted(self.issued.hlc);
        }
        if self.driver.refused() > 0 {
            self.shared.refused.fetch_add(self.driver.refused(), Ordering::Relaxed);
        }
    }
}

/// Whether no node was reached, and one of them refused the client's certificate.
fn is_locked_out(error: &OpError, candidates: &Candidates) -> bool {
    matches!(error.cause, Cause::Unreachable { .. })
        && candidates.peers.iter().any(|peer| peer.has_refused_certificate())
}
