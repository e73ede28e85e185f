//! Performs the steps of the SDK's request driver on the simulated network. Each workload only builds
//! requests and checks their results.
//!
//! Deliberately absent: retry decisions and the classification of replies, which the simulator must test
//! rather than copy.

mod acks;
mod collections;
mod env;
mod feeds;
pub(crate) mod history;
mod job_queues;
pub(crate) mod kept_replies;
mod pages;
mod plain;
mod ranges;
mod reads;
mod registers;
pub(crate) mod sampling;
mod scans;
pub(crate) mod site_rounds;
mod sites;
mod snapshots;
#[cfg(test)]
mod tests;
mod transactions;
mod types;
mod watches;

use crate::clients::{Awaited, Delivery, DeliveryPlan, Workload};
use crate::cluster::Cluster;
use crate::faults::Faults;
use crate::job::Job;
use crate::kernel::MS;
use crate::recorder::Situation;
use crate::transport;
use anser_model::RingVersion;
use anser_proto::client::Outcome;
use anser_proto::drivers::retry::{Attempt, AttemptLimits, OpError, RetryStep};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, frame};
use env::Env;
use feeds::ConsumerStep;
use ranges::Ranges;
use scans::Scanner;
use std::time::Duration;

/// Probability, per million, that a client learns that an attempt was not sent.
const NOTIFIED: u64 = 700_000;

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Drives the requests of all clients.
#[derive(Default)]
pub(crate) struct Workloads {
    scanner: Scanner,
    ranges: Ranges,
}

impl Workloads {
    /// Starts a client's next request, if it has one.
    pub fn begin(&mut self, cluster: &mut Cluster, faults: &mut Faults, c: usize) {
        let at = cluster.now();
        let Some(plan) = self.next_plan(cluster, c) else {
            if let Some(confirms_at) = cluster.client(c).confirms_at() {
                cluster.wake_client_after(c, confirms_at - at);
            }
            return;
        };
        let client = cluster.client(c);
        client.delivery = Some(Delivery::new(plan, at, client.requests_sent + 1));
        match sites::begin(cluster, c) {
            Some(hold) => await_event(cluster, c, Awaited::Pause, hold),
            None => self.proceed(cluster, faults, c),
        }
    }

    /// Takes the next step of a client's request.
    fn proceed(&mut self, cluster: &mut Cluster, faults: &mut Faults, c: usize) {
        let at = cluster.now();
        let client = cluster.client(c);
        let jitter = client.rng.below(1000) as f64 / 1000.0;
        let single_attempt = client.current.as_ref().is_some_and(|operation| operation.intent.single_attempt);
        let delivery = in_flight(cluster, c);
        let single_attempt = single_attempt || delivery.plan.workload == Workload::ParkedWait;
        match delivery.driver.next(delivery.elapsed(at), jitter) {
            RetryStep::Try { .. } | RetryStep::Wait(_) if single_attempt && delivery.attempts > 0 => {
                let error = delivery.driver.error().clone();
                self.end_request(cluster, c, Err(error));
            }
            RetryStep::Try { candidate, slice, retry } => {
                let candidate = sites::pick(cluster, c).unwrap_or(candidate);
                self.send_attempt(cluster, faults, c, candidate, slice, retry)
            }
            RetryStep::Wait(pause) | RetryStep::AwaitOverdue(pause) => {
                await_event(cluster, c, Awaited::Pause, pause)
            }
            RetryStep::Reroute(pause) => await_event(cluster, c, Awaited::Reroute, pause),
            RetryStep::Reissue { node_ms } if delivery.plan.workload == Workload::Registers => {
                registers::restamp(&mut Env::of(cluster, c), node_ms);
                self.proceed(cluster, faults, c);
            }
            RetryStep::Reissue { node_ms } if delivery.plan.workload == Workload::Transactions => {
                transactions::restamp(&mut Env::of(cluster, c), node_ms);
                self.proceed(cluster, faults, c);
            }
            RetryStep::Reissue { node_ms } if delivery.plan.workload == Workload::Collections => {
                collections::restamp(&mut Env::of(cluster, c), node_ms);
                self.proceed(cluster, faults, c);
            }
            RetryStep::Reissue { node_ms } if delivery.plan.workload == Workload::Queues => {
                job_queues::reissue(&mut Env::of(cluster, c), node_ms);
                self.proceed(cluster, faults, c);
            }
            RetryStep::Restamp { node_ms } => {
                kept_replies::restamp(&mut Env::of(cluster, c), node_ms);
                self.proceed(cluster, faults, c);
            }
            RetryStep::Reissue { node_ms } => {
                let delay = plain::abandon_write(&mut Env::of(cluster, c), node_ms);
                in_flight(cluster, c).driver.delay_reissue(delay);
                self.proceed(cluster, faults, c);
            }
            RetryStep::GiveUp(error) => self.end_request(cluster, c, Err(error)),
        }
    }

