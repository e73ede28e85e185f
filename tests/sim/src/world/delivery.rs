//! Performs the steps of the SDK's request driver on the simulated network, for every workload.
//!
//! Deliberately absent: retry decisions and the classification of replies, which the simulator must test
//! rather than copy.

use super::{Job, World};
use crate::clients::{Awaited, Client, Delivery, Plan, Workload};
use crate::kernel::MS;
use crate::recorder::coverage::Situation;
use anser_model::RingVersion;
use anser_proto::client::Outcome;
use anser_proto::retry::{Attempt, OpError, Patience, Step};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, frame};
use std::time::Duration;

/// Probability, per million, that a client learns that an attempt was not sent.
const NOTIFIED: u64 = 700_000;
/// Probability, per million, that a client of available keyspaces notices a closed connection at once.
const DISCONNECTED: u64 = 500_000;

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

impl World {
    /// The client with this number. The scanning client follows the others.
    fn client(&mut self, c: usize) -> &mut Client {
        self.clients.get_mut(c).unwrap_or(&mut self.scanner.client)
    }

    fn delivery(&mut self, c: usize) -> &mut Delivery {
        self.client(c).delivery.as_mut().expect("a request in flight")
    }

    /// Starts the attempts of a client's request.
    pub(super) fn submit(&mut self, c: usize, plan: Plan) {
        let at = self.now();
        let client = self.client(c);
        client.delivery = Some(Delivery::new(plan, at, client.requests_sent + 1));
        self.proceed(c);
    }

    /// Takes the next step of a client's request.
    fn proceed(&mut self, c: usize) {
        let at = self.now();
        let client = self.client(c);
        let jitter = client.rng.below(1000) as f64 / 1000.0;
        let single_attempt = client.current.as_ref().is_some_and(|operation| operation.intent.single_attempt);
        let delivery = self.delivery(c);
        match delivery.driver.next(delivery.elapsed(at), jitter) {
            Step::Try { .. } | Step::Wait(_) if single_attempt && delivery.attempts > 0 => {
                let error = delivery.driver.error().clone();
                self.end_request(c, Err(error));
            }
            Step::Try { candidate, slice, retry } => self.send_attempt(c, candidate, slice, retry),
            Step::Wait(pause) | Step::AwaitOverdue(pause) => self.await_event(c, Awaited::Pause, pause),
            Step::Reroute(pause) => self.await_event(c, Awaited::Reroute, pause),
            Step::Reissue { node_ms } if delivery.plan.workload == Workload::Registers => {
                self.restamp(c, node_ms);
                self.proceed(c);
            }
            Step::Reissue { node_ms } => {
                let delay = self.abandon_write(c, node_ms);
                self.delivery(c).driver.delay_reissue(delay);
                self.proceed(c);
            }
            Step::GiveUp(error) => self.end_request(c, Err(error)),
        }
    }

