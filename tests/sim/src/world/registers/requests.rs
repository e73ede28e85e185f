//! Builds the clients' operations on registers, and checks their results.

use crate::clients::{Plan, RegisterClient, RegisterIntent, RegisterOperation, Seen, Workload, typed_form};
use crate::faults::DEFAULT_TIMEOUT_US;
use crate::invariants::{registers_make_progress, short_id};
use crate::linearizability::{Command as Invoked, Outcome as Ended, Reply};
use crate::node::true_wall_ms;
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::world::World;
use anser_model::operation::{Command, Condition, Expiry, Revision, Value};
use anser_model::state::register::Request;
use anser_model::{Hlc, RequestId, proposer_rank};
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetRequest, Outcome, PutRequest};
use anser_proto::register::ExecuteRequest;
use anser_proto::retry::{Attempt, Cause, Kind, OpError};

/// Probability, per million, that a client tries the nodes in random order, as with an outdated ring.
const RANDOM_ORDER: u64 = 200_000;
/// Clients think this many times longer once the faults are over, when a full load would test little.
const HEALED_SLOWDOWN: u64 = 5;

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
        let plan = Plan {
            workload: Workload::Registers,
            kind: Kind::Linearizable,
            bytes: intent.command.payload_bytes(),
            timeout_us: intent.timeout_us,
            candidates: self.proposers(c, intent.slot),
            delay_us: intent.delay_us,
        };
        let event = self.record_invocation(intent.slot, &intent.command);
        self.register_client(c).current = Some(RegisterOperation { intent, event, rid, issued });
        self.submit(c, plan);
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

    /// The request of the current operation's next attempt.
    pub(in crate::world) fn register_request(&self, c: usize, retry: bool) -> ClientRequest {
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
    pub(in crate::world) fn restamp(&mut self, c: usize, node_ms: Option<u64>) {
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

    /// Checks and records a reply that carries a result. Returns the pause before the retry if the client
    /// treats the reply as lost instead.
    pub(in crate::world) fn observe_register_reply(&mut self, c: usize, attempt: &Attempt) -> Option<u64> {
        let outcome = match attempt {
            Attempt::Done(outcome) => outcome,
            Attempt::Denied(failure @ (Failure::BadContext(_) | Failure::RevisionMismatch(_))) => {
                &Outcome::Failed(failure.clone())
            }
            _ => return None,
        };
        let RegisterOperation { event, rid, .. } = *self.operation(c);
        let reply = self.verify_result(event, rid, outcome)?;
        let lost_us = self.operation(c).intent.lost_reply_us.take();
        if lost_us.is_none() {
            self.record_reply(event, reply);
            self.remember(c, reply, outcome);
        }
        lost_us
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
    pub(in crate::world) fn end_on_register(&mut self, c: usize, error: Option<OpError>) {
        // A failed condition is a result, and is already recorded.
        let error = error.as_ref().filter(|error| {
            !matches!(error.cause, Cause::Denied(Failure::BadContext(_) | Failure::RevisionMismatch(_)))
        });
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
