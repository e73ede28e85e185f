//! Builds the clients' operations on registers, and checks their results.

use super::env::Env;
use super::history;
use crate::clients::{
    Client, DeliveryPlan, RegisterClient, RegisterIntent, RegisterOperation, Seen, Workload, typed_form,
};
use crate::invariants::{registers_make_progress, short_id};
use crate::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply};
use crate::observers::observe_failure;
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::recorder::{Invariant, Situation};
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Condition, Expiry, Revision, Value};
use anser_model::{Hlc, RequestId, proposer_rank};
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetRequest, Outcome, PutRequest};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Attempt, Cause, OpError, RetryKind};

/// Probability, per million, that a client tries the nodes in random order, as with an outdated ring.
const RANDOM_ORDER: u64 = 200_000;
/// Clients think this many times longer once the faults are over, when a full load would test little.
const HEALED_SLOWDOWN: u64 = 5;

fn register_client(client: &mut Client) -> &mut RegisterClient {
    client.registers.as_mut().expect("a client of registers")
}

fn current(client: &mut Client) -> &mut RegisterOperation {
    register_client(client).current.as_mut().expect("an operation in flight")
}

/// Starts a client's next operation, if it has one.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let slots = env.oracle.register_slots();
    let at = env.recorder.now();
    let event = env.oracle.registers.history.len();
    env.client.generation += 1;
    let mut intent = env.client.next_register_intent(slots, event, at)?;
    if env.profile.has_slowdowns() && !intent.must_succeed {
        intent = RegisterIntent::new(intent.slot, intent.command, DEFAULT_TIMEOUT_US);
    }
    let (rid, issued) = env.stamp();
    // A released put has no relative expiry time.
    if let Command::Put { expiry, .. } = &mut intent.command
        && let (Expiry::AfterMs(ms), true) = (*expiry, register_client(env.client).is_released)
    {
        *expiry = Expiry::AtMs(issued.ms() + ms);
    }
    let plan = DeliveryPlan {
        workload: Workload::Registers,
        kind: RetryKind::Linearizable,
        bytes: intent.command.payload_bytes(),
        timeout_us: intent.timeout_us,
        candidates: proposers(env, intent.slot),
        delay_us: intent.delay_us,
    };
    let event = history::record_invocation(env.oracle, env.recorder, intent.slot, &intent.command);
    register_client(env.client).current = Some(RegisterOperation { intent, event, rid, issued });
    Some(plan)
}

/// The coordinators to try: usually the replicas in proposer order, then the other members.
pub(super) fn proposers(env: &mut Env<'_>, slot: usize) -> Vec<usize> {
    if let Some(node) = env.client.registers.as_ref().and_then(|client| client.gateway) {
        return vec![node];
    }
    let known = &env.oracle.slots[slot];
    let mut order = env.oracle.members();
    let rank = proposer_rank(&known.key);
    order.sort_by_key(|n| (!known.nodes.contains(n), rank(&env.oracle.ids[*n])));
    if env.client.rng.chance(RANDOM_ORDER) {
        env.client.rng.shuffle(&mut order);
    }
    order
}

/// The request of the current operation's next attempt.
pub(super) fn next_attempt(env: &Env<'_>, retry: bool) -> ClientRequest {
    let client = env.client.registers.as_ref().expect("a client of registers");
    let RegisterOperation { ref intent, event, rid, issued } =
        *client.current.as_ref().expect("an operation");
    let known = &env.oracle.slots[intent.slot];
    let keyspace = known.keyspace_name.clone();
    let key = known.key.clone();
    let (body, expiry, condition) = match intent.command.clone() {
        Command::Get if client.is_released => {
            return ClientRequest::Get(GetRequest { keyspace, key, level: None });
        }
        Command::Put { value: Value::Bytes(value), expiry, condition } if client.is_released => {
            (anser_model::VersionBody::Value(value), expiry, condition)
        }
        Command::Delete { condition } if client.is_released => {
            (anser_model::VersionBody::Tombstone, Expiry::KeyspaceDefault, condition)
        }
        command => {
            let commands = if event.is_multiple_of(2) { typed_form(command) } else { vec![command] };
            let request = Request { rid, issued, retry, commands, extension: None };
            return ClientRequest::Execute(Box::new(ExecuteRequest {
                keyspace,
                key,
                request,
                read_level: None,
                write_level: None,
            }));
        }
    };
    let context = match client.seen.get(&intent.slot) {
        Some(seen) if condition != Condition::None => ContextArg::Token(seen.token.clone()),
        _ => ContextArg::Blind,
    };
    let expires = if let Expiry::AtMs(ms) = expiry { Some(ms) } else { None };
    let put = PutRequest { keyspace, key, rid, issued, expires, body, context, level: None, retry };
    ClientRequest::Put(Box::new(put))
}

