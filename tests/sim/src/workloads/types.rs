//! Builds the clients' requests on typed keys, and checks their replies.

use super::acks;
use super::env::Env;
use crate::clients::{Client, DeliveryPlan, TypedClient, TypedIntent, TypedOperation, Workload};
use crate::invariants::{replies_match_plain_values, updates_execute_once};
use crate::kernel::true_wall_ms;
use crate::observers::types::states;
use crate::oracle::{Change, ChangeFate, Expected, Likelihood, Mark, Oracle, WriteOutcome};
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::recorder::{Invariant, Situation};
use anser_model::Level;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Reply};
use anser_proto::client::{ClientRequest, GetReply, GetRequest, Outcome, PutReceipt};
use anser_proto::consensus::register::{ExecuteReply, ExecuteRequest};
use anser_proto::drivers::retry::{OpError, RetryKind};
use anser_proto::types::update::{executor_rank, stays_local};

/// Probability, per million, that a client tries the nodes in random order, as a client of the gateway does.
const RANDOM_ORDER: u64 = 400_000;
/// Clients think this many times longer once the faults are over, when a full load would test little.
const HEALED_SLOWDOWN: u64 = 8;

fn typed_client(client: &mut Client) -> &mut TypedClient {
    client.typed.as_mut().expect("a client of typed keys")
}

/// The request of the next attempt.
pub(super) fn next_attempt(client: &mut Client) -> ClientRequest {
    typed_client(client).current.as_ref().expect("a request in flight").request.clone()
}

/// Starts a client's next request. Returns `None` if it has none, or has scripted a blind write instead.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let at = env.recorder.now();
    let types = &env.oracle.types;
    let is_known = |slot| types.sequential.contains_key(&slot);
    let mut intent = env.client.next_typed_intent(types.requests.len(), at, env.profile, is_known)?;
    if env.profile.has_slowdowns() && !intent.must_succeed {
        let usual = TypedIntent::new(intent.slot, intent.commands, DEFAULT_TIMEOUT_US);
        intent = TypedIntent { is_get: intent.is_get, is_sequential: intent.is_sequential, ..usual };
    }
    let (rid, issued) = env.stamp();
    let number = env.oracle.types.begin(intent.slot, std::mem::take(&mut intent.commands));
    let request = Request {
        rid,
        issued,
        retry: false,
        commands: env.oracle.types.requests[number].commands.clone(),
        extension: None,
    };
    env.log(|| format!("request {number} on key {}: {:?}", intent.slot, request.commands));
    let plan = DeliveryPlan {
        workload: Workload::Types,
        kind: if request.is_read() { RetryKind::Read } else { RetryKind::Update },
        bytes: request.payload_bytes(),
        timeout_us: intent.timeout_us,
        candidates: executors(env, &intent),
        delay_us: intent.delay_us,
    };
    let known = &env.oracle.slots[intent.slot];
    let keyspace = known.keyspace_name.clone();
    let key = known.key.clone();
    let TypedIntent { read_level, write_level, .. } = intent;
    let request = match intent.is_get {
        true => ClientRequest::Get(GetRequest { keyspace, key, level: read_level }),
        false => ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace,
            key,
            request,
            read_level,
            write_level,
        })),
    };
    let must_see = acknowledged_by_majority(env.oracle, &intent);
    typed_client(env.client).current =
        Some(TypedOperation { intent, number, request, invoked: at, must_see });
    Some(plan)
}

/// The writes that a request must read, unless fallback nodes take part in it.
fn acknowledged_by_majority(oracle: &Oracle, intent: &TypedIntent) -> Vec<usize> {
    let known = &oracle.slots[intent.slot];
    if known.interval || !matches!(intent.read_level.unwrap_or(known.read), Level::Quorum | Level::All) {
        return Vec::new();
    }
    let is_held = |write: &usize| matches!(oracle.writes[*write].outcome, WriteOutcome::Acked { needed, .. } if 2 * needed > known.nodes.len());
    known.writes.iter().copied().filter(is_held).collect()
}

/// The coordinators to try: usually the replicas in the order of executors, then the other members.
fn executors(env: &mut Env<'_>, intent: &TypedIntent) -> Vec<usize> {
    if let Some(coordinator) = intent.coordinator {
        return vec![coordinator];
    }
    let known = &env.oracle.slots[intent.slot];
    let mut order = env.oracle.members();
    let is_local =
        stays_local(intent.read_level.unwrap_or(known.read), intent.write_level.unwrap_or(known.write));
    let rank = executor_rank(&known.key);
    order.sort_by_key(|n| (!known.nodes.contains(n), rank(&env.oracle.ids[*n])));
    if env.profile.has_lone_sets || env.client.rng.chance(RANDOM_ORDER) {
        env.client.rng.shuffle(&mut order);
    }
    order.sort_by_key(|n| is_local && env.network.dc_of(*n) != env.client.dc);
    order
}

