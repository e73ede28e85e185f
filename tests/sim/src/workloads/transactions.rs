//! Runs the transaction driver for the clients of registers, between their single-key requests.
//!
//! A client may pause or die before any request of a transaction, and its requests and replies may be late
//! or lost.

mod program;

use super::env::Env;
use super::{micros, registers};
use crate::clients::{Client, DeliveryPlan, Transaction, Workload};
use crate::invariants::{transactions_are_atomic, transactions_finish};
use crate::kernel::MS;
use crate::observers::observe_failure;
use crate::recorder::{Invariant, Situation};
use anser_model::state::register::Request;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Attempt, OpError, RetryKind};
use anser_proto::drivers::transaction::{PartError, RunEnding, Step};
use std::time::Duration;

/// Probability, per million, that a client's next operation is a transaction.
const TRANSACTIONS: u64 = 500_000;
/// Probability, per million and request, of each of a client's mishaps: death, a pause, a late request, a
/// lost reply and a short timeout.
const MISHAPS: u64 = 8_000;
/// The mean duration of a mishap, which often outlasts a lease.
const MISHAP_US: u64 = 300 * MS;
/// The range of a short timeout, which may end while the request is being decided.
const SHORT_TIMEOUT_MS: (u64, u64) = (3, 10);
/// Clients think this many times longer once the faults are over.
const HEALED_SLOWDOWN: u64 = 20;

fn current(client: &mut Client) -> &mut Transaction {
    client.transaction.as_mut().expect("a transaction in flight")
}

/// Draws whether a mishap occurs, and its duration.
fn mishap(env: &mut Env<'_>) -> Option<u64> {
    (!env.is_healed && env.client.rng.chance(MISHAPS)).then(|| env.client.rng.wait(MISHAP_US))
}

/// Starts the next request of a client's transaction. `None` if its next operation is no transaction.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    if env.client.transaction.is_none() {
        let is_released = env.client.registers.as_ref()?.is_released;
        let may_choose = env.profile.has_transactions && !is_released && !env.client.stopping;
        let scripted = env.client.program.take();
        let program = scripted
            .or_else(|| (may_choose && env.client.rng.chance(TRANSACTIONS)).then(|| program::random(env)))?;
        let (rid, issued) = env.stamp();
        let stages_all_writes = env.client.rng.index(2) == 0;
        advance(env, Transaction::new(program, rid, issued, stages_all_writes));
    }
    // The clients that stop leave intents that only tombstone GC can find.
    let Transaction { program, calls, .. } = current(env.client);
    let may_stop = !program.must_succeed && *calls > 1;
    if mishap(env).is_some() || (env.client.stopping && may_stop) {
        env.recorder.sometimes(Situation::TransactionAbandoned);
        env.client.transaction = None;
        env.client.program = None;
        return None;
    }
    env.client.generation += 1;
    let identity = env.stamp();
    let transaction = current(env.client);
    (transaction.rid, transaction.issued) = identity;
    let mut timeout_us =
        micros(transaction.driver.timeout(Duration::from_micros(transaction.program.timeout_us)));
    if mishap(env).is_some() {
        timeout_us = env.client.rng.between(SHORT_TIMEOUT_MS.0, SHORT_TIMEOUT_MS.1) * MS;
    }
    let slot = current_slot(env);
    Some(DeliveryPlan {
        workload: Workload::Transactions,
        kind: RetryKind::Linearizable,
        bytes: 0,
        timeout_us,
        candidates: registers::proposers(env, slot),
        delay_us: mishap(env).unwrap_or(0),
    })
}

/// The slot of the request in flight.
fn current_slot(env: &mut Env<'_>) -> usize {
    let transaction = current(env.client);
    let keyspace = env.oracle.slots[transaction.commands[0].0].keyspace;
    env.oracle.find_slot(keyspace, &transaction.parts[0].1.key).expect("a key under test")
}

pub(super) fn next_attempt(env: &mut Env<'_>, retry: bool) -> ClientRequest {
    let slot = current_slot(env);
    let Transaction { parts, rid, issued, .. } = current(env.client);
    let (_, part) = parts[0].clone();
    ClientRequest::Execute(Box::new(ExecuteRequest {
        keyspace: env.oracle.slots[slot].keyspace_name.clone(),
        key: part.key,
        request: Request { rid: *rid, issued: *issued, retry, commands: part.commands, extension: None },
        read_level: None,
        write_level: None,
    }))
}

