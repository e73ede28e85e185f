//! Drives the clients' operations on registers. [`RegisterRetries`] makes every retry decision, as in the
//! SDK.

use super::history::is_result;
use crate::checks::Invariant;
use crate::clients::{RegisterClient, RegisterIntent, RegisterOperation, Seen, typed_form};
use crate::coverage::Situation;
use crate::faults::DEFAULT_TIMEOUT_US;
use crate::invariants::{registers_make_progress, short_id};
use crate::linearizability::{Command as Invoked, Outcome as Ended, Reply};
use crate::schedule::MS;
use crate::world::node::true_wall_ms;
use crate::world::{Job, World};
use anser_model::operation::{Command, Condition, Expiry, Revision, Value};
use anser_model::state::register::Request;
use anser_model::{Hlc, RequestId, RingVersion, proposer_rank};
use anser_proto::client::{ClientRequest, ContextArg, GetRequest, Outcome, PutRequest};
use anser_proto::register::ExecuteRequest;
use anser_proto::retry::{Attempt, OpError, RegisterRetries, Step};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use std::time::Duration;

/// Probability, per million, that a client tries the nodes in random order, as with an outdated ring.
const RANDOM_ORDER: u64 = 200_000;
/// Probability, per million, that a client learns that an attempt was not sent.
pub(in crate::world) const NOTIFIED: u64 = 700_000;

/// Clients think this many times longer once the faults are over, when a full load would test little.
const HEALED_SLOWDOWN: u64 = 5;

pub(in crate::world) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

impl World {
    fn register_client(&mut self, c: usize) -> &mut RegisterClient {
        self.clients[c].registers.as_mut().expect("a client of registers")
    }

    fn operation(&mut self, c: usize) -> &mut RegisterOperation {
        self.register_client(c).current.as_mut().expect("an operation in flight")
    }

    /// Starts a client's next operation, if it has one.
    pub(in crate::world) fn begin_on_register(&mut self, c: usize) {
        let slots = self.oracle.register_slots();
        let at = self.now();
        let event = self.oracle.registers.history.len();
        self.clients[c].generation += 1;
        let Some(mut intent) = self.clients[c].next_register_intent(slots, event, at) else { return };
        if self.profile.has_slowdowns() && !intent.must_succeed {
            intent = RegisterIntent::new(intent.slot, intent.command, DEFAULT_TIMEOUT_US);
        }
        let (rid, issued) = self.stamp(c);
        // A released put has no relative expiry time.
        if let Command::Put { expiry, .. } = &mut intent.command
            && let (Expiry::AfterMs(ms), true) = (*expiry, self.register_client(c).is_released)
        {
            *expiry = Expiry::AtMs(issued.ms() + ms);
        }
        let candidates = self.proposers(c, intent.slot);
        self.register_client(c).current = Some(RegisterOperation {
            event: self.record_invocation(intent.slot, &intent.command),
            rid,
            issued,
            retries: RegisterRetries::new(candidates.len(), intent.command.payload_bytes(), Duration::ZERO),
            deadline: at + intent.timeout_us,
            candidates,
            first_seq: self.clients[c].requests_sent + 1,
            asked: None,
            intent,
        });
        self.proceed(c);
    }

    /// Draws a client's next request ID and timestamp.
    pub(in crate::world) fn stamp(&mut self, c: usize) -> (RequestId, Hlc) {
        let wall_ms = true_wall_ms(self.now());
        let client = &mut self.clients[c];
        client.writes += 1;
        client.clock = client.clock.tick(wall_ms.saturating_add_signed(client.offset_ms));
        (RequestId { writer: client.writer, seq: client.writes }, client.clock)
    }

    /// The coordinators to try: usually the replicas in proposer order, then the other members.
    fn proposers(&mut self, c: usize, slot: usize) -> Vec<usize> {
        if let Some(node) = self.register_client(c).gateway {
            return vec![node];
        }
        let known = &self.oracle.slots[slot];
        let mut order = self.members();
        let rank = proposer_rank(&known.key);
        order.sort_by_key(|n| (!known.nodes.contains(n), rank(&self.oracle.ids[*n])));
        if self.clients[c].rng.chance(RANDOM_ORDER) {
            self.clients[c].rng.shuffle(&mut order);
        }
        order
    }

