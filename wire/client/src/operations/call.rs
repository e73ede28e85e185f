//! Sends one attempt to one node: waits for the node's slots and throttle, and updates the clock and the
//! node's latency from the reply.

use super::delivery::Candidates;
use super::overdue::Overdue;
use crate::transport::attempt;
use crate::transport::monitor;
use crate::transport::peer::{OpKind, Peer};
use crate::transport::shared::ClientCore;
use crate::transport::slots::{RequestSlot, micros};
use crate::transport::throttle::ThrottlePermit;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, TransactionCommand};
use anser_model::{Key, KeyspaceName};
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::client_clock::Timestamp;
use anser_proto::drivers::overload::ConcurrencyLimit;
use anser_proto::drivers::retry::{Attempt, AttemptLimits, RetryDriver};
use anser_proto::objection::Objection;
use anser_proto::types::update::needs_probe;
use anser_proto::{Body, Capability, Role};
use anser_quic::CallError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The reply to a cancelled attempt is overdue after this multiple of the node's usual latency.
const OVERDUE_LATENCIES: u32 = 4;
/// The lower bound of that time.
const OVERDUE_MIN: Duration = Duration::from_millis(10);
/// A request with more time than this keeps trying saturated nodes, since they may recover.
const WAIT_OUT_MAX: Duration = Duration::from_secs(2);

/// One attempt.
#[derive(Clone, Copy)]
pub(super) struct NodeAttempt<'a> {
    pub shared: &'a ClientCore,
    pub candidates: &'a Candidates,
    pub peer: &'a Arc<Peer>,
    pub is_first_candidate: bool,
    /// Whether an earlier attempt had an unknown outcome.
    pub retry: bool,
    pub issued: Timestamp,
    /// When the request began.
    pub first_started: Instant,
    pub started: Instant,
    /// The attempt's timeout, unless a large request or reply makes progress.
    pub slice: Duration,
    /// The request's remaining time at `started`.
    pub limit: Duration,
    /// Set once an attempt of the request has got its slot after a wait.
    pub has_queued: &'a AtomicBool,
}

/// The capacity that an attempt holds at its node.
struct NodeAdmission<'a> {
    slot: Option<RequestSlot<'a>>,
    permit: Option<ThrottlePermit<'a>>,
    /// The request's remaining time when it got its slot.
    left: Duration,
}

impl<'a> NodeAttempt<'a> {
    /// Sends a request, and waits for its reply until the attempt times out.
    pub async fn plain(&self, to: Role, request: impl FnOnce() -> ClientRequest) -> Attempt {
        let NodeAttempt { shared, peer, .. } = *self;
        let measure = self.candidates.measure;
        // Status requests must work during an overload.
        let mut admission = match self.take_slot(to == Role::Coordinator).await {
            Ok(admission) => admission,
            Err(unsent) => return unsent,
        };
        let mut sent = self.started;
        let mut slice = self.slice;
        if admission.slot.as_ref().is_some_and(|slot| slot.has_waited) {
            sent = Instant::now();
            let latency_us = micros(peer.latency(self.kind()));
            slice = Duration::from_micros(ConcurrencyLimit::slice_after_wait_us(micros(slice), latency_us));
        }
        if !self.is_in_doubt()
            && let Some(kind) = measure
        {
            let throttle = peer.throttle(kind);
            let may_wait = throttle.is_active();
            admission.permit = throttle.enter(slice, admission.left).await;
            if admission.permit.is_none() {
                return self.throttled();
            } else if may_wait {
                sent = Instant::now();
            }
        }
        let left = self.limit.saturating_sub(sent - self.started);
        let timeout = slice.min(left);
        let pending = PendingAttempt { shared, peer, started: sent, measure };
        let result =
            peer.call_while_progressing(&shared.endpoint, to, Body::Client(request()), timeout, left).await;
        std::mem::forget(pending);
        let node_clock = match &result {
            Ok(Body::ClientReply(reply)) if self.retry => Some(reply.clock),
            _ => None,
        };
        let mut answer = self.receive(result, admission);
        if let Some(clock) = node_clock {
            answer = answer.of_retried_put(self.issued.hlc, self.first_started.elapsed(), clock);
        }
        let is_sample = match answer {
            Attempt::Done(_) => true,
            // A second timeout suggests a slow cluster, whose latency no success might ever reveal.
            Attempt::Unknown { .. } => self.retry && sent.elapsed() > self.candidates.route.latency,
            _ => false,
        };
        if is_sample
            && let Some(kind) = measure.filter(|kind| *kind != OpKind::Trial || self.is_first_candidate)
        {
            peer.note_latency(kind, sent.elapsed());
        }
        answer
    }

