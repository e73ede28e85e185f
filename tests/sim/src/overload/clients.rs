//! The clients. Like the SDK, they run the production request driver, and the limits of each connection.
//!
//! Deliberately absent: the SDK's background requests. Any reply restores a failed node's rank.

use super::job::OverloadJob;
use super::link::ClientLink;
use super::node::PAYLOAD_BYTES;
use super::scenario::{Mechanism, Scenario};
use super::slots::{ConnectionSlots, HeldSlot};
use crate::kernel::{MS, Schedule, Timer, true_wall_ms};
use crate::rng::SimRng;
use anser_model::{Hlc, Key, KeyspaceName, NodeId, RequestId, RingVersion, minter_rank};
use anser_proto::client::{ClientRequest, ContextArg, GetRequest, PutRequest};
use anser_proto::drivers::overload::{
    AdaptiveThrottle, ConcurrencyLimit, RefusedAttempt, SlotWait, SlotWaitStep, THROTTLED_LATENCY,
};
use anser_proto::drivers::retry::{Attempt, RetryDriver, RetryKind, RetryRoute, RetryStep};
use anser_proto::keep_alive::CLIENT_KEEP_ALIVE_MS;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A new sample has the inverse of this weight in the moving average of a node's latency, as in the SDK.
const LATENCY_WEIGHT: u64 = 8;
/// The request IDs that a put may choose from, to find one that its first node mints.
const REQUEST_IDS: u64 = 64;

/// The end of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Acknowledged,
    /// It failed, or its outcome is unknown.
    GivenUp,
}

/// One client's connection to one node.
#[derive(Default)]
struct Connection {
    slots: ConnectionSlots,
    throttle: AdaptiveThrottle,
    in_flight: u64,
    /// The requests that wait for the throttle, with the numbers of their waits.
    waiting: VecDeque<(u64, u64)>,
    release: Timer,
    last_sent: u64,
    latency_us: u64,
    /// Whether an attempt has timed out since the last reply.
    has_failed: bool,
}

struct Request {
    client: usize,
    rid: RequestId,
    started: u64,
    driver: RetryDriver,
    nodes: Vec<usize>,
    state: State,
    held: Option<HeldSlot>,
    /// The number of the current wait, which is also that of an attempt's message.
    wait: u64,
}

#[derive(Clone, Copy)]
enum State {
    BackingOff,
    /// It waits for a slot.
    Queued {
        node: usize,
        since: u64,
        place: u64,
        limits: SlotWait,
        slice_us: u64,
        retry: bool,
    },
    Throttled {
        slice_us: u64,
        retry: bool,
    },
    /// `slot` is `None` for an attempt that bypasses the throttle.
    Sent {
        node: usize,
        at: u64,
        slot: Option<Slot>,
    },
}

/// The timing of an attempt that counts against its throttle.
#[derive(Clone, Copy)]
struct Slot {
    interval_us: u64,
    left_us: u64,
}

pub(super) struct Clients {
    scenario: Scenario,
    omitted: Option<Mechanism>,
    ids: Vec<NodeId>,
    rng: SimRng,
    /// By client and node.
    connections: Vec<Vec<Connection>>,
    links: Vec<Vec<ClientLink>>,
    requests: BTreeMap<u64, Request>,
    started: u64,
    pub ended: Vec<End>,
}

impl Clients {
    pub fn new(
        scenario: Scenario,
        omitted: Option<Mechanism>,
        ids: Vec<NodeId>,
        seed: u64,
        schedule: &mut Schedule<OverloadJob>,
    ) -> Clients {
        let mut rng = SimRng::new(seed, "clients");
        let is_patient = omitted != Some(Mechanism::LongProbeTimeout);
        let mut link = |client, node| {
            ClientLink::new(client, node, 1 + rng.below(CLIENT_KEEP_ALIVE_MS * MS), is_patient, schedule)
        };
        let links = (0..scenario.clients)
            .map(|client| (0..ids.len()).map(|node| link(client, node)).collect())
            .collect();
        let connect = |_| ids.iter().map(|_| Connection::default()).collect();
        let connections = (0..scenario.clients).map(connect).collect();
        Clients {
            scenario,
            omitted,
            ids,
            rng,
            connections,
            links,
            requests: BTreeMap::new(),
            started: 0,
            ended: Vec::new(),
        }
    }

