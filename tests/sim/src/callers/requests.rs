//! A process's requests to its own coordinator, with the gateway's retry decisions, and its timers.
//!
//! Its futures use no wakers. The process polls all of them after every event.

use super::baton;
use crate::clients::job_queues::refuses_extension;
use crate::kernel::MS;
use crate::oracle::job_queues::QueueEnding;
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_machine::Now;
use anser_model::state::register::{
    ASKING_MS_MAX, Request, RequestExtension, commits_block, hands_over_data,
};
use anser_model::types::operation::{Command, PieceCommand, Reply};
use anser_model::{Hlc, Key, KeyspaceName, RequestId};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::{ExecuteReply, ExecuteRequest};
use anser_proto::drivers::retry::{
    Attempt, ConfirmationQueue, DueConfirmations, OpError, RetryDriver, RetryKind, RetryRoute, RetryStep,
};
use anser_proto::drivers::transaction::{Part, PartError};
use anser_proto::{Body, Capability, Tick, Version};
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
/// Probability, per million, that a client of a batch stays connected while its commit is in doubt.
const STAYING_CLIENTS: u64 = 500_000;
/// Probability, per million, that all batches of a process are marked as moves.
const MOVING_PROCESSES: u64 = 250_000;
/// A gateway discards a confirmation after this many failed requests.
const CONFIRMATION_FAILURES_MAX: u32 = 360;
/// The longest delay of an inspection of a baton's key. Other nodes pass the baton several times meanwhile.
const INSPECTION_US_MAX: u64 = 300 * MS;
/// A gateway asks only its own coordinator.
const ROUTE: RetryRoute = RetryRoute { candidates: 1, latency: Duration::ZERO };

/// How a request is asked for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Asking {
    /// Whether a client waits for its reply, however long that takes.
    pub has_client: bool,
    pub is_move: bool,
    /// The number of results that are lost before one arrives.
    pub lost_replies: u64,
}

/// A request that has ended.
pub(super) struct Sent {
    /// Its last ID, and the earlier ones, whose timestamps were refused.
    pub rid: RequestId,
    pub refused_rids: Vec<RequestId>,
    /// Whether all its attempts have asked for its reply to be kept.
    pub is_kept: bool,
    pub result: Result<Vec<Reply>, OpError>,
}

/// A request in flight.
struct Sending {
    key: Key,
    request: Request,
    driver: RetryDriver,
    is_extension_refused: bool,
    refused_rids: Vec<RequestId>,
}

