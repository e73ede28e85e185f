//! Runs one request at the local coordinator: admission, authorization, and the steps of its retry driver.
//!
//! Invariant: every attempt is authorized by the rules of client sessions. A write that may have been applied
//! is sent again only if it is a put or is linearizable, since its request ID then prevents a second effect.
//!
//! Each attempt gets all the remaining time, since the coordinator itself fails over between replicas. A
//! linearizable write that is then in doubt gets that time again, within its
//! [`Persistence`](super::Persistence). [Slow replicas](super::slowness) get longer attempts.

use super::admission::Admission;
use super::confirmations::ConfirmingDriver;
use super::delivery::{RequestStart, StoreDelivery};
use super::doubt::{Delay, Doubt, Expiry};
use super::{Store, StoreError};
use crate::cause::Cause;
use crate::stalls::DEPARTURE_WAIT;
use anser_model::ring::Permission;
use anser_model::{Hlc, RequestId};
use anser_proto::access::{self, Sender};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::retry::{Attempt, RetryDriver, RetryRoute, RetryStep};
use anser_proto::{Body, Envelope, Role, Tick};
use anser_quic::RequestSampler;
use std::mem::take;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

impl Store {
    /// Runs a request. `request` builds an attempt from the request ID, the timestamp and the `retry` flag.
    pub(super) async fn run(
        &self,
        mut delivery: StoreDelivery<'_>,
        request: impl Fn(RequestId, Hlc, bool) -> ClientRequest,
    ) -> Result<Outcome, StoreError> {
        let StoreDelivery { keyspace, is_write, .. } = delivery;
        let mut admitted = self.admit_if_needed(&delivery).await?;
        let node = &self.0.exchange.node;
        let reissue =
            |refused, node_ms| self.node_wide().identities.reissue(refused, node_ms, || node.wall_ms());
        let (start, mut first_failure) = delivery.failed.take().map(|failed| *failed).unzip();
        let (RequestStart { mut rid, mut issued, at: started }, age) = self.start_or_resume(start);
        let timeout = delivery.timeout_or(self.config().request_timeout);
        let persistence_time = age + delivery.persistence_time();
        let new_driver = |timeout| ConfirmingDriver::new(self, &delivery, timeout, RetryRoute::unmeasured(1));
        let mut driver = new_driver(timeout);
        let mut now = started;
        let mut has_timed_out = false;
        let mut is_first_attempt = true;
        let has_stalled = || self.0.sockets.detector().last_end() > started;
        let mut doubt = Doubt::new(started, timeout, persistence_time);
        loop {
            let elapsed = Duration::from_micros(now.since_us(started));
            match next_step(&mut driver, elapsed, self.jitter()) {
                // Its client may have given up during the stall. Only a write in doubt needs an answer.
                RetryStep::Try { retry: false, .. }
                    if !take(&mut is_first_attempt) && is_write && has_stalled() =>
                {
                    return Err(StoreError::WaitedTooLong);
                }
                // A repeated pop could take an element that nobody receives.
                RetryStep::Try { retry, .. } if is_unwanted(&delivery, &driver, &doubt, retry) => {
                    return Err(delivery.error(driver.error().clone()));
                }
                RetryStep::Try { retry, .. } => {
                    let deadline = now.plus_us(driver.left(elapsed).as_micros() as u64);
                    let attempt = match first_failure.take() {
                        Some(failure) => failure,
                        None => {
                            self.drive(&delivery, &mut driver, request(rid, issued, retry), deadline).await?
                        }
                    };
                    if let Some(outcome) = driver.record(attempt) {
                        return Ok(outcome);
                    }
                    has_timed_out = node.tick().since_us(now) > deadline.since_us(now) / 2;
                }
                RetryStep::Wait(wait) => Box::pin(tokio::time::sleep(wait)).await,
                // A new timestamp would let it pass a register that has forgotten another node's attempt.
                RetryStep::Reissue { node_ms: None }
                    if delivery.may_be_repeat && keyspace.is_linearizable =>
                {
                    return Err(StoreError::Forgotten);
                }
                RetryStep::Reissue { node_ms } => (rid, issued) = reissue(issued, node_ms),
                RetryStep::Restamp { node_ms } => (_, issued) = reissue(issued, Some(node_ms)),
                RetryStep::Reroute(_) => driver.reroute(RetryRoute::unmeasured(1), elapsed),
                RetryStep::AwaitOverdue(_) => unreachable!("the gateway leaves no attempt open"),
                RetryStep::GiveUp(error) => {
                    let expiry = Expiry { request: request(rid, issued, true), elapsed, has_timed_out };
                    let (delay, time) = Box::pin(doubt.review(self, &delivery, &driver, expiry)).await;
                    if delay == Delay::SlowReplicas && !error.maybe_applied {
                        // No attempt has had an effect, so it starts again under a new request ID.
                        (rid, issued) = self.node_wide().identities.issue(|| node.wall_ms());
                        driver = new_driver(elapsed + time);
                    } else if driver.prolong(time, elapsed) {
                        // It may wait for days, while the requests for healthy keys need the admission.
                        admitted.take_if(|_| delay != Delay::Nothing && elapsed >= persistence_time);
                    } else {
                        return Err(self.diagnose(delivery.error(error), has_timed_out));
                    }
                }
            }
            now = node.tick();
        }
    }