    /// Sends commands for an available keyspace. An update may first probe the node, since one that is sent
    /// to a crashed node ends as unknown.
    pub async fn typed(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        driver: &mut RetryDriver,
        request: impl FnOnce() -> ClientRequest,
    ) -> Attempt {
        let admission = match self.prepare(true).await {
            Ok(admission) => admission,
            Err(refusal) => return refusal,
        };
        let is_update = self.kind() == OpKind::Write;
        if is_update && needs_probe(self.peer.updates(), self.peer.silence()) {
            let probe =
                ClientRequest::Execute(Box::new(ExecuteRequest::probe(keyspace.clone(), key.clone())));
            let timeout = driver.probe_timeout(self.peer.latency(OpKind::Read)).min(self.left());
            // Boxed, so that it does not enlarge the future of every request.
            let answer = Box::pin(self.shared.send(self.peer, Role::Coordinator, probe, timeout)).await;
            if let Err(refusal) = driver.check_probe(answer) {
                return refusal;
            }
        }
        let _update = is_update.then(|| self.peer.track_update());
        self.send_prepared(admission, request(), self.slice).await
    }

    /// Sends a request for a linearizable keyspace. Returns its result, or the decided one of an earlier
    /// call. Returns `None` if the node falls silent; the call then joins `overdue`.
    pub async fn linearizable(
        self,
        bytes: usize,
        overdue: &mut Overdue<'a>,
        request: ClientRequest,
    ) -> Option<Attempt> {
        // The holder of a lock must not queue behind the requests that wait for that lock. Pops may likewise
        // wait for a confirmation.
        let is_awaited = |request: &Request| holds_locks(&request.commands) || request.only_confirms();
        let needs_slot = !matches!(&request, ClientRequest::Execute(execute) if is_awaited(&execute.request));
        let admission = match overdue.unless_decided(self.prepare(needs_slot)).await.flatten() {
            Ok(admission) => admission,
            Err(answer) => return Some(answer),
        };
        let sent = Instant::now();
        let patience = AttemptLimits::new(bytes, self.slice, self.left());
        let call = async move { self.send_prepared(admission, request, patience.timeout).await };
        overdue.race(Box::pin(call), || patience.left(sent.elapsed(), self.peer.silence())).await
    }

    /// Connects to the node, and waits for a slot and for its throttle.
    async fn prepare(&self, needs_slot: bool) -> Result<NodeAdmission<'a>, Attempt> {
        let NodeAttempt { shared, peer, slice, .. } = *self;
        match peer.version_within(&shared.endpoint, slice).await {
            Some(_) => {}
            None if peer.is_revoked() => return Err(Attempt::Denied(Failure::NotAllowed)),
            None => return Err(Attempt::NotSent),
        }
        let mut admission = self.take_slot(needs_slot).await?;
        let permit = peer.throttle(self.kind()).enter(slice, admission.left).await;
        admission.permit = Some(permit.ok_or_else(|| self.throttled())?);
        Ok(admission)
    }

    /// Waits until the client's other requests leave room at the node.
    async fn take_slot(&self, needs_slot: bool) -> Result<NodeAdmission<'a>, Attempt> {
        let NodeAttempt { peer, slice, limit, .. } = *self;
        if !needs_slot || self.is_in_doubt() {
            return Ok(NodeAdmission { slot: None, permit: None, left: limit });
        }
        let throttle = peer.throttle(self.kind());
        let is_saturated = |peer: &Arc<Peer>| {
            peer.throttle(self.kind()).slots.last_expired().is_some_and(|at| at + limit > self.started)
        };
        let was_saturated = is_saturated(peer);
        let may_have_long_links = || self.shared.view().may_have_long_links();
        match throttle.slots.take(slice, limit, peer.latency(self.kind()), may_have_long_links).await {
            Ok(slot) if slot.has_waited => {
                self.has_queued.store(true, Relaxed);
                Ok(NodeAdmission { slot: Some(slot), permit: None, left: self.left() })
            }
            Ok(slot) => Ok(NodeAdmission { slot: Some(slot), permit: None, left: limit }),
            Err(unsent) => {
                // Every further queue would take as long. Thousands of tasks that tried them, or that failed
                // early and began again, would leave the runtime no time to read the replies.
                if was_saturated && limit <= WAIT_OUT_MAX && self.candidates.peers.iter().all(is_saturated) {
                    Box::pin(tokio::time::sleep(self.left())).await;
                }
                // A throttle's pause explains the node's silence.
                Err(if throttle.is_in_force() { self.throttled() } else { unsent })
            }
        }
    }

    /// The result of an attempt that a throttle has held back. A throttle can outlast its node.
    fn throttled(&self) -> Attempt {
        if self.peer.is_unreachable() { Attempt::NotSent } else { Attempt::Overloaded }
    }

    /// Whether this is a write that may have been applied. Holding it back would leave its outcome unknown.
    fn is_in_doubt(&self) -> bool {
        self.retry && self.kind() == OpKind::Write
    }

    async fn send_prepared(
        &self,
        admission: NodeAdmission<'_>,
        request: ClientRequest,
        timeout: Duration,
    ) -> Attempt {
        let NodeAttempt { shared, peer, .. } = *self;
        // An older node could not decode the request, which would leave its outcome unknown.
        if let ClientRequest::Execute(execute) = &request
            && let Some(capability) = needed_capability(&execute.request)
        {
            match peer.version_within(&shared.endpoint, self.slice).await {
                Some(version) if version.supports(capability) => {}
                Some(_) => return Attempt::Denied(Objection::ExtensionUnsupported.into()),
                None => return Attempt::NotSent,
            }
        }
        let sent = Instant::now();
        let left = self.left();
        let body = Body::Client(request);
        let call =
            peer.call_while_progressing(&shared.endpoint, Role::Coordinator, body, timeout.min(left), left);
        let answer = self.receive(call.await, admission);
        if let Attempt::Done(_) = answer {
            peer.note_latency(self.kind(), sent.elapsed());
            peer.note_progress();
        }
        answer
    }

    /// Classifies a result, and passes its reply to the throttle, the slots and the clock.
    fn receive(&self, result: Result<Body, CallError>, admission: NodeAdmission<'_>) -> Attempt {
        let NodeAdmission { slot, permit, left } = admission;
        let throttles = self.candidates.peers.iter().map(|peer| peer.throttle(self.kind()));
        match (permit, &result) {
            (Some(permit), Ok(reply)) => permit.finish(reply, throttles),
            (Some(permit), Err(CallError::TimedOut)) => permit.time_out(),
            _ => {}
        }
        let error = result.as_ref().err().copied();
        let (answer, clock) = attempt::classify(result);
        match (slot, error) {
            (Some(slot), None) if answer.is_decided() => slot.succeed(left),
            (Some(slot), None) => slot.fail(),
            (Some(slot), Some(CallError::TimedOut)) => slot.time_out(),
            _ => {}
        }
        // An overdue rejection cannot reissue its write, but it still corrects the clock for later writes.
        if let Some(clock) = clock
            && self.shared.clock.on_reply(self.issued, self.started, &answer, clock)
        {
            monitor::refresh_soon(self.shared);
        }
        answer
    }

    fn kind(&self) -> OpKind {
        self.candidates.measure.unwrap_or(OpKind::Read)
    }

    /// The request's remaining time.
    fn left(&self) -> Duration {
        self.limit.saturating_sub(self.started.elapsed())
    }
}