    /// Starts a request on a random client, which prefers the nodes that it does not hold back from.
    pub fn start(&mut self, schedule: &mut Schedule<OverloadJob>) {
        let now = schedule.now();
        let number = self.started;
        self.started += 1;
        let client = self.rng.index(self.scenario.clients);
        let connections = &self.connections[client];
        let mut nodes: Vec<usize> = (0..self.ids.len()).collect();
        self.rng.shuffle(&mut nodes);
        nodes.sort_by_key(|node| {
            (connections[*node].has_failed, connections[*node].throttle.is_paused(Tick(now)))
        });
        let rid = rid_minted_by(&self.ids, nodes[0], client, number);
        let first = &connections[nodes[0]];
        let least = if first.throttle.is_in_force(Tick(now)) { THROTTLED_LATENCY } else { Duration::ZERO };
        let route = RetryRoute {
            candidates: nodes.len(),
            latency: Duration::from_micros(first.latency_us).max(least),
        };
        let kind = if self.scenario.is_get { RetryKind::Read } else { RetryKind::Put };
        let driver = RetryDriver::new(kind, 0, Duration::from_micros(self.scenario.timeout_us), route);
        let request = Request {
            client,
            rid,
            started: now,
            driver,
            nodes,
            state: State::BackingOff,
            held: None,
            wait: 0,
        };
        self.requests.insert(number, request);
        self.advance(number, schedule);
    }

    /// Performs the driver's next step.
    fn advance(&mut self, number: u64, schedule: &mut Schedule<OverloadJob>) {
        let now = schedule.now();
        let request = self.requests.get_mut(&number).expect("a request in flight");
        let elapsed = Duration::from_micros(now - request.started);
        match request.driver.next(elapsed, self.rng.fraction()) {
            RetryStep::Try { candidate, slice, retry } => {
                let node = request.nodes[candidate];
                let slice_us = micros(slice);
                let client = request.client;
                if retry && !self.scenario.is_get {
                    // Holding back a write that may have been applied would leave its outcome unknown.
                    return self.send(number, node, slice_us, retry, false, schedule);
                }
                let connection = &mut self.connections[client][node];
                let left_us = micros(request.driver.left(elapsed));
                let place = connection.slots.join();
                let limits = SlotWait::new(slice_us, left_us, connection.latency_us, place, Tick(now));
                let queued = State::Queued { node, since: now, place: place.number, limits, slice_us, retry };
                request.wait(number, queued, 0, schedule);
                connection.slots.waiting.push_back((number, request.wait));
                self.admit(client, node, schedule);
            }
            RetryStep::Wait(wait) => request.wait(number, State::BackingOff, micros(wait), schedule),
            RetryStep::GiveUp(_) => self.end(number, End::GivenUp),
            step => panic!("with correct clocks, a plain request takes no step {step:?}"),
        }
    }

    pub fn on_stall(&mut self, client: usize, node: usize, schedule: &mut Schedule<OverloadJob>) {
        if self.connections[client][node].slots.stall.fire(schedule.now()) {
            self.admit(client, node, schedule);
        }
    }

    /// Passes the queued requests of a connection to its throttle, as far as it has slots.
    fn admit(&mut self, client: usize, node: usize, schedule: &mut Schedule<OverloadJob>) {
        let now = schedule.now();
        let is_limited = self.omitted != Some(Mechanism::ConcurrencyLimit);
        while let Some((number, wait)) = self.connections[client][node].slots.waiting.front().copied() {
            let connection = &mut self.connections[client][node];
            if is_limited && let Some(until) = connection.slots.full_until(now) {
                if connection.slots.stall.arm(until) {
                    schedule.at(until, OverloadJob::Stall { client, node });
                }
                break;
            }
            connection.slots.waiting.pop_front();
            if self.requests.get(&number).is_some_and(|request| request.wait == wait) {
                self.give_slot(number, ConnectionSlots::take, schedule);
            }
        }
        self.release(client, node, schedule);
    }

    /// Gives a queued request the slot that `take` returns, and queues it at the throttle.
    fn give_slot(
        &mut self,
        number: u64,
        take: fn(&mut ConnectionSlots, usize, u64, u64) -> HeldSlot,
        schedule: &mut Schedule<OverloadJob>,
    ) {
        let now = schedule.now();
        let request = self.requests.get_mut(&number).expect("a request in flight");
        let State::Queued { node, since, place, mut slice_us, retry, .. } = request.state else { return };
        let connection = &mut self.connections[request.client][node];
        if since < now {
            request.driver.record_queued();
            slice_us = ConcurrencyLimit::slice_after_wait_us(slice_us, connection.latency_us);
        }
        connection.slots.advance(place, since, now);
        let left_us = micros(request.driver.left(Duration::from_micros(now - request.started)));
        request.held = Some(take(&mut connection.slots, node, left_us, now));
        let wait_us = AdaptiveThrottle::wait_us_max(slice_us, left_us);
        request.wait(number, State::Throttled { slice_us, retry }, wait_us, schedule);
        connection.waiting.push_back((number, request.wait));
    }

