//! Sends a request to a key's preferred proposer, and fails over to its other replicas.
//!
//! This is the I/O shell around [`RegisterRetries`], which makes the decisions. A silent node is left early,
//! but its call stays open: if the node was only slow, its reply may be the only record of the result.

use crate::operations::plain::Issued;
use crate::operations::trace;
use crate::options::TIMEOUT_MAX;
use crate::transport::attempt;
use crate::transport::peer::{OpKind, Peer};
use crate::transport::routing::route;
use crate::transport::shared::Shared;
use crate::transport::throttle::Slot;
use anser_model::{Hlc, Key, KeyspaceName, RequestId};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::retry::{Attempt, OpError, RegisterRetries, Step};
use anser_proto::{Body, Capability, Role};
use futures_util::future::{BoxFuture, FutureExt, select};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Most calls of one request that stay open after their nodes fell silent.
const OVERDUE_CALLS_MAX: usize = 4;
/// How long those calls are awaited once the retries have ended. A busy key refuses a retry within
/// milliseconds, although it would still accept the first attempt.
const OVERDUE_WAIT: Duration = Duration::from_millis(500);
/// That wait is extended by this multiple of the node's usual latency.
const OVERDUE_WAIT_LATENCIES: u32 = 2;
/// From this payload size, a node is left only once the transfer stalls: silence is expected on a slow link,
/// and a concurrent retry would compete for it.
const LARGE_BYTES: usize = 64 << 10;
/// A node that completes other requests is waited for up to this many times as long as a silent one.
const BUSY_PATIENCES: u32 = 8;

/// The properties of a request that its attempts depend on.
pub(crate) struct Delivery<'a> {
    pub keyspace: &'a KeyspaceName,
    pub key: &'a Key,
    pub bytes: usize,
    pub kind: OpKind,
    pub timeout: Duration,
}

/// The open calls to silent nodes, oldest first.
#[derive(Default)]
struct Overdue<'a>(Vec<BoxFuture<'a, Attempt>>);

impl<'a> Overdue<'a> {
    /// Ready once one of the calls is decided. Late failures are ignored: they already count as unknown.
    fn poll_decided(&mut self, context: &mut Context<'_>) -> Poll<Attempt> {
        let mut decided = Poll::Pending;
        self.0.retain_mut(|call| {
            let Poll::Ready(answer) = call.poll_unpin(context) else { return true };
            if answer.is_decided() {
                decided = Poll::Ready(answer);
            }
            false
        });
        decided
    }

    /// Waits for `other`, unless one of the calls is decided first.
    async fn unless_decided<T>(&mut self, other: impl Future<Output = T>) -> Result<T, Attempt> {
        tokio::select! {
            biased;
            decided = poll_fn(|context| self.poll_decided(context)) => Err(decided),
            output = other => Ok(output),
        }
    }

    /// Waits until one of the calls is decided, all have ended, or `wait` has passed.
    async fn finish(&mut self, wait: Duration) -> Option<Attempt> {
        let ended = poll_fn(|context| match self.poll_decided(context) {
            Poll::Pending if self.0.is_empty() => Poll::Ready(None),
            decided => decided.map(Some),
        });
        tokio::time::timeout(wait, ended).await.ok().flatten()
    }

    /// Waits for `call`, or for an earlier one to be decided. The call is overdue once `wait` returns zero.
    async fn race(
        &mut self,
        mut call: BoxFuture<'a, Attempt>,
        wait: impl Fn() -> Duration,
    ) -> Option<Attempt> {
        let answer = loop {
            let earlier = poll_fn(|context| self.poll_decided(context));
            let either = async { select(earlier, &mut call).await.factor_first().0 };
            let answer = tokio::time::timeout(wait(), either).await.ok();
            if answer.is_some() || wait().is_zero() {
                break answer;
            }
        };
        if answer.is_none() && self.0.len() < OVERDUE_CALLS_MAX {
            self.0.push(call);
        }
        answer
    }
}

impl Shared {
    /// Runs one request in a linearizable keyspace. `request` builds an attempt from the request ID, the
    /// timestamp and the `retry` flag.
    pub async fn send_to_proposer(
        &self,
        delivery: Delivery<'_>,
        request: impl Fn(RequestId, Hlc, bool) -> ClientRequest,
    ) -> Result<Outcome, OpError> {
        let Delivery { keyspace, key, bytes, kind, timeout } = delivery;
        self.used.store(true, Ordering::Relaxed);
        let _in_flight = self.rotation.track();
        let started = Instant::now();
        let left = || timeout.min(TIMEOUT_MAX).saturating_sub(started.elapsed());
        let order = route::proposer_order(&self.view(), keyspace, key, self.rotation.next_run());
        let latency = order.first().map(|peer| peer.latency(kind)).unwrap_or_default();
        let mut retries = RegisterRetries::new(order.len(), bytes, latency);
        let mut issued = self.clock.stamp();
        let mut rid = self.request_ids(1);
        let mut accepted = Issued(&self.clock, Some(issued));
        let mut overdue = Overdue::default();
        let mut random = self.random();
        let result = loop {
            match retries.next(left(), random.f64()) {
                Step::Try { candidate, slice, retry } => {
                    let Some(peer) = order.get(candidate) else { continue };
                    self.attempts.fetch_add(1, Ordering::Relaxed);
                    let prepared = overdue.unless_decided(self.prepare(peer, kind, slice, left())).await;
                    let answer = match prepared.flatten() {
                        Err(answer) => answer,
                        Ok(slot) => {
                            let sent = Instant::now();
                            let limit = left();
                            let (patience, deadline) =
                                if bytes < LARGE_BYTES { (slice, limit) } else { (limit, slice) };
                            let attempt = request(rid, issued, retry);
                            let call = self.call((peer, slot), attempt, issued, kind, deadline, limit);
                            let wait = || wait_left(patience, limit, sent.elapsed(), peer.silence());
                            overdue.race(call.boxed(), wait).await.unwrap_or_else(|| {
                                peer.note_failure();
                                Attempt::TIMED_OUT
                            })
                        }
                    };
                    trace::attempt(peer, &answer);
                    if peer.failures() > 0 {
                        self.wake_monitor.notify_one();
                    }
                    if let Some(outcome) = retries.record(answer) {
                        break Ok(outcome);
                    }
                }
                Step::Wait(wait) => {
                    let late = overdue.unless_decided(tokio::time::sleep(wait)).await.err();
                    if let Some(outcome) = late.and_then(|late| retries.record(late)) {
                        break Ok(outcome);
                    }
                }
                Step::Reissue { node_ms } => {
                    let (restamped, wait) = self.clock.reissue(issued, node_ms);
                    issued = restamped;
                    rid = self.request_ids(1);
                    accepted.1 = Some(restamped);
                    tokio::time::sleep(wait.min(left())).await;
                }
                Step::GiveUp(error) => {
                    let Some(late) = overdue.finish(left().min(overdue_wait(latency))).await else {
                        accepted.1.take_if(|_| !error.maybe_applied);
                        break Err(self.give_up(error, &order));
                    };
                    if let Some(outcome) = retries.record(late) {
                        break Ok(outcome);
                    }
                }
            }
        };
        self.refused.fetch_add(retries.refused(), Ordering::Relaxed);
        result.inspect(|outcome| self.note_ring_version(outcome))
    }