    /// Sends the attempt that a driver has asked for.
    async fn drive(
        &self,
        delivery: &StoreDelivery<'_>,
        driver: &mut ConfirmingDriver<'_>,
        request: ClientRequest,
        deadline: Tick,
    ) -> Result<Attempt, StoreError> {
        let retry = driver.error().maybe_applied;
        delivery.is_settling.update(|was_settling| was_settling || driver.awaits_kept_reply());
        let attempt = self.attempt(delivery, driver.extended(request), deadline).await;
        attempt.map_err(|error| delivery.refusal(error, retry))
    }

    /// Whether a brief stall has just ended. After any stall, it first waits until the connections know
    /// whether their clients have left.
    pub(crate) async fn outwait_stall(&self) -> bool {
        let detector = self.0.sockets.detector();
        if !detector.has_just_ended() {
            return false;
        }
        let stall_end = detector.last_end();
        tokio::time::sleep(DEPARTURE_WAIT).await;
        // A second stall has left the connections no time.
        if detector.last_end() != stall_end {
            tokio::time::sleep(DEPARTURE_WAIT).await;
        }
        detector.was_brief()
    }

    /// The start of a request, which is now unless it has had a first attempt; and the time since then.
    fn start_or_resume(&self, earlier: Option<RequestStart>) -> (RequestStart, Duration) {
        let node = &self.0.exchange.node;
        let now = node.tick();
        let start = earlier.unwrap_or_else(|| {
            let (rid, issued) = self.node_wide().identities.issue(|| node.wall_ms());
            RequestStart { rid, issued, at: now }
        });
        (start, Duration::from_micros(now.since_us(start.at)))
    }

    /// Separates the causes that a coordinator reports alike. It reports dead replicas at once, and slow ones
    /// near the deadline, so `has_timed_out` says whether the last attempt used most of its time.
    fn diagnose(&self, error: StoreError, has_timed_out: bool) -> StoreError {
        match error {
            StoreError::Unavailable { needed, alive } if has_timed_out => {
                StoreError::TimedOut { needed, answered: alive }
            }
            StoreError::NotReady if self.is_serving() => StoreError::ReplicasNotReady,
            error => error,
        }
    }

    async fn admit_if_needed(&self, delivery: &StoreDelivery<'_>) -> Result<Option<Admission>, StoreError> {
        let Some(start_by) = delivery.start_by else { return Ok(None) };
        self.admit(delivery.keyspace.id, delivery.bytes, start_by).await.map(Some)
    }