/// Ends a request, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let operation = typed_client(env.client).current.take().expect("a request in flight");
    let number = operation.number;
    let slot = operation.intent.slot;
    env.log(|| format!("request {number} ends: {result:?}"));
    env.client.count_request(result.is_ok());
    if operation.intent.must_succeed {
        let result = result.as_ref().map(|_| ()).map_err(|error| format!("request {number}: {error:?}"));
        env.recorder.verify(Invariant::HealedClusterIsAvailable, result);
    }
    env.oracle.types.requests[number].has_ended = true;
    match result {
        Ok(Outcome::Executed(reply)) => {
            verify_executed(env, &operation, &reply);
            typed_client(env.client).remember(slot, &reply.replies);
            env.oracle.types.requests[number].replies = reply.replies;
        }
        Ok(Outcome::Get(reply)) => verify_plain_get(env, &operation, &reply),
        Ok(other) => unreachable!("a request for a typed key got {other:?}"),
        Err(_) if env.oracle.types.requests[number].commands.iter().all(Command::is_read) => {}
        Err(error) if error.maybe_applied => {
            env.recorder.sometimes(Situation::UpdateUnknown);
            if env.oracle.types.requests[number].change.is_some() {
                env.oracle.types.sequential.remove(&slot);
            }
        }
        Err(_) => {
            env.recorder.sometimes(Situation::UpdateFailed);
            let request = &mut env.oracle.types.requests[number];
            request.is_failed = true;
            let result = updates_execute_once::check_failure(number, request);
            env.recorder.verify(Invariant::UpdatesExecuteOnce, result);
        }
    }
    let us = if typed_client(env.client).script.is_empty() { env.client.typed_think_us() } else { 1 };
    if env.is_healed { us * HEALED_SLOWDOWN } else { us }
}

fn verify_executed(env: &mut Env<'_>, operation: &TypedOperation, reply: &ExecuteReply) {
    let number = operation.number;
    let slot = operation.intent.slot;
    verify_replies(env, operation, reply);
    let request = &env.oracle.types.requests[number];
    let write = request.write;
    env.recorder
        .verify(Invariant::UpdatesExecuteOnce, updates_execute_once::check_success(number, request, reply));
    if let Some(write) = write.filter(|write| env.oracle.writes[*write].outcome == WriteOutcome::Open) {
        let level = operation.intent.write_level.unwrap_or(env.oracle.slots[slot].write);
        let ExecuteReply { replicas, durable, fallbacks, ring_version, .. } = *reply;
        acks::acknowledge(
            env,
            write,
            level,
            &PutReceipt { replicas, durable, fallbacks, step: ring_version, level },
        );
    }
    env.recorder.sometimes_if(Situation::RequirementFailed, reply.replies.contains(&Reply::Skipped));
    // Such a `Set` may have lost to an earlier command. The checks resume if it has passed them all.
    if env.oracle.types.requests[number].is_in_timestamp_order {
        env.oracle.types.sequential.remove(&slot);
    }
    if operation.intent.is_sequential {
        verify_sequential(env, operation, &reply.replies);
    } else if write.is_some() {
        env.oracle.types.sequential.remove(&slot);
    }
}

/// Checks the replies to a request, and that it has followed the writes that it must see.
fn verify_replies(env: &mut Env<'_>, operation: &TypedOperation, reply: &ExecuteReply) {
    let slot = operation.intent.slot;
    let oracle = &*env.oracle;
    let known = &oracle.slots[slot];
    let request = &oracle.types.requests[operation.number];
    // The receipt of a write counts only the fallback nodes that stored it, not those that were read.
    let is_exact = known.strict || (reply.fallbacks == 0 && request.commands.iter().all(Command::is_read));
    let must_see = if is_exact { operation.must_see.as_slice() } else { &[] };
    if let Some(execution) = &request.execution {
        let record = oracle.rings.at(reply.ring_version);
        if record.and_then(|it| it.epoch(known.keyspace, known.partition())) > Some(execution.epoch) {
            env.recorder.sometimes(Situation::StateResent);
        }
        let result =
            replies_match_plain_values::check_replies(&request.commands, &reply.replies, &execution.replies)
                .and_then(|()| {
                    replies_match_plain_values::check_read_first(oracle, &execution.before, must_see)
                });
        env.recorder.verify(Invariant::RepliesMatchPlainValues, result);
    } else if let Some(set) = request.write {
        let result = replies_match_plain_values::check_blind_set(oracle, set, must_see);
        if request.is_in_timestamp_order {
            env.recorder.sometimes_if(Situation::SetLostToFastClock, result.is_err());
        } else {
            env.recorder.verify(Invariant::RepliesMatchPlainValues, result);
        }
    } else if let Some(Reply::Value(entry)) = reply.replies.first() {
        let expected = expect_read(env, operation, must_see);
        let value = entry.as_ref().map(|it| &it.value);
        states::verify_value(env.oracle, env.recorder, slot, &expected, value, || {
            format!("in the reply to request {}", operation.number)
        });
    }
}