    /// Connects to a node, checks that it can decode the request, and waits for its throttle.
    pub async fn prepare<'a>(
        &self,
        peer: &'a Arc<Peer>,
        kind: OpKind,
        slice: Duration,
        left: Duration,
    ) -> Result<Slot<'a>, Attempt> {
        match peer.version_within(&self.endpoint, slice).await {
            Some(version) if version.supports(Capability::Linearizable) => {
                peer.throttle(kind).enter(slice, left).await.ok_or(Attempt::Overloaded)
            }
            // No keyspace is linearizable while a member runs an older release.
            Some(_) if self.view().record.linearizable.is_empty() => {
                Err(Attempt::Denied(Failure::NotLinearizable))
            }
            None if peer.is_revoked() => Err(Attempt::Denied(Failure::NotAllowed)),
            Some(_) | None => Err(Attempt::NotSent),
        }
    }

    /// Sends one attempt, and updates the clock and the node's latency from its reply.
    pub async fn call(
        &self,
        (peer, slot): (&Arc<Peer>, Slot<'_>),
        request: ClientRequest,
        issued: Hlc,
        kind: OpKind,
        deadline: Duration,
        limit: Duration,
    ) -> Attempt {
        let started = Instant::now();
        let body = Body::Client(request);
        let call = peer.call_while_progressing(&self.endpoint, Role::Coordinator, body, deadline, limit);
        let (answer, clock) = attempt::classify(call.await.inspect(|reply| slot.finish(reply)));
        if let Some(clock) = clock {
            self.clock.follow(clock);
        }
        if let Attempt::Denied(Failure::BadClock { node_ms }) = &answer {
            // An overdue rejection cannot reissue its write, but later writes must not be rejected too.
            self.clock.correct_if_ahead(issued, *node_ms);
        }
        if matches!(answer, Attempt::Done(_)) {
            peer.note_latency(kind, started.elapsed());
            peer.note_progress();
        }
        answer
    }
}

/// How long the open calls are awaited once the retries have ended, given the node's usual latency.
fn overdue_wait(latency: Duration) -> Duration {
    OVERDUE_WAIT + latency * OVERDUE_WAIT_LATENCIES
}

/// How much longer to wait for a call that has `waited`, with `limit` for it and all later attempts.
///
/// `patience` counts from the node's last completed request, `silence` ago: a node that is only busy would
/// get the retry forwarded, and become busier. Half of `limit` is kept for other nodes.
fn wait_left(patience: Duration, limit: Duration, waited: Duration, silence: Duration) -> Duration {
    let total_max = patience.saturating_mul(BUSY_PATIENCES).min(limit / 2).max(patience).min(limit);
    patience.saturating_sub(waited.min(silence)).min(total_max.saturating_sub(waited))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn overdue_calls_are_awaited_until_one_is_decided_or_all_have_ended() {
        const HOUR: Duration = Duration::from_secs(3600);
        let late = |answer| tokio::time::sleep(Duration::from_millis(5)).map(move |()| answer).boxed();
        let done = Attempt::Done(Outcome::Modes(Vec::new()));
        let decided = Overdue(vec![late(Attempt::LOST), late(done)]).finish(HOUR).await;
        assert!(matches!(decided, Some(Attempt::Done(_))));
        assert!(Overdue(vec![late(Attempt::LOST)]).finish(HOUR).await.is_none());
        assert!(Overdue(vec![std::future::pending().boxed()]).finish(Duration::ZERO).await.is_none());
    }

    #[test]
    fn silent_node_is_left_on_time_and_a_busy_one_within_a_bound() {
        let ms = Duration::from_millis;
        for (limit, waited, silence, expected) in [
            (2000, 0, u64::MAX, 100),
            (2000, 100, u64::MAX, 0),
            (2000, 100, 30, 70),
            (2000, 300, 100, 0),
            (2000, 790, 0, 10),
            (2000, 800, 0, 0),
            (600, 300, 0, 0),
            (40, 0, 0, 40),
        ] {
            assert_eq!(wait_left(ms(100), ms(limit), ms(waited), ms(silence)), ms(expected));
        }
    }
}