/// Replaces a request whose timestamp was refused. `node_ms` is the time that the node asks for.
pub(super) fn restamp(env: &mut Env<'_>, node_ms: Option<u64>) {
    let refused = current(env.client).rid;
    let identity = reissue(env, refused, node_ms);
    let operation = current(env.client);
    (operation.rid, operation.issued) = identity;
}

/// The request ID and timestamp that replace those of a refused request.
pub(super) fn reissue(env: &mut Env<'_>, refused: RequestId, node_ms: Option<u64>) -> (RequestId, Hlc) {
    env.recorder.sometimes(Situation::Reissued);
    observe_failure(env.oracle, env.recorder, refused);
    env.restamp(node_ms);
    env.next_identity()
}

/// Checks and records a reply that carries a result. Returns the pause before the retry if the client
/// treats the reply as lost instead.
pub(super) fn observe_reply(env: &mut Env<'_>, attempt: &Attempt) -> Option<u64> {
    let outcome = match attempt {
        Attempt::Done(outcome) => outcome,
        Attempt::Denied(
            failure @ (Failure::BadContext(_) | Failure::Declined(_) | Failure::RevisionMismatch(_)),
        ) => &Outcome::Failed(failure.clone()),
        _ => return None,
    };
    let RegisterOperation { event, rid, .. } = *current(env.client);
    let reply = history::verify_result(env.oracle, env.recorder, event, rid, outcome)?;
    let lost_us = current(env.client).intent.lost_reply_us.take();
    if lost_us.is_none() {
        history::record_reply(env.oracle, env.recorder, event, reply);
        remember(env, reply, outcome);
    }
    lost_us
}

/// Keeps the revision of a reply for the client's next conditional write.
fn remember(env: &mut Env<'_>, reply: CheckedReply, outcome: &Outcome) {
    let RegisterOperation { event, intent: RegisterIntent { slot, .. }, .. } = *current(env.client);
    let (revision, value) = match (reply, env.oracle.registers.history[event].command) {
        (CheckedReply::Value { value, revision }, _)
        | (CheckedReply::Written { revision }, CheckedCommand::Put { value, .. }) => {
            (Some(Revision(revision)), value)
        }
        (CheckedReply::Absent | CheckedReply::Deleted { .. } | CheckedReply::Written { .. }, _) => (None, 0),
        (CheckedReply::ConditionFailed { .. } | CheckedReply::Mismatch, _) => {
            let client = register_client(env.client);
            client.seen.remove(&slot);
            let situation =
                if client.is_released { Situation::TokenMismatch } else { Situation::ConditionFailed };
            return env.recorder.sometimes(situation);
        }
    };
    let token = match outcome {
        Outcome::Put(put) => put.context.clone(),
        Outcome::Get(get) => get.context.clone(),
        _ => String::new(),
    };
    register_client(env.client).seen.insert(slot, Seen { revision, value, token });
}

/// Ends an operation, with an error unless it has a result, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, error: Option<OpError>) -> u64 {
    // A failed condition is a result, and is already recorded.
    let error = error.as_ref().filter(|error| {
        !matches!(
            error.cause,
            Cause::Denied(Failure::BadContext(_) | Failure::Declined(_) | Failure::RevisionMismatch(_))
        )
    });
    let operation = register_client(env.client).current.take().expect("an operation in flight");
    let event = operation.event;
    let intent = &operation.intent;
    env.client.count_request(error.is_none());
    if intent.must_succeed {
        env.recorder
            .verify(Invariant::RegistersMakeProgress, registers_make_progress::check_request(intent, error));
    }
    if let Some(error) = error
        && !intent.command.is_read()
    {
        if error.maybe_applied {
            env.recorder.sometimes(Situation::RegisterWriteUnknown);
        } else {
            env.oracle.registers.history[event].outcome = CheckedOutcome::Failed;
            observe_failure(env.oracle, env.recorder, operation.rid);
        }
    }
    let ended = env.oracle.registers.history[event];
    env.log(|| format!("request {} ends: {ended:?}", short_id(&operation.rid)));
    let us = if register_client(env.client).script.is_empty() { env.client.think_us() } else { 1 };
    if env.is_healed { us * HEALED_SLOWDOWN } else { us }
}