    /// Waits for something that a request needs before it has any effect. Fails at `start_by`, and if the
    /// process stalls meanwhile.
    pub(crate) async fn wait_to_start<T>(
        &self,
        start_by: Instant,
        wait: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let stalls = self.0.sockets.detector();
        let last_stall = stalls.last_end();
        let value = timeout_at(start_by, wait).await.map_err(|_| StoreError::WaitedTooLong)?;
        if stalls.last_end() == last_stall { Ok(value) } else { Err(StoreError::WaitedTooLong) }
    }

    /// Sends one attempt. Fails, without effect, if it is not authorized or its keyspace is gone.
    pub(super) async fn attempt(
        &self,
        delivery: &StoreDelivery<'_>,
        request: ClientRequest,
        deadline: Tick,
    ) -> Result<Attempt, StoreError> {
        let reply = self.0.exchange.call(self.authorized(delivery, request, deadline)?);
        Ok(self.read_reply(reply.await))
    }

    /// The envelope of an attempt, if its client may send it. Every request on data passes here.
    pub(super) fn authorized(
        &self,
        delivery: &StoreDelivery<'_>,
        request: ClientRequest,
        deadline: Tick,
    ) -> Result<Envelope, StoreError> {
        let StoreDelivery { caller, keyspace, is_write, .. } = *delivery;
        let envelope = self.0.exchange.envelope(Role::Coordinator, deadline, Body::Client(request));
        if !delivery.is_settling.get() {
            self.check_login(caller)?;
        }
        let catalogue = self.catalogue();
        let record = catalogue.record()?;
        if let Err(denial) = access::authorize_locally(Sender::Client(caller.name()), &envelope, Some(record))
        {
            let needed = if is_write { Permission::Write } else { Permission::Read };
            return Err(self.deny(denial, caller, &keyspace.name, needed));
        }
        // A new keyspace of the same name may have the other mode, with other rules for retries.
        if record.keyspace_by_id(keyspace.id).is_none() {
            let why = format!("keyspace {} was dropped", keyspace.name);
            return Err(StoreError::Refused(Cause::UnknownKeyspace, why));
        }
        self.sampler().on_requests(caller.name(), std::slice::from_ref(&envelope));
        Ok(envelope)
    }

    /// The node's sampler of requests.
    pub(crate) fn sampler(&self) -> &RequestSampler {
        &self.node_wide().mailboxes.sampler
    }

    /// Interprets the reply to an attempt, which is `None` after a timeout.
    pub(super) fn read_reply(&self, reply: Option<Body>) -> Attempt {
        let (attempt, clock) = reply.map_or((Attempt::TIMED_OUT, None), Attempt::of_reply);
        if let Some(clock) = clock {
            self.node_wide().identities.follow(clock);
        }
        // The gateway learns of a new keyspace just before the coordinator does.
        if matches!(attempt, Attempt::Denied(Failure::UnknownKeyspace)) { Attempt::NotReady } else { attempt }
    }
}

/// The driver's next step, without a wait that no attempt would follow. A client that has the same timeout
/// must still see the refusal.
fn next_step(driver: &mut RetryDriver, elapsed: Duration, jitter: f64) -> RetryStep {
    match driver.next(elapsed, jitter) {
        RetryStep::Wait(wait) if wait >= driver.left(elapsed) && !driver.error().maybe_applied => {
            RetryStep::GiveUp(driver.error().clone())
        }
        step => step,
    }
}

/// Whether an attempt must not be sent, since its client has left.
fn is_unwanted(delivery: &StoreDelivery<'_>, driver: &RetryDriver, doubt: &Doubt, retry: bool) -> bool {
    (retry && delivery.is_abandoned(driver)) || (doubt.is_in_vain(delivery) && !delivery.is_awaited(driver))
}