/// Whether these commands are a step of a transaction, other than the first of its run.
fn holds_locks(commands: &[Command]) -> bool {
    let Some(Command::Transaction(step)) = commands.first() else { return false };
    match &**step {
        TransactionCommand::Stage { claim, is_first: true } => claim.primary.is_some(),
        _ => true,
    }
}

/// An attempt that awaits its reply. It is dropped only if the caller cancels the operation.
///
/// A caller whose own deadline is shorter than an attempt's never sees an attempt time out. An overdue reply
/// therefore demotes the node, or that caller would never fail over. It does not count as a failure, which
/// could send the next request to another data centre.
struct PendingAttempt<'a> {
    shared: &'a ClientCore,
    peer: &'a Peer,
    started: Instant,
    measure: Option<OpKind>,
}

impl Drop for PendingAttempt<'_> {
    fn drop(&mut self) {
        // Other requests, such as the pages of a scan, have no usual latency.
        let Some(usual) = self.measure.map(|kind| self.peer.latency(kind)) else { return };
        if self.started.elapsed() >= OVERDUE_MIN.max(usual.saturating_mul(OVERDUE_LATENCIES)) {
            self.peer.note_overdue();
            self.shared.wake_monitor.notify_one();
        }
    }
}

/// The capability without which a node cannot decode a request, if any.
fn needed_capability(request: &Request) -> Option<Capability> {
    if request.extension.is_some() {
        return Some(Capability::KeptReplies);
    }
    request.is_renewal().then_some(Capability::LargeTransactions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::types::operation::Reply;
    use anser_model::{Hlc, RequestId};
    use anser_proto::drivers::transaction::{Step, TransactionDriver};

    #[test]
    fn only_the_first_step_of_a_transaction_waits_for_a_slot() {
        let mut driver = TransactionDriver::<()>::new(RequestId { writer: 1, seq: 1 }, Hlc(1), 100);
        for (key, expected) in [("a", false), ("b", true), ("a", true)] {
            driver.stage(vec![(Key::new(key.to_owned()).unwrap(), Command::Get)]);
            let Step::Send(parts) = driver.step() else { panic!("{driver:?}") };
            assert_eq!(holds_locks(&parts[0].commands), expected);
            driver.record(vec![Ok(vec![Reply::Done, Reply::Value(None)])]);
            assert!(matches!(driver.step(), Step::Staged(_)));
        }
    }
}
