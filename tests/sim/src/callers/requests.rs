//! A process's requests to its own coordinator, with the SDK's retry decisions, and its timers.
//!
//! Its futures use no wakers. The process polls all of them after every event.

use crate::kernel::MS;
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_machine::Now;
use anser_model::operation::Reply;
use anser_model::state::register::Request;
use anser_model::{Hlc, KeyspaceName, RequestId};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::register::ExecuteRequest;
use anser_proto::retry::{Attempt, OpError, RetryDriver, RetryKind, RetryRoute, RetryStep};
use anser_proto::transaction::{Part, PartError};
use anser_proto::{Body, Tick};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

/// How long past its deadline a request waits for its reply.
const GRACE_US: u64 = 250 * MS;
/// Probability, per million and attempt, of each mishap: a delay, a lost reply and a short timeout.
const MISHAPS: u64 = 8_000;
/// The mean duration of a delay, which often outlasts a lease.
const MISHAP_US: u64 = 300 * MS;
/// The range of a short timeout, which may end while the request is being decided.
const SHORT_TIMEOUT_MS: (u64, u64) = (2, 10);

/// The state that the tasks of one process share with the simulator.
pub(crate) struct Wiring {
    pub now: Now,
    /// The virtual time, which no clock of a node shows.
    pub at: u64,
    pub is_healed: bool,
    /// The unsent requests, each with its sequence number and deadline.
    pub outbox: Vec<(u64, Tick, ClientRequest)>,
    pub replies: BTreeMap<u64, Body>,
    /// The earliest time for which a task waits.
    pub wakes_at: Option<Tick>,
    pub situations: Vec<Situation>,
    pub(super) rng: SimRng,
    keyspace: KeyspaceName,
    writer: u128,
    last_seq: u64,
    clock: Hlc,
}

impl Wiring {
    pub(super) fn new(keyspace: KeyspaceName, now: Now, mut rng: SimRng) -> Wiring {
        Wiring {
            now,
            at: 0,
            is_healed: false,
            outbox: Vec::new(),
            replies: BTreeMap::new(),
            wakes_at: None,
            situations: Vec::new(),
            writer: rng.u128(),
            rng,
            keyspace,
            last_seq: 0,
            clock: Hlc::default(),
        }
    }

    pub(super) fn stamp(&mut self) -> (RequestId, Hlc) {
        self.last_seq += 1;
        self.clock = self.clock.tick(self.now.wall_ms);
        (RequestId { writer: self.writer, seq: self.last_seq }, self.clock)
    }

    pub(super) fn mishap(&mut self) -> bool {
        !self.is_healed && self.rng.chance(MISHAPS)
    }

    /// Whether the time has come. If not, the process is woken then.
    fn has_reached(&mut self, tick: Tick) -> bool {
        if self.now.tick < tick {
            self.wakes_at = Some(self.wakes_at.map_or(tick, |earlier| earlier.min(tick)));
        }
        self.now.tick >= tick
    }
}

pub(super) async fn sleep(wiring: &RefCell<Wiring>, us: u64) {
    let until = wiring.borrow().now.tick.plus_us(us);
    poll_fn(|_| if wiring.borrow_mut().has_reached(until) { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Runs requests concurrently, and returns their results in order.
pub(super) async fn send_all(
    wiring: &RefCell<Wiring>,
    parts: Vec<Part>,
    timeout: Duration,
) -> Vec<Result<Vec<Reply>, PartError<OpError>>> {
    let mut running =
        Vec::from_iter(parts.into_iter().map(|part| (Box::pin(send(wiring, part, timeout)), None)));
    poll_fn(|context| {
        for (request, result) in running.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(ready) = request.as_mut().poll(context) {
                *result = Some(ready);
            }
        }
        if running.iter().all(|(_, result)| result.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, result)| result).collect()
}

async fn send(
    wiring: &RefCell<Wiring>,
    part: Part,
    mut timeout: Duration,
) -> Result<Vec<Reply>, PartError<OpError>> {
    if wiring.borrow_mut().mishap() {
        let us = wiring.borrow_mut().rng.wait(MISHAP_US);
        sleep(wiring, us).await;
    }
    if wiring.borrow_mut().mishap() {
        timeout =
            Duration::from_millis(wiring.borrow_mut().rng.between(SHORT_TIMEOUT_MS.0, SHORT_TIMEOUT_MS.1));
    }
    let (rid, issued) = wiring.borrow_mut().stamp();
    let mut request = Request { rid, issued, retry: false, commands: part.commands, extension: None };
    let route = RetryRoute::unmeasured(1);
    let mut driver = RetryDriver::new(RetryKind::Linearizable, request.payload_bytes(), timeout, route);
    let started = wiring.borrow().now.tick;
    loop {
        let elapsed = Duration::from_micros(wiring.borrow().now.tick.since_us(started));
        let jitter = wiring.borrow_mut().rng.below(1000) as f64 / 1000.0;
        match driver.next(elapsed, jitter) {
            RetryStep::Try { retry, .. } => {
                request.retry = retry && !request.is_read();
                let keyspace = wiring.borrow().keyspace.clone();
                let execute = ExecuteRequest {
                    keyspace,
                    key: part.key.clone(),
                    request: request.clone(),
                    read_level: None,
                    write_level: None,
                };
                let attempt = attempt(wiring, execute, driver.left(elapsed)).await;
                if let Some(Outcome::Executed(executed)) = driver.record(attempt) {
                    return Ok(executed.replies);
                }
            }
            RetryStep::Wait(pause) | RetryStep::AwaitOverdue(pause) => {
                sleep(wiring, pause.as_micros() as u64).await
            }
            RetryStep::Reroute(_) => driver.reroute(route, elapsed),
            RetryStep::Reissue { node_ms } => {
                let (rid, issued) = wiring.borrow_mut().stamp();
                request.rid = rid;
                request.issued = node_ms.map_or(issued, Hlc::from_ms);
            }
            RetryStep::Restamp { node_ms } => request.issued = Hlc::from_ms(node_ms),
            RetryStep::GiveUp(error) => {
                return Err(PartError { maybe_applied: error.maybe_applied && !request.is_read(), error });
            }
        }
    }
}

async fn attempt(wiring: &RefCell<Wiring>, execute: ExecuteRequest, left: Duration) -> Attempt {
    let (RequestId { seq, .. }, _) = wiring.borrow_mut().stamp();
    let deadline = wiring.borrow().now.tick.plus_us(left.as_micros() as u64);
    wiring.borrow_mut().outbox.push((seq, deadline, ClientRequest::Execute(Box::new(execute))));
    poll_fn(|_| {
        let mut wiring = wiring.borrow_mut();
        let Some(body) = wiring.replies.remove(&seq) else {
            let is_lost = wiring.has_reached(deadline.plus_us(GRACE_US));
            return if is_lost { Poll::Ready(Attempt::TIMED_OUT) } else { Poll::Pending };
        };
        let (attempt, clock) = Attempt::of_reply(body);
        wiring.clock = wiring.clock.max(clock.unwrap_or_default());
        Poll::Ready(if attempt.is_decided() && wiring.mishap() { Attempt::LOST } else { attempt })
    })
    .await
}
