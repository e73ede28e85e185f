//! I-320: while a receiver asks for a kept reply, it gets that reply, or its request is applied now, whatever
//! the horizons and the GC floor. A reply is dropped only after its key has been available several times
//! without a word from its receiver. Also checked by `dead_receivers_stall_nothing` and
//! `wire/model/src/state/register/tests/kept.rs`.
//!
//! Checks that a receiver that keeps asking gets the elements that its pop removed, or learns that it removed
//! none.
//!
//! Its outcome may stay unknown only if its own time has run out, or if it has not reached the key for long,
//! although the key was available.

use super::short_id;
use crate::kernel::MS;
use crate::oracle::Oracle;
use crate::oracle::job_queues::{QueueEnding, popped};
use crate::setup::RETRY_WINDOW_MS;
use anser_model::RequestId;
use anser_model::types::operation::Reply;
use anser_proto::client::Failure;
use anser_proto::drivers::retry::{Cause, OpError};

/// A receiver makes no further attempt this close to the end of its time.
const LAST_ATTEMPT_US: u64 = 25 * MS;
/// The least true time between two proposals that find a reply overdue. It is less than the retry window,
/// since a reply may be counted early, and the proposers' clocks differ.
const STEP_US: u64 = RETRY_WINDOW_MS * MS * 6 / 10;
/// A reply is dropped after this many steps. The product's constant is not used, since it is under test.
const STEPS: u64 = 4;
/// The key must have had a quorum in this many of them. One quorum may lie at the border of two steps.
const AVAILABLE_STEPS: u64 = STEPS - 1;

/// Checks the replies that a receiver gets against the decided result of its request.
pub(crate) fn check_replies(oracle: &Oracle, rid: &RequestId, replies: &[Reply]) -> Result<(), String> {
    let decided = oracle.registers.requests.get(rid).and_then(|request| request.result.as_deref());
    if decided == Some(replies) {
        return Ok(());
    }
    let decided = decided.map(|decided| popped(decided).len());
    let received = popped(replies).len();
    Err(format!("request {} got {received} elements, which are not its decided {decided:?}", short_id(rid)))
}

/// Checks a request whose outcome is still unknown at its end, at the virtual time `now`.
pub(crate) fn check_unknown(
    oracle: &Oracle,
    ending: &QueueEnding,
    error: &OpError,
    now: u64,
) -> Result<(), String> {
    let history = oracle.job_queues();
    let is_asking = ending.asks_until.is_some_and(|until| now + LAST_ATTEMPT_US < until);
    if !is_asking {
        return Ok(());
    }
    let request = oracle.registers.requests.get(&ending.rid);
    let heard_at = request.map_or(0, |request| request.heard_at).max(ending.began);
    let lineage = oracle.registers.lineages.get(&history.slot(ending.queue));
    let available = count_steps(lineage.map_or(&[], |lineage| &lineage.quorum_times), heard_at);
    let has_been_silent = now >= heard_at + STEPS * STEP_US && available >= AVAILABLE_STEPS;
    // A clock that jumps can make a reply overdue at once.
    if error.cause == Cause::Denied(Failure::TooOld) && (has_been_silent || !oracle.clocks_agree) {
        return Ok(());
    }
    let removed =
        request.and_then(|request| request.result.as_deref()).map_or(0, |result| popped(result).len());
    Err(format!(
        "pop {} removed {removed} elements, and ended unknown with {:?}; its receiver was silent for {} ms, \
         and its key was available in {available} steps",
        short_id(&ending.rid),
        error.cause,
        (now - heard_at) / MS
    ))
}

/// The greatest number of these times that follow `since` and each other by at least one step.
fn count_steps(times: &[u64], since: u64) -> u64 {
    let mut last = since;
    let mut steps = 0;
    for time in times {
        if *time >= last + STEP_US {
            last = *time;
            steps += 1;
        }
    }
    steps
}