    pub fn on_release(&mut self, client: usize, node: usize, schedule: &mut Schedule<OverloadJob>) {
        if self.connections[client][node].release.fire(schedule.now()) {
            self.release(client, node, schedule);
        }
    }

    /// Sends the waiting requests of a connection, as far as its throttle allows.
    fn release(&mut self, client: usize, node: usize, schedule: &mut Schedule<OverloadJob>) {
        while let Some((number, wait)) = self.connections[client][node].waiting.front().copied() {
            let connection = &mut self.connections[client][node];
            let request = self.requests.get(&number).filter(|request| request.wait == wait);
            let Some(State::Throttled { slice_us, retry }) = request.map(|request| request.state) else {
                connection.waiting.pop_front();
                continue;
            };
            if let Some(until) = connection.throttle.closed_until(connection.in_flight, Tick(schedule.now()))
            {
                if connection.release.arm(until.0) {
                    schedule.at(until.0, OverloadJob::Release { client, node });
                }
                return;
            }
            connection.waiting.pop_front();
            self.send(number, node, slice_us, retry, true, schedule);
        }
    }

    fn send(
        &mut self,
        number: u64,
        node: usize,
        slice_us: u64,
        retry: bool,
        takes_slot: bool,
        schedule: &mut Schedule<OverloadJob>,
    ) {
        let now = schedule.now();
        let request = self.requests.get_mut(&number).expect("a request in flight");
        let left_us = micros(request.driver.left(Duration::from_micros(now - request.started)));
        let connection = &mut self.connections[request.client][node];
        let slot = takes_slot.then(|| {
            connection.in_flight += 1;
            Slot { interval_us: now - std::mem::replace(&mut connection.last_sent, now), left_us }
        });
        let timeout_us = slice_us.min(left_us);
        request.wait(number, State::Sent { node, at: now, slot }, timeout_us, schedule);
        if !retry && self.omitted != Some(Mechanism::MovedMinting) {
            request.rid = rid_minted_by(&self.ids, node, request.client, number);
        }
        let node_id = self.ids[node];
        let envelope = Envelope {
            from: Address { node: node_id, role: Role::Session, slot: request.client as u32 },
            to: Address { node: node_id, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: request.wait as u32, seq: number },
            ring_version: RingVersion(0),
            deadline: Tick(now + timeout_us),
            body: Body::Client(request.message(number, &self.scenario, retry)),
        };
        self.links[request.client][node].send(vec![envelope], schedule);
    }

    pub fn on_replies(
        &mut self,
        client: usize,
        node: usize,
        messages: Vec<Envelope>,
        schedule: &mut Schedule<OverloadJob>,
    ) {
        self.connections[client][node].has_failed = false;
        self.link(client, node).on_replies(schedule);
        for Envelope { op, body, .. } in messages {
            let is_early = matches!(body, Body::Refused(_));
            let attempt = Attempt::of_reply(body).0;
            if self.requests.get(&op.seq).is_some_and(|request| request.wait == u64::from(op.generation)) {
                self.connections[client][node].slots.last_reply = schedule.now();
                self.finish_attempt(op.seq, attempt, is_early, schedule);
            }
        }
    }

    pub fn on_wake(&mut self, number: u64, wait: u64, schedule: &mut Schedule<OverloadJob>) {
        let request = self.requests.get_mut(&number).filter(|request| request.wait == wait);
        let Some(request) = request else { return };
        match request.state {
            State::BackingOff => self.advance(number, schedule),
            State::Queued { node, ref mut limits, .. } => {
                let now = Tick(schedule.now());
                let connection = &self.connections[request.client][node];
                let is_throttled = connection.throttle.is_in_force(now);
                match limits.check(connection.slots.progress(), now) {
                    SlotWaitStep::Until(until) => {
                        schedule.at(until.0, OverloadJob::Wake { request: number, wait })
                    }
                    _ if limits.is_due(now) && connection.slots.admits_burst(now) => {
                        let client = request.client;
                        self.give_slot(number, ConnectionSlots::take_for_burst, schedule);
                        self.release(client, node, schedule);
                    }
                    SlotWaitStep::NodeSilent if !is_throttled => {
                        self.record(number, Attempt::NotSent, schedule)
                    }
                    _ => self.record(number, Attempt::Overloaded, schedule),
                }
            }
            State::Throttled { .. } => self.record(number, Attempt::Overloaded, schedule),
            State::Sent { .. } => self.finish_attempt(number, Attempt::TIMED_OUT, false, schedule),
        }
    }