/// Replaces a request whose timestamp was refused.
pub(super) fn restamp(env: &mut Env<'_>, node_ms: Option<u64>) {
    let refused = current(env.client).rid;
    let identity = registers::reissue(env, refused, node_ms);
    let transaction = current(env.client);
    (transaction.rid, transaction.issued) = identity;
}

/// Returns the pause before the retry, if the client treats a reply as lost.
pub(super) fn loses_reply(env: &mut Env<'_>, attempt: &Attempt) -> Option<u64> {
    if attempt.is_decided() { mishap(env) } else { None }
}

/// Ends a request, and returns the pause before the client's next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let mut transaction = env.client.transaction.take().expect("a transaction in flight");
    let (position, part) = transaction.parts.pop_front().expect("a request in flight");
    env.log(|| format!("{part:?} ends: {result:?}"));
    let result = match result {
        Ok(Outcome::Executed(executed)) => Ok(executed.replies),
        Ok(other) => panic!("{part:?} got the outcome {other:?}"),
        Err(error) => Err(PartError { maybe_applied: error.maybe_applied, error }),
    };
    if result.as_ref().is_err_and(|error| !error.maybe_applied) {
        observe_failure(env.oracle, env.recorder, transaction.rid);
    }
    transaction.results.push((position, result));
    if transaction.parts.is_empty() {
        transaction.results.sort_by_key(|(position, _)| *position);
        transaction.driver.record(transaction.results.drain(..).map(|(_, result)| result).collect());
    }
    advance(env, transaction) + mishap(env).unwrap_or(1)
}

/// Runs the program up to its next request or its end. Returns the pause before the client continues.
fn advance(env: &mut Env<'_>, mut transaction: Transaction) -> u64 {
    let mut pause_us = 0;
    while transaction.parts.is_empty() {
        match transaction.driver.step() {
            Step::Send(parts) => {
                transaction.parts.extend(parts.into_iter().enumerate());
                env.client.rng.shuffle(transaction.parts.make_contiguous());
            }
            Step::Staged(replies) => {
                transaction.replies.extend(replies);
                program::call(env, &mut transaction);
            }
            Step::Ended(ending) => match end_run(env, &mut transaction, &ending) {
                Some(pause) => pause_us = micros(pause),
                None => return env.client.think_us() * if env.is_healed { HEALED_SLOWDOWN } else { 1 },
            },
        }
    }
    env.client.transaction = Some(transaction);
    pause_us
}

/// Checks the end of a run. Returns the pause before the next one, if the transaction restarts.
fn end_run(
    env: &mut Env<'_>,
    transaction: &mut Transaction,
    ending: &RunEnding<OpError>,
) -> Option<Duration> {
    let run = env.oracle.registers.run(transaction.driver.id());
    let pause = transaction.driver.restart(env.client.rng.below(1000) as f64 / 1000.0);
    let pause = if transaction.program.must_succeed || !env.client.stopping { pause } else { None };
    run.is_taken_as_committed = match ending {
        RunEnding::Committed => Some(true),
        RunEnding::Unknown(_) if pause.is_none() => None,
        // It has no effect either way.
        RunEnding::Failed(_) if transaction.program.writes.is_empty() => None,
        _ => Some(false),
    };
    env.recorder.verify(Invariant::TransactionsAreAtomic, transactions_are_atomic::check(run));
    let has_several = run.events.iter().any(|event| event.key != run.events[0].key);
    env.recorder.sometimes_if(Situation::TransactionCommitted, run.is_committed && has_several);
    env.recorder.sometimes_if(Situation::TransactionUnknown, matches!(ending, RunEnding::Unknown(_)));
    env.recorder.sometimes_if(Situation::TransactionRestarted, pause.is_some());
    if pause.is_none() && transaction.program.must_succeed {
        env.recorder.verify(Invariant::TransactionsFinish, transactions_finish::check_ending(ending));
    }
    transaction.calls = 0;
    transaction.commands.clear();
    transaction.replies.clear();
    pause
}