    fn send_attempt(&mut self, c: usize, candidate: usize, slice: Duration, retry: bool) {
        let at = self.now();
        self.client(c).requests_sent += 1;
        let seq = self.client(c).requests_sent;
        let delivery = self.delivery(c);
        delivery.attempts += 1;
        let n = delivery.plan.candidates[candidate];
        let delay_us = std::mem::take(&mut delivery.plan.delay_us);
        let workload = delivery.plan.workload;
        let request = match workload {
            Workload::Plain => self.plain_request(c, retry),
            Workload::Registers => self.register_request(c, retry),
            Workload::Types => self.typed_request(c),
            Workload::Scans => self.scanner.request(),
        };
        let timeout = self.await_reply(c, Awaited::Reply { node: n, seq }, slice);
        let node = self.nodes[n].id();
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: c as u32 },
            to: Address { node, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: c as u32, seq },
            ring_version: RingVersion(0),
            deadline: Tick(at + micros(timeout)),
            body: Body::Client(request),
        };
        if self.propagate(self.nodes.len() + c, n, &envelope, Tick(at), delay_us) {
            return;
        }
        // A client of typed keys probes an idle connection, so it notices a node that is down.
        let is_probed = workload == Workload::Types && !self.nodes[n].up;
        if is_probed || workload == Workload::Scans || self.client(c).rng.chance(NOTIFIED) {
            let generation = self.client(c).generation;
            self.schedule.after(MS, Job::ClientNotSent { client: c, generation });
        }
    }

    /// Sets the timer of an attempt. Returns the timeout that is sent to the node.
    fn await_reply(&mut self, c: usize, reply: Awaited, slice: Duration) -> Duration {
        let at = self.now();
        let client = self.client(c);
        let delivery = client.delivery.as_mut().expect("a request in flight");
        let left = delivery.driver.left(delivery.elapsed(at));
        let (wait, timeout) = match &client.registers {
            Some(registers) if registers.gateway.is_some() => (left, left),
            Some(registers) if !registers.is_released => {
                delivery.keeps_open = true;
                let patience = Patience::new(delivery.plan.bytes, slice, left);
                (patience.left(Duration::ZERO, Duration::MAX), patience.timeout)
            }
            _ => (slice, slice),
        };
        self.await_event(c, reply, wait);
        timeout
    }

    fn await_event(&mut self, c: usize, awaited: Awaited, wait: Duration) {
        self.delivery(c).awaited = awaited;
        self.wake_client_after(c, micros(wait));
    }

    /// Replaces a client's timer.
    pub(super) fn wake_client_after(&mut self, c: usize, us: u64) {
        self.client(c).generation += 1;
        let generation = self.client(c).generation;
        self.schedule.after(us, Job::Client { client: c, generation });
    }

    /// Handles the end of a client's think time, backoff or timeout.
    pub(super) fn client_wakes(&mut self, c: usize, generation: u64) {
        let at = self.now();
        let is_scanner = c == self.clients.len();
        if self.client(c).generation != generation || (is_scanner && self.clients[0].stopping) {
            return;
        }
        let Some(delivery) = &mut self.client(c).delivery else {
            return if is_scanner { self.begin_page() } else { self.begin(c) };
        };
        match delivery.awaited {
            Awaited::Reply { .. } if delivery.keeps_open => delivery.driver.record_overdue(),
            Awaited::Reply { .. } => return self.end_attempt(c, Attempt::TIMED_OUT),
            Awaited::Pause => {}
            Awaited::Reroute => {
                let candidates = if is_scanner { self.page_candidates() } else { self.reissue_write(c) };
                self.delivery(c).reroute(candidates, at);
            }
        }
        self.proceed(c);
    }

    /// Handles a request that could not be sent.
    pub(super) fn client_not_sent(&mut self, c: usize, generation: u64) {
        if self.client(c).generation == generation {
            self.end_attempt(c, Attempt::NotSent);
        }
    }

    /// Handles the closed connections of a killed node.
    pub(super) fn disconnect_clients(&mut self, n: usize) {
        for (c, client) in self.clients.iter_mut().enumerate() {
            let awaited = client.delivery.as_ref().map(|delivery| delivery.awaited);
            let is_affected = matches!(awaited, Some(Awaited::Reply { node, .. }) if node == n);
            if is_affected && client.registers.is_none() && client.rng.chance(DISCONNECTED) {
                self.schedule.after(MS, Job::Client { client: c, generation: client.generation });
            }
        }
    }

    /// Handles a frame that arrives at a client.
    pub(super) fn client_receives(&mut self, c: usize, from: usize, bytes: &[u8]) {
        let id = self.nodes[from].id();
        let Envelope { op: OpId { seq, .. }, body, .. } =
            frame::decode(bytes, id, id, Tick(self.now())).expect("a machine's message decodes");
        self.log(|| format!("node {from} -> client {c}: op {seq} {body:?}").chars().take(200).collect());
        let client = self.client(c);
        let Some(delivery) = &client.delivery else { return };
        let workload = delivery.plan.workload;
        let is_current = delivery.awaited == Awaited::Reply { node: from, seq };
        let is_open = workload == Workload::Registers && seq >= delivery.first_seq;
        if !is_current && !is_open {
            return;
        }
        let (attempt, clock) = Attempt::of_reply(body);
        client.clock = client.clock.max(clock.unwrap_or_default());
        let lost_us = match workload {
            Workload::Plain => self.drops_ack(c, &attempt).then_some(0),
            Workload::Registers => self.observe_register_reply(c, &attempt),
            Workload::Types | Workload::Scans => None,
        };
        if let Some(us) = lost_us {
            self.delivery(c).driver.record(Attempt::LOST);
            self.await_event(c, Awaited::Pause, Duration::from_micros(us));
        } else if is_current || attempt.is_decided() {
            self.end_attempt(c, attempt);
        }
    }

    fn end_attempt(&mut self, c: usize, attempt: Attempt) {
        if self.delivery(c).plan.workload == Workload::Plain && matches!(attempt, Attempt::Unavailable { .. })
        {
            self.coverage.sometimes(Situation::Unavailable);
        }
        match self.delivery(c).driver.record(attempt) {
            Some(outcome) => self.end_request(c, Ok(outcome)),
            None => self.proceed(c),
        }
    }

    /// Passes the driver's result to the workload, which checks it and schedules the next request.
    fn end_request(&mut self, c: usize, result: Result<Outcome, OpError>) {
        let delivery = self.client(c).delivery.take().expect("a request in flight");
        match delivery.plan.workload {
            Workload::Plain => self.end_plain(c, result),
            Workload::Registers => self.end_on_register(c, result.err()),
            Workload::Types => self.end_typed(c, result),
            Workload::Scans => self.end_page(result),
        }
    }
}