/// The earliest and the latest time by which a request may have judged expiry.
fn times_of(env: &Env<'_>, operation: &TypedOperation) -> (u64, u64) {
    let clocks = &env.oracle.types.clocks;
    (
        clocks.earliest_since(true_wall_ms(operation.invoked)),
        clocks.latest_until(true_wall_ms(env.recorder.now())),
    )
}

/// The values that a read may return if it includes the writes `must_see`.
fn expect_read(env: &Env<'_>, operation: &TypedOperation, must_see: &[usize]) -> Expected {
    let history = env.oracle.types.key(operation.intent.slot);
    let (earliest_ms, latest_ms) = times_of(env, operation);
    let is_seen = |change: &Change| change.write.is_some_and(|write| must_see.binary_search(&write).is_ok());
    let mut lower = history.horizon_where(earliest_ms, is_seen);
    // A blind write may have been acknowledged through another mint, which has reset other shares.
    for (change, is_included) in history.changes.iter().zip(&mut lower.includes) {
        *is_included &= matches!(change.mark, Mark::Cells(_));
    }
    history.expect(&lower, &history.horizon_where(latest_ms, |change| change.fate != ChangeFate::Lost))
}

/// Checks that a plain get finds a typed key exactly if it exists.
fn verify_plain_get(env: &mut Env<'_>, operation: &TypedOperation, reply: &GetReply) {
    let must_see = if reply.receipt.fallbacks == 0 { operation.must_see.as_slice() } else { &[] };
    let expected = expect_read(env, operation, must_see);
    let origin = || format!("in the reply to the get {}", operation.number);
    if reply.versions.is_empty() {
        states::verify_value(env.oracle, env.recorder, operation.intent.slot, &expected, None, origin);
    } else if expected.elements.values().all(|element| element.likelihood == Likelihood::Absent) {
        env.recorder.verify(Invariant::RemovalsAreFinal, Err(format!("{:?} {}", reply.versions, origin())));
    }
}

/// Checks a request of a key's only client. After an unknown outcome, the checks resume with a
/// replacement that has passed all other changes.
fn verify_sequential(env: &mut Env<'_>, operation: &TypedOperation, replies: &[Reply]) {
    let slot = operation.intent.slot;
    let (earliest_ms, latest_ms) = times_of(env, operation);
    let types = &env.oracle.types;
    let request = &types.requests[operation.number];
    let history = types.key(slot);
    let values = match types.sequential.get(&slot) {
        Some(before) => replies_match_plain_values::check_sequential(
            before,
            &request.commands,
            replies,
            earliest_ms,
            latest_ms,
        ),
        None => {
            let Some(change) = request.change.map(|it| &history.changes[it]) else { return };
            let Some(state) = &change.replacement else { return };
            // The state of a `Set` in timestamp order still has the changes with later timestamps.
            let is_later = |it: &Change| request.is_in_timestamp_order && it.last > change.last;
            // A watermark does not show which of two replacements with its timestamp will win.
            let is_tied =
                |it: &Change| it.mark == Mark::Plain && it.last == change.last && !std::ptr::eq(it, change);
            let is_passed = |it: &Change| {
                let is_replaced = it.mark.is_covered_by(state, it.last) && !is_later(it) && !is_tied(it);
                it.fate == ChangeFate::Lost || is_replaced
            };
            if !history.changes.iter().all(is_passed) {
                return;
            }
            Ok(vec![state.view(0)])
        }
    };
    let result = values.map(|values| drop(env.oracle.types.sequential.insert(slot, values)));
    env.recorder
        .verify(Invariant::RepliesMatchPlainValues, result.map_err(|why| format!("key {slot}: {why}")));
}
