//! Finds the delays that use up the time of a linearizable request although its replicas are up: their
//! [slowness](super::slowness), a brief stall of this node, and the lock of a large transaction. Redis
//! answers such a request late.
//!
//! Invariant: a write in doubt is repeated under its request ID, and only while its client is connected.
//! The exceptions are a blocking pop whose job may need a requeue, and a job that Sidekiq stores again.

use super::Store;
use super::delivery::StoreDelivery;
use super::persistence::{ClientPresence, DELAY_WAIT_MAX};
use super::slowness::{SLOW_WRITE_MIN, accumulates, may_run_late, slow_attempt_time};
use anser_proto::Tick;
use anser_proto::client::ClientRequest;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Cause, OpError, RetryDriver};
use std::time::Duration;

/// The first peek needs this much of the write's usual time. A later reply could make a library resend.
const PEEK_TIME_MIN: Duration = Duration::from_millis(500);

/// Why a request deserves a further attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delay {
    Nothing,
    /// An attempt of the usual length will succeed once the delay has ended.
    Interruption,
    /// Only a longer attempt can succeed.
    SlowReplicas,
}

/// The end of a request's time.
pub(super) struct Expiry {
    /// One of its attempts.
    pub request: ClientRequest,
    /// Its age.
    pub elapsed: Duration,
    /// Whether its last attempt has used most of its time. A node that sheds load refuses at once.
    pub has_timed_out: bool,
}

/// The delays that one request has met.
pub(super) struct Doubt {
    started: Tick,
    /// The usual time of an attempt.
    timeout: Duration,
    /// Up to this age, a write in doubt is repeated without any explanation.
    persistence_time: Duration,
    /// The time of the last attempt that a delay has explained.
    asking_time: Duration,
    /// The request's age when its time last ended.
    last_expiry: Duration,
    was_behind_long_lock: bool,
    has_met_slowness: bool,
}

impl Doubt {
    pub(super) fn new(started: Tick, timeout: Duration, persistence_time: Duration) -> Doubt {
        Doubt {
            started,
            timeout,
            persistence_time,
            asking_time: timeout,
            last_expiry: Duration::ZERO,
            was_behind_long_lock: false,
            has_met_slowness: false,
        }
    }

    /// The delay that has used up the time of a request, and the time for its next attempt.
    pub(super) async fn review(
        &mut self,
        store: &Store,
        delivery: &StoreDelivery<'_>,
        driver: &RetryDriver,
        expiry: Expiry,
    ) -> (Delay, Duration) {
        let is_awaited = delivery.is_awaited(driver) && !store.is_removed();
        let error = driver.error();
        let mut is_slow = false;
        let delay = match &expiry.request {
            ClientRequest::Execute(execute) if delivery.keyspace.is_linearizable => {
                // The timeout of an awaited write also shows that writes are slow.
                is_slow = self.is_slow(store, delivery, execute, error, &expiry).await;
                if is_slow && !(is_awaited && error.maybe_applied) {
                    Delay::SlowReplicas
                } else if is_awaited || self.is_interrupted(store, delivery, execute, error, &expiry).await {
                    Delay::Interruption
                } else {
                    Delay::Nothing
                }
            }
            _ => Delay::Nothing,
        };
        self.has_met_slowness |= delay == Delay::SlowReplicas;
        // Only these get more than the usual time, since a write can outlast its client by as much.
        let needs_more = expiry.has_timed_out && (is_slow || driver.awaits_kept_reply());
        self.asking_time =
            if needs_more { slow_attempt_time(self.asking_time, self.timeout) } else { self.timeout };
        let usual_time = self.persistence_time.saturating_sub(expiry.elapsed).min(self.timeout);
        (delay, if delay == Delay::Nothing { usual_time } else { self.asking_time })
    }

    /// Whether the request has outlasted its usual time for a client that has left since.
    pub(super) fn is_in_vain(&self, delivery: &StoreDelivery<'_>) -> bool {
        self.has_met_slowness && delivery.presence() == ClientPresence::Unknown
    }

    async fn is_slow(
        &mut self,
        store: &Store,
        delivery: &StoreDelivery<'_>,
        execute: &ExecuteRequest,
        error: &OpError,
        expiry: &Expiry,
    ) -> bool {
        let StoreDelivery { caller, keyspace, is_write, bytes, .. } = *delivery;
        let Expiry { elapsed, has_timed_out, .. } = *expiry;
        let has_stalled = store.sockets().detector().last_end() > self.started;
        let time = elapsed.saturating_sub(std::mem::replace(&mut self.last_expiry, elapsed));
        let is_denied = matches!(error.cause, Cause::Denied(_));
        if has_stalled || is_denied || !store.reaches_majority(keyspace, &execute.key) {
            return false;
        }
        if is_write && has_timed_out && time >= SLOW_WRITE_MIN {
            // A proposer reports a wait for a lock as overload. A step in doubt would find its own lock.
            let is_own = execute.request.transaction().is_some() && error.maybe_applied;
            let is_waiting = !is_own
                && store.peek_at(caller, keyspace, &execute.key).await.is_some_and(|image| image.is_locked);
            if !is_waiting {
                store.record_write_time(time, bytes);
            }
        }
        let may_continue = match delivery.presence() {
            ClientPresence::Unknown => false,
            ClientPresence::Connected => execute.request.commands.iter().all(may_run_late),
            ClientPresence::Waiting => {
                execute.request.transaction().is_some() || !execute.request.commands.iter().any(accumulates)
            }
        };
        if elapsed >= DELAY_WAIT_MAX || !may_continue {
            return false;
        }
        if is_write && error.maybe_applied {
            store.are_writes_slow()
        } else {
            has_timed_out && store.is_slow_without_overload()
        }
    }

    /// Whether a stall or a long lock has left a write in doubt.
    async fn is_interrupted(
        &mut self,
        store: &Store,
        delivery: &StoreDelivery<'_>,
        execute: &ExecuteRequest,
        error: &OpError,
        expiry: &Expiry,
    ) -> bool {
        let Some(persistence) = delivery.persistence else { return false };
        if !error.maybe_applied || !delivery.is_write || !persistence.is_awaited() {
            return false;
        }
        if store.outwait_stall().await {
            return persistence.is_awaited();
        }
        let is_known_waiting = || delivery.presence() == ClientPresence::Waiting;
        if !is_known_waiting() {
            return false;
        }
        if !self.was_behind_long_lock && delivery.persistence_time() < PEEK_TIME_MIN {
            return false;
        }
        // A transaction restarts instead, since it may hold other locks.
        if execute.request.transaction().is_some() || expiry.elapsed >= DELAY_WAIT_MAX {
            return false;
        }
        let is_behind_long_lock = store.has_long_lock(delivery.caller, delivery.keyspace, &execute.key).await;
        // The lock may have ended just after the last attempt.
        let was_behind_long_lock = std::mem::replace(&mut self.was_behind_long_lock, is_behind_long_lock);
        (is_behind_long_lock || was_behind_long_lock) && is_known_waiting()
    }
}