/// The state that the tasks of one process share with the simulator.
pub(crate) struct Wiring {
    pub now: Now,
    /// The virtual time, which no clock of a node shows.
    pub at: u64,
    pub is_healed: bool,
    /// Whether the node belongs to the cluster. A removed one has no clients.
    pub is_member: bool,
    /// The cluster protocol version that the node has adopted.
    pub protocol: Version,
    /// The unsent requests, each with its sequence number and deadline.
    pub outbox: Vec<(u64, Tick, ClientRequest)>,
    pub replies: BTreeMap<u64, Body>,
    /// The earliest time for which a task waits.
    pub wakes_at: Option<Tick>,
    pub situations: Vec<Situation>,
    /// The requests on job queues that have ended, and their IDs that were replaced as not applied.
    pub endings: Vec<QueueEnding>,
    pub refused_rids: Vec<RequestId>,
    pub(super) confirmations: ConfirmationQueue<Key, ()>,
    pub(super) rng: SimRng,
    has_only_moves: bool,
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
            is_member: true,
            protocol: Version::OLDEST,
            outbox: Vec::new(),
            replies: BTreeMap::new(),
            wakes_at: None,
            situations: Vec::new(),
            endings: Vec::new(),
            refused_rids: Vec::new(),
            confirmations: ConfirmationQueue::new(CONFIRMATION_FAILURES_MAX),
            has_only_moves: rng.chance(MOVING_PROCESSES),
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
        self.fault(MISHAPS)
    }

    /// Draws an event with this probability per million, unless the faults have ended.
    pub(super) fn fault(&mut self, probability: u64) -> bool {
        !self.is_healed && self.rng.chance(probability)
    }

    /// Removes the confirmations that need a request now. The process is woken for the others.
    pub(super) fn take_due_confirmations(&mut self) -> Vec<DueConfirmations<Key, ()>> {
        let now = self.now.tick;
        let due = std::iter::from_fn(|| self.confirmations.take_due(now)).collect();
        if let Some(next_due) = self.confirmations.next_due() {
            self.has_reached(next_due);
        }
        due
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

/// Runs futures concurrently, and returns their results in order.
pub(super) async fn join_all<T>(futures: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut running = Vec::from_iter(futures.map(|future| (Box::pin(future), None)));
    poll_fn(|context| {
        for (future, result) in running.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(ready) = future.as_mut().poll(context) {
                *result = Some(ready);
            }
        }
        if running.iter().all(|(_, result)| result.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, result)| result).collect()
}

/// Spreads a pass over the baton's keys in time, as if many other keys were inspected between them.
async fn delay_inspection(wiring: &RefCell<Wiring>, part: &Part) {
    let is_inspection = matches!(part.commands.first(), Some(Command::Piece(PieceCommand::Inspect { .. })));
    if is_inspection && baton::keys().contains(&part.key) && !wiring.borrow().is_healed {
        let us = wiring.borrow_mut().rng.below(INSPECTION_US_MAX);
        sleep(wiring, us).await;
    }
}

/// Runs the requests of a batch concurrently, and returns their results in order.
pub(super) async fn send_all(
    wiring: &RefCell<Wiring>,
    parts: Vec<Part>,
    timeout: Duration,
) -> Vec<Result<Vec<Reply>, PartError<OpError>>> {
    let send_part = |part: Part| async move {
        delay_inspection(wiring, &part).await;
        let is_write = !part.commands.iter().all(Command::is_read);
        let has_client = wiring.borrow_mut().rng.chance(STAYING_CLIENTS);
        let is_move = wiring.borrow().has_only_moves && part.commands.iter().any(Command::stores_data);
        let sent = send(wiring, part, timeout, Asking { has_client, is_move, lost_replies: 0 }).await;
        sent.result.map_err(|error| PartError { maybe_applied: error.maybe_applied && is_write, error })
    };
    join_all(parts.into_iter().map(send_part)).await
}

/// Runs one request, and queues the confirmation of its reply if that is kept.
pub(super) async fn send(wiring: &RefCell<Wiring>, part: Part, timeout: Duration, asking: Asking) -> Sent {
    if wiring.borrow_mut().mishap() {
        let us = wiring.borrow_mut().rng.wait(MISHAP_US);
        sleep(wiring, us).await;
    }
    let mut first_timeout = timeout;
    if wiring.borrow_mut().mishap() {
        first_timeout =
            Duration::from_millis(wiring.borrow_mut().rng.between(SHORT_TIMEOUT_MS.0, SHORT_TIMEOUT_MS.1));
    }
    let Part { key, commands } = part;
    let protocol = wiring.borrow().protocol;
    let may_extend = protocol.supports(Capability::KeptReplies);
    let is_kept = may_extend && (hands_over_data(&commands) || commits_block(&commands));
    let is_move = may_extend && asking.is_move;
    let extension = is_move.then(|| Box::new(RequestExtension { is_move, ..RequestExtension::default() }));
    let (rid, issued) = wiring.borrow_mut().stamp();
    let request = Request { rid, issued, retry: false, commands, extension };
    let mut sending = Sending::new(key.clone(), request, first_timeout);
    if is_kept {
        let owed = wiring.borrow_mut().confirmations.take(&key);
        sending.driver.keep_reply(Duration::from_millis(ASKING_MS_MAX), owed);
    }
    let result = sending.run(wiring, timeout, asking).await;
    let reply_bytes = result.as_ref().map_or(0, ExecuteReply::payload_bytes);
    let now = wiring.borrow().now.tick;
    wiring.borrow_mut().confirmations.push(key, (), sending.driver.take_confirmations(), reply_bytes, now);
    let result = result.map(|executed| executed.replies);
    let is_kept = is_kept && !sending.is_extension_refused;
    Sent { rid: sending.request.rid, refused_rids: sending.refused_rids, is_kept, result }
}

/// Sends confirmations that no other request has carried.
pub(super) async fn confirm(wiring: &RefCell<Wiring>, due: DueConfirmations<Key, ()>) {
    let timeout = Duration::from_micros(DEFAULT_TIMEOUT_US);
    let mut sending = Sending::new(due.key.clone(), Request::confirming(due.confirmations.clone()), timeout);
    let result = sending.run(wiring, timeout, Asking::default()).await;
    let mut wiring = wiring.borrow_mut();
    if result.is_err() && wiring.is_member {
        let now = wiring.now.tick;
        wiring.confirmations.put_back(due, now);
    }
}

impl Sending {
    fn new(key: Key, request: Request, timeout: Duration) -> Sending {
        let driver = RetryDriver::new(RetryKind::Linearizable, request.payload_bytes(), timeout, ROUTE);
        Sending { key, request, driver, is_extension_refused: false, refused_rids: Vec::new() }
    }

    /// Performs the driver's steps. A kept reply gets `timeout` again for as long as its client waits.
    async fn run(
        &mut self,
        wiring: &RefCell<Wiring>,
        timeout: Duration,
        mut asking: Asking,
    ) -> Result<ExecuteReply, OpError> {
        let started = wiring.borrow().now.tick;
        loop {
            let elapsed = Duration::from_micros(wiring.borrow().now.tick.since_us(started));
            let jitter = wiring.borrow_mut().rng.below(1000) as f64 / 1000.0;
            match self.driver.next(elapsed, jitter) {
                RetryStep::Try { retry, .. } => {
                    let execute = self.next_attempt(wiring.borrow().keyspace.clone(), retry);
                    let mut attempt = attempt(wiring, execute, self.driver.left(elapsed)).await;
                    self.is_extension_refused |= refuses_extension(&attempt);
                    if attempt.is_decided() && asking.lost_replies > 0 {
                        asking.lost_replies -= 1;
                        attempt = Attempt::LOST;
                        sleep(wiring, MISHAP_US).await;
                    }
                    if let Some(Outcome::Executed(executed)) = self.driver.record(attempt) {
                        return Ok(executed);
                    }
                }
                RetryStep::Wait(pause) | RetryStep::AwaitOverdue(pause) => {
                    sleep(wiring, pause.as_micros() as u64).await
                }
                RetryStep::Reroute(_) => self.driver.reroute(ROUTE, elapsed),
                RetryStep::Reissue { node_ms } => {
                    let (rid, issued) = wiring.borrow_mut().stamp();
                    self.refused_rids.push(self.request.rid);
                    self.request.rid = rid;
                    self.request.issued = node_ms.map_or(issued, Hlc::from_ms);
                }
                RetryStep::Restamp { node_ms } => {
                    wiring.borrow_mut().situations.push(Situation::Restamped);
                    self.request.issued = Hlc::from_ms(node_ms);
                }
                RetryStep::GiveUp(error) => {
                    let is_awaited = asking.has_client && wiring.borrow().is_member;
                    if !(is_awaited
                        && self.driver.awaits_kept_reply()
                        && self.driver.prolong(timeout, elapsed))
                    {
                        return Err(error);
                    }
                }
            }
        }
    }

    fn next_attempt(&mut self, keyspace: KeyspaceName, retry: bool) -> ExecuteRequest {
        let mut request = Request { retry: retry && !self.request.is_read(), ..self.request.clone() };
        self.driver.extend(&mut request);
        ExecuteRequest { keyspace, key: self.key.clone(), request, read_level: None, write_level: None }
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