    fn send_attempt(
        &self,
        cluster: &mut Cluster,
        faults: &mut Faults,
        c: usize,
        candidate: usize,
        slice: Duration,
        retry: bool,
    ) {
        let at = cluster.now();
        cluster.client(c).requests_sent += 1;
        let seq = cluster.client(c).requests_sent;
        let delivery = in_flight(cluster, c);
        delivery.attempts += 1;
        let n = delivery.plan.candidates[candidate];
        let delay_us = std::mem::take(&mut delivery.plan.delay_us);
        let workload = delivery.plan.workload;
        let env = &mut Env::of(cluster, c);
        let mut request = match workload {
            Workload::Plain => plain::next_attempt(env, retry),
            Workload::CopyKey => sites::copy_request(cluster, c),
            Workload::Registers => registers::next_attempt(env, retry),
            Workload::Transactions => transactions::next_attempt(env, retry),
            Workload::Types => types::next_attempt(env.client),
            Workload::Collections => collections::next_attempt(env, retry),
            Workload::Queues => job_queues::next_attempt(env, retry),
            Workload::Confirmations => kept_replies::next_attempt(env.client),
            Workload::Scans => self.scanner.next_attempt(env),
            Workload::Ranges => self.ranges.next_attempt(),
            Workload::Snapshots => snapshots::next_attempt(env.client),
            Workload::Feeds => feeds::next_attempt(env.client),
            Workload::Watches | Workload::ParkedWait => watches::next_attempt(env.client),
        };
        kept_replies::extend(cluster.client(c), &mut request);
        cluster.client(c).clocks.attempted_at = at;
        let timeout = await_reply(cluster, c, Awaited::Reply { node: n, seq }, slice);
        let node = cluster.nodes[n].id();
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: c as u32 },
            to: Address { node, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: c as u32, seq },
            ring_version: RingVersion(0),
            deadline: Tick(at + micros(timeout)),
            body: Body::Client(request),
        };
        if transport::propagate(cluster, faults, cluster.nodes.len() + c, n, &envelope, Tick(at), delay_us) {
            return;
        }
        // A client of typed keys probes an idle connection, so it notices a node that is down.
        let is_probed = workload == Workload::Types && !cluster.nodes[n].up;
        if is_probed
            || matches!(workload, Workload::Scans | Workload::Ranges | Workload::Snapshots | Workload::Feeds)
            || cluster.client(c).rng.chance(NOTIFIED)
        {
            let generation = cluster.client(c).generation;
            cluster.schedule.after(MS, Job::ClientNotSent { client: c, generation });
        }
    }

    /// Handles the end of a client's think time, backoff or timeout.
    pub fn client_wakes(&mut self, cluster: &mut Cluster, faults: &mut Faults, c: usize, generation: u64) {
        let at = cluster.now();
        let is_reader = c >= cluster.clients.len();
        if cluster.client(c).generation != generation || (is_reader && cluster.client(c).stopping) {
            return;
        }
        let Some(delivery) = &mut cluster.client(c).delivery else {
            return self.begin(cluster, faults, c);
        };
        match delivery.awaited {
            Awaited::Reply { .. } if delivery.keeps_open => delivery.driver.record_overdue(),
            Awaited::Reply { .. } => return self.end_attempt(cluster, faults, c, Attempt::TIMED_OUT),
            Awaited::Pause => {}
            Awaited::Reroute => {
                let env = &mut Env::of(cluster, c);
                let candidates = if is_reader { pages::candidates(env) } else { plain::reissue_write(env) };
                in_flight(cluster, c).reroute(candidates, at);
                sites::order_candidates(cluster, c);
            }
        }
        self.proceed(cluster, faults, c);
    }

    /// Handles a request that could not be sent.
    pub fn client_not_sent(&mut self, cluster: &mut Cluster, faults: &mut Faults, c: usize, generation: u64) {
        if cluster.client(c).generation == generation {
            self.end_attempt(cluster, faults, c, Attempt::NotSent);
        }
    }

    /// Handles a frame that arrives at a client.
    pub fn client_receives(
        &mut self,
        cluster: &mut Cluster,
        faults: &mut Faults,
        c: usize,
        from: usize,
        bytes: &[u8],
    ) {
        let id = cluster.nodes[from].id();
        let at = cluster.now();
        let envelope = frame::decode(bytes, id, id, Tick(at)).expect("a machine's message decodes");
        if envelope.op.generation == sampling::GENERATION {
            return sampling::receive(cluster, faults, c, from, envelope);
        }
        site_rounds::note_reply(cluster, c, from);
        if envelope.op.generation == site_rounds::GENERATION {
            return site_rounds::receive(cluster, c, from, envelope);
        }
        let Envelope { op: OpId { seq, .. }, body, .. } = envelope;
        cluster
            .recorder
            .log(|| format!("node {from} -> client {c}: op {seq} {body:?}").chars().take(200).collect());
        let client = cluster.client(c);
        let Some(delivery) = &client.delivery else { return };
        let workload = delivery.plan.workload;
        let is_current = delivery.awaited == Awaited::Reply { node: from, seq };
        let is_open = matches!(workload, Workload::Registers | Workload::Transactions | Workload::Queues)
            && seq >= delivery.first_seq;
        if !is_current && !is_open {
            return;
        }
        let (attempt, clock) = Attempt::of_reply(body);
        if let Some(seen) = clock {
            let clocks = &mut client.clocks;
            let now = clocks.read(at);
            let issued =
                if is_current { clocks.issued.sent_at(clocks.attempted_at / MS) } else { clocks.issued };
            clocks.sdk.on_reply(issued, &attempt, seen, || now);
            if clocks.sdk.take_sample_request() {
                sampling::start(cluster, c);
            }
        }
        let env = &mut Env::of(cluster, c);
        let lost_us = match workload {
            Workload::Plain => plain::drops_ack(env, &attempt).then_some(0),
            Workload::Registers => registers::observe_reply(env, &attempt),
            Workload::Transactions => transactions::loses_reply(env, &attempt),
            Workload::Queues => job_queues::observe_reply(env, &attempt),
            _ => None,
        };
        if let Some(us) = lost_us {
            in_flight(cluster, c).driver.record(Attempt::LOST);
            await_event(cluster, c, Awaited::Pause, Duration::from_micros(us));
        } else if is_current || attempt.is_decided() {
            self.end_attempt(cluster, faults, c, attempt);
        }
    }

    fn end_attempt(&mut self, cluster: &mut Cluster, faults: &mut Faults, c: usize, attempt: Attempt) {
        if in_flight(cluster, c).plan.workload == Workload::Plain
            && matches!(attempt, Attempt::Unavailable { .. })
        {
            cluster.recorder.sometimes(Situation::Unavailable);
        }
        sites::record(cluster, c, &attempt);
        match in_flight(cluster, c).driver.record(attempt) {
            Some(outcome) => self.end_request(cluster, c, Ok(outcome)),
            None => self.proceed(cluster, faults, c),
        }
    }

    /// Passes the driver's result to the workload, which checks it, and schedules the next request.
    fn end_request(&mut self, cluster: &mut Cluster, c: usize, result: Result<Outcome, OpError>) {
        let mut delivery = cluster.client(c).delivery.take().expect("a request in flight");
        let copy = sites::on_result(cluster, c, &result);
        let env = &mut Env::of(cluster, c);
        kept_replies::queue_confirmations(env, &mut delivery, &result);
        let pause_us = match delivery.plan.workload {
            Workload::Plain => plain::end(env, result),
            Workload::CopyKey => env.client.think_us(),
            Workload::Registers => registers::end(env, result.err()),
            Workload::Transactions => transactions::end(env, result),
            Workload::Types => types::end(env, result),
            Workload::Collections => collections::end(env, result),
            Workload::Queues => job_queues::end(env, result),
            Workload::Confirmations => kept_replies::end(env, result.is_err()),
            Workload::Scans => self.scanner.end(env, result),
            Workload::Ranges => self.ranges.end(env, result),
            Workload::Snapshots => snapshots::end(env, result),
            Workload::Feeds => feeds::end(env, result),
            Workload::Watches | Workload::ParkedWait => watches::end(env, result),
        };
        self.ranges.consume_head(cluster);
        if let Some(plan) = copy {
            let at = cluster.now();
            let client = cluster.client(c);
            client.delivery = Some(Delivery::new(plan, at, client.requests_sent + 1));
            return cluster.wake_client_after(c, 0);
        }
        sites::end(cluster, c);
        cluster.wake_client_after(c, pause_us);
    }

    /// Asks a client's workload for its next request.
    fn next_plan(&mut self, cluster: &mut Cluster, c: usize) -> Option<DeliveryPlan> {
        let env = &mut Env::of(cluster, c);
        if c == env.profile.clients {
            return Some(self.scanner.begin(env));
        }
        if env.client.consumer.is_some() {
            return match feeds::begin(env) {
                ConsumerStep::Send(plan) => Some(plan),
                ConsumerStep::Pause { us } => {
                    cluster.wake_client_after(c, us);
                    None
                }
            };
        }
        if env.client.snapshots.is_some() {
            return snapshots::begin(env);
        }
        if env.client.watch.is_some() {
            return Some(watches::begin(env));
        }
        if c > env.profile.clients {
            return Some(self.ranges.begin(env));
        }
        if env.client.registers.is_some() {
            return transactions::begin(env).or_else(|| registers::begin(env));
        }
        if let Some(plan) = kept_replies::begin(env) {
            return Some(plan);
        }
        if env.client.queues.is_some() {
            return job_queues::begin(env);
        }
        if env.client.collections.is_some() {
            return collections::begin(env);
        }
        if env.client.typed.is_some() {
            let plan = types::begin(env);
            if plan.is_some() || env.client.script.is_empty() {
                return plan;
            }
        }
        plain::begin(env)
    }
}