    /// Takes the next step of a client's operation.
    fn proceed(&mut self, c: usize) {
        let at = self.now();
        let jitter = self.clients[c].rng.below(1000) as f64 / 1000.0;
        let is_gateway = self.register_client(c).gateway.is_some();
        let operation = self.operation(c);
        let left = Duration::from_micros(operation.deadline.saturating_sub(at));
        match operation.retries.next(left, jitter) {
            Step::Try { candidate, slice, retry } => {
                self.try_node(c, candidate, micros(if is_gateway { left } else { slice }), retry);
            }
            Step::Wait(pause) => self.wake_client_after(c, micros(pause)),
            Step::Reissue { node_ms } => {
                self.restamp(c, node_ms);
                self.proceed(c);
            }
            Step::GiveUp(error) => self.end_operation(c, Some(&error)),
        }
    }

    fn try_node(&mut self, c: usize, candidate: usize, slice_us: u64, retry: bool) {
        let at = self.now();
        let body = Body::Client(self.register_request(c, retry));
        self.clients[c].requests_sent += 1;
        let seq = self.clients[c].requests_sent;
        let is_released = self.register_client(c).is_released;
        let operation = self.operation(c);
        let n = operation.candidates[candidate];
        let delay_us = std::mem::take(&mut operation.intent.delay_us);
        operation.asked = Some((n, seq));
        // The released SDK does not wait for the late result of an attempt.
        let deadline = Tick(if is_released { at + slice_us } else { operation.deadline });
        let node = self.nodes[n].id();
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: c as u32 },
            to: Address { node, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: c as u32, seq },
            step: RingVersion(0),
            deadline,
            body,
        };
        self.wake_client_after(c, slice_us);
        let is_sent = self.propagate(self.nodes.len() + c, n, &envelope, Tick(at), delay_us);
        if !is_sent && self.clients[c].rng.chance(NOTIFIED) {
            self.schedule.after(MS, Job::ClientNotSent { client: c, generation: self.clients[c].generation });
        }
    }

    /// The request of the current operation's next attempt.
    fn register_request(&self, c: usize, retry: bool) -> ClientRequest {
        let client = self.clients[c].registers.as_ref().expect("a client of registers");
        let RegisterOperation { intent, event, rid, issued, .. } =
            client.current.as_ref().expect("an operation");
        let known = &self.oracle.slots[intent.slot];
        let rid = *rid;
        let issued = *issued;
        let keyspace = known.keyspace_name.clone();
        let key = known.key.clone();
        let (body, expiry, condition) = match intent.command.clone() {
            Command::Get if client.is_released => {
                return ClientRequest::Get(GetRequest { keyspace, key, level: None });
            }
            Command::Put { value: Value::Bytes(value), expiry, condition } if client.is_released => {
                (anser_model::Body::Value(value), expiry, condition)
            }
            Command::Delete { condition } if client.is_released => {
                (anser_model::Body::Tombstone, Expiry::KeyspaceDefault, condition)
            }
            command => {
                let commands = if event.is_multiple_of(2) { typed_form(command) } else { vec![command] };
                let request = Request { rid, issued, retry, commands };
                return ClientRequest::Execute(Box::new(ExecuteRequest {
                    keyspace,
                    key,
                    request,
                    read_level: None,
                    write_level: None,
                }));
            }
        };
        let context = match client.seen.get(&intent.slot).filter(|_| condition != Condition::None) {
            Some(seen) => ContextArg::Token(seen.token.clone()),
            None => ContextArg::Blind,
        };
        let expires = if let Expiry::AtMs(ms) = expiry { Some(ms) } else { None };
        let put = PutRequest { keyspace, key, rid, issued, expires, body, context, level: None, retry };
        ClientRequest::Put(Box::new(put))
    }

    /// Replaces a request whose timestamp was refused. `node_ms` is the time that the node asks for.
    fn restamp(&mut self, c: usize, node_ms: Option<u64>) {
        self.coverage.sometimes(Situation::Reissued);
        let RegisterOperation { rid: refused, issued, .. } = *self.operation(c);
        self.record_failure(refused);
        if let Some(node_ms) = node_ms.filter(|node_ms| *node_ms <= issued.ms()) {
            self.clients[c].offset_ms = node_ms as i64 - true_wall_ms(self.now()) as i64;
            self.clients[c].clock = Hlc::from_ms(node_ms);
        }
        let (rid, issued) = self.stamp(c);
        let operation = self.operation(c);
        operation.rid = rid;
        operation.issued = issued.max(Hlc::from_ms(node_ms.unwrap_or(0)));
    }

    /// Handles the end of a client's think time, backoff or timeout.
    pub(in crate::world) fn register_client_wakes(&mut self, c: usize) {
        match &self.register_client(c).current {
            None => self.begin_on_register(c),
            Some(operation) if operation.asked.is_some() => self.end_attempt(c, Attempt::TIMED_OUT),
            Some(_) => self.proceed(c),
        }
    }

    /// Ends the current attempt without a result.
    pub(in crate::world) fn end_attempt(&mut self, c: usize, attempt: Attempt) {
        let operation = self.operation(c);
        operation.asked = None;
        operation.retries.record(attempt);
        self.proceed(c);
    }

    /// Handles a reply from node `from`.
    pub(in crate::world) fn register_client_receives(&mut self, c: usize, from: usize, envelope: Envelope) {
        let Some(operation) = &self.register_client(c).current else { return };
        let is_current = operation.asked == Some((from, envelope.op.seq));
        if envelope.op.seq < operation.first_seq {
            return;
        }
        if let Body::ClientReply(reply) = &envelope.body {
            self.clients[c].clock = self.clients[c].clock.max(reply.clock);
            if is_result(&reply.outcome) {
                return self.take_result(c, &reply.outcome);
            }
        }
        if is_current {
            self.end_attempt(c, Attempt::of_reply(envelope.body).0);
        }
    }

    fn take_result(&mut self, c: usize, outcome: &Outcome) {
        let RegisterOperation { event, rid, .. } = *self.operation(c);
        let Some(reply) = self.verify_result(event, rid, outcome) else { return };
        let operation = self.operation(c);
        if let Some(us) = operation.intent.lost_reply_us.take() {
            operation.asked = None;
            operation.retries.record(Attempt::LOST);
            return self.wake_client_after(c, us);
        }
        self.record_reply(event, reply);
        self.remember(c, reply, outcome);
        self.end_operation(c, None);
    }

    /// Keeps the revision of a reply for the client's next conditional write.
    fn remember(&mut self, c: usize, reply: Reply, outcome: &Outcome) {
        let RegisterOperation { event, intent: RegisterIntent { slot, .. }, .. } = *self.operation(c);
        let (revision, value) = match (reply, self.oracle.registers.history[event].command) {
            (Reply::Value { value, revision }, _)
            | (Reply::Written { revision }, Invoked::Put { value, .. }) => (Some(Revision(revision)), value),
            (Reply::Absent | Reply::Deleted { .. } | Reply::Written { .. }, _) => (None, 0),
            (Reply::ConditionFailed { .. } | Reply::Mismatch, _) => {
                let client = self.register_client(c);
                client.seen.remove(&slot);
                let situation =
                    if client.is_released { Situation::TokenMismatch } else { Situation::ConditionFailed };
                return self.coverage.sometimes(situation);
            }
        };
        let token = match outcome {
            Outcome::Put(put) => put.context.clone(),
            Outcome::Get(get) => get.context.clone(),
            _ => String::new(),
        };
        self.register_client(c).seen.insert(slot, Seen { revision, value, token });
    }

    /// Ends an operation, with an error unless it has a result, and schedules the next one.
    fn end_operation(&mut self, c: usize, error: Option<&OpError>) {
        let operation = self.register_client(c).current.take().expect("an operation in flight");
        let event = operation.event;
        let intent = &operation.intent;
        self.tally_request(c, error.is_none());
        if intent.must_succeed {
            self.verify(
                Invariant::RegistersMakeProgress,
                registers_make_progress::check_request(intent, error),
            );
        }
        match error.filter(|_| !intent.command.is_read()) {
            Some(error) if error.maybe_applied => self.coverage.sometimes(Situation::RegisterWriteUnknown),
            Some(_) => {
                self.oracle.registers.history[event].outcome = Ended::Failed;
                self.record_failure(operation.rid);
            }
            None => {}
        }
        let ended = self.oracle.registers.history[event];
        self.log(|| format!("client {c}: request {} ends: {ended:?}", short_id(&operation.rid)));
        let us = if self.register_client(c).script.is_empty() { self.clients[c].think_us() } else { 1 };
        self.wake_client_after(c, if self.faults.over { us * HEALED_SLOWDOWN } else { us });
    }
}