    /// Passes the result of an attempt to its connection, and then to the driver. `is_early` says whether the
    /// node refused it before it began.
    fn finish_attempt(
        &mut self,
        number: u64,
        attempt: Attempt,
        is_early: bool,
        schedule: &mut Schedule<OverloadJob>,
    ) {
        let now = schedule.now();
        let Request { client, state: State::Sent { node, at, slot }, .. } = self.requests[&number] else {
            return;
        };
        let latency_us = now - at;
        let connection = &mut self.connections[client][node];
        connection.has_failed = attempt == Attempt::TIMED_OUT;
        if matches!(attempt, Attempt::Done(_)) {
            let usual_us = if connection.latency_us == 0 { latency_us } else { connection.latency_us };
            connection.latency_us = (usual_us * (LATENCY_WEIGHT - 1) + latency_us) / LATENCY_WEIGHT;
        }
        if let Some(Slot { interval_us, left_us }) = slot {
            connection.in_flight -= 1;
            let refused = RefusedAttempt { latency_us, interval_us, left_us, is_early };
            if attempt == Attempt::Overloaded {
                self.on_refused(client, node, refused, Tick(now));
            } else if attempt == Attempt::TIMED_OUT {
                connection.throttle.on_timed_out(
                    refused,
                    connection.in_flight,
                    Tick(now),
                    self.rng.fraction(),
                );
            } else {
                let has_waiting = !connection.waiting.is_empty();
                connection.throttle.on_served(latency_us, has_waiting, Tick(now), self.rng.fraction());
            }
        }
        self.record(number, attempt, schedule);
        self.release(client, node, schedule);
    }

    fn on_refused(&mut self, client: usize, node: usize, refused: RefusedAttempt, now: Tick) {
        if self.omitted == Some(Mechanism::Throttle) {
            return;
        }
        let connections = &mut self.connections[client];
        let is_first = !connections.iter().any(|connection| connection.throttle.is_in_force(now));
        for (other, Connection { throttle, in_flight, .. }) in connections.iter_mut().enumerate() {
            if other == node {
                throttle.on_refused(refused, *in_flight, now, self.rng.fraction());
            } else if is_first && self.omitted != Some(Mechanism::SharedRefusal) {
                throttle.on_refused_elsewhere(refused, *in_flight, now, self.rng.fraction());
            }
        }
    }

    fn record(&mut self, number: u64, attempt: Attempt, schedule: &mut Schedule<OverloadJob>) {
        let request = self.requests.get_mut(&number).expect("a request in flight");
        let client = request.client;
        let held = request.held.take();
        if let Some(slot) = held {
            self.connections[client][slot.node].slots.finish(slot, &attempt, schedule.now());
        }
        match request.driver.record(attempt) {
            Some(_) => self.end(number, End::Acknowledged),
            None => self.advance(number, schedule),
        }
        if let Some(slot) = held {
            self.admit(client, slot.node, schedule);
        }
    }

    fn end(&mut self, number: u64, end: End) {
        self.requests.remove(&number);
        self.ended.push(end);
    }

    pub fn link(&mut self, client: usize, node: usize) -> &mut ClientLink {
        &mut self.links[client][node]
    }
}

impl Request {
    /// Enters a state that lasts at most `us`.
    fn wait(&mut self, number: u64, state: State, us: u64, schedule: &mut Schedule<OverloadJob>) {
        self.state = state;
        self.wait += 1;
        schedule.after(us, OverloadJob::Wake { request: number, wait: self.wait });
    }

    fn message(&self, number: u64, scenario: &Scenario, retry: bool) -> ClientRequest {
        let keyspace = KeyspaceName::default();
        let key = Key::new(number.to_string()).expect("a short key");
        let level = Some(scenario.level);
        if scenario.is_get {
            return ClientRequest::Get(GetRequest { keyspace, key, level });
        }
        ClientRequest::Put(Box::new(PutRequest {
            keyspace,
            key,
            rid: self.rid,
            issued: Hlc::from_ms(true_wall_ms(self.started)),
            expires: None,
            body: anser_model::VersionBody::Value(Bytes::from_static(&[0; PAYLOAD_BYTES])),
            context: ContextArg::Blind,
            level,
            retry,
        }))
    }
}

/// One of the request IDs of request `number`, if possible one that `node` mints.
fn rid_minted_by(ids: &[NodeId], node: usize, client: usize, number: u64) -> RequestId {
    let rid = |nth| RequestId { writer: client as u128, seq: number * REQUEST_IDS + nth };
    let is_minted = |rid: &RequestId| ids.iter().copied().min_by_key(minter_rank(*rid)) == Some(ids[node]);
    (0..REQUEST_IDS).map(rid).find(is_minted).unwrap_or(rid(0))
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