fn in_flight(cluster: &mut Cluster, c: usize) -> &mut Delivery {
    cluster.client(c).delivery.as_mut().expect("a request in flight")
}

/// Sets the timer of an attempt. Returns the timeout that is sent to the node.
fn await_reply(cluster: &mut Cluster, c: usize, reply: Awaited, slice: Duration) -> Duration {
    let at = cluster.now();
    let client = cluster.client(c);
    let delivery = client.delivery.as_mut().expect("a request in flight");
    let left = delivery.driver.left(delivery.elapsed(at));
    // Any client may get a scripted transaction, but no SDK with the older timeouts can send one.
    let is_transaction = delivery.plan.workload == Workload::Transactions;
    let keeps_open = match &client.registers {
        Some(registers) => is_transaction || !registers.is_released,
        None => delivery.plan.workload == Workload::Queues,
    };
    let (wait, timeout) = match &client.registers {
        Some(registers) if registers.gateway.is_some() => (left, left),
        _ if keeps_open => {
            delivery.keeps_open = true;
            let patience = AttemptLimits::new(delivery.plan.bytes, slice, left);
            (patience.left(Duration::ZERO, Duration::MAX), patience.timeout)
        }
        None if delivery.plan.workload == Workload::ParkedWait => (left, left),
        // A gateway gives its node the whole timeout. During faults, short attempts cause more retries.
        None if client.collections.as_ref().is_some_and(|client| client.must_succeed) => (left, left),
        _ => (slice, slice),
    };
    await_event(cluster, c, reply, wait);
    timeout
}

fn await_event(cluster: &mut Cluster, c: usize, awaited: Awaited, wait: Duration) {
    in_flight(cluster, c).awaited = awaited;
    cluster.wake_client_after(c, micros(wait));
}
