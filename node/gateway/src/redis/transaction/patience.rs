//! The transactions of blocks under `[redis] multi = "auto"`, which outwait contention.
//!
//! Invariant: a transaction is repeated only while its client waits, and after an attempt without effect.
//! The record of a job is the exception, since a second execution leaves the same data.

use super::choice::Outline;
use super::commit;
use super::failure::Failure;
use super::pace::Deadline;
use super::plan::{Item, ItemAnswer, Plan, Verdict};
use super::room_wait::RoomWait;
use crate::config::Multi;
use crate::redis::outages::OutageWait;
use crate::redis::session::Session;
use crate::redis::session::libraries::{is_celery_chord, is_rq_worker_key};
use crate::redis::session::removals::Sequel;
use crate::redis::session::workers::WorkerScope;
use crate::store::{BULK_TIMEOUT, StoreError};
use anser_evaluator::KeyStep;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_resp::Frame;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A transaction sends one round of requests for each so many keys, besides its first lock and its commit.
const KEYS_PER_ROUND: usize = 128;
/// A block that other transactions keep from its keys starts no further attempt after this time.
const CONTENTION_WAIT_MAX: Duration = Duration::from_secs(30);
/// The pause before such an attempt.
const CONTENTION_PAUSE: Duration = Duration::from_millis(10);
/// The further time of such an attempt for each script, which is evaluated several times.
const TIME_PER_SCRIPT: Duration = Duration::from_millis(10);

/// Commits the plan of a block that is a transaction by default.
pub(super) async fn commit_by_default(
    mut plan: Plan<'_>,
    deadline: &Deadline<'_>,
    outline: &Outline,
) -> Result<Verdict, Failure> {
    let session = plan.session;
    let is_bulk = allow_for_backpressure(&mut plan)?;
    let started = Instant::now();
    let verdict = commit_patiently(&mut plan, deadline).await?;
    if let Verdict::Committed { answers, .. } = &verdict {
        record_growth(session, plan.items, answers);
    }
    // The commands behind the block must not fail because it has met backpressure or contention. If the
    // client may have given up, they get only the time that its rounds explain.
    if is_bulk || deadline.is_awaited() {
        session.waits.restart();
    } else {
        let rounds = 2 + outline.keys.div_ceil(KEYS_PER_ROUND);
        session.waits.record_rounds(started, rounds as u32, outline.written_bytes);
    }
    Ok(verdict)
}

/// Commits the plan of a block that must be a transaction, such as one after `WATCH`. It never falls back.
pub(super) async fn commit_required(mut plan: Plan<'_>) -> Result<Verdict, Failure> {
    let session = plan.session;
    let deadline = Deadline::new(session, plan.start_by);
    // Each attempt checks the watched keys again.
    let result = commit_patiently(&mut plan, &deadline).await;
    // The commands behind the block must not fail because it has met contention.
    if result.is_ok() && deadline.is_awaited() {
        session.waits.restart();
    }
    result
}

async fn commit_patiently(plan: &mut Plan<'_>, deadline: &Deadline<'_>) -> Result<Verdict, Failure> {
    plan.session.has_patient_block.set(true);
    let mut early_record = None;
    let result = outwait_contention(plan, deadline, &mut early_record).await;
    plan.session.has_patient_block.set(false);
    early_record.map_or(result, Ok)
}

/// Commits a plan as a transaction, and tries again after contention while its client waits. Applications do
/// not expect `EXEC` to fail for that. Not one long deadline, which would also delay the error after a fault.
///
/// The record of a job that lacks room is stored as a move, with its verdict in `early_record`. The job then
/// survives its worker. The reply still waits until the same writes succeed as an addition, since the worker
/// would otherwise take the whole backlog.
async fn outwait_contention(
    plan: &mut Plan<'_>,
    deadline: &Deadline<'_>,
    early_record: &mut Option<Verdict>,
) -> Result<Verdict, Failure> {
    let store = plan.session.store();
    let began = store.stamp();
    let mut ends_at = Instant::now() + CONTENTION_WAIT_MAX;
    // A block that is late already has waited for its own connection, and not for locks.
    let is_in_time = Instant::now() < plan.start_by;
    let first_start_by = plan.start_by;
    // A transaction of a series cannot start again once it has lost its locks.
    let may_restart = plan.hold.is_none();
    let worker_scope = if may_restart { WorkerScope::Host } else { WorkerScope::Nothing };
    let mut outage_wait = OutageWait::new(plan.session, worker_scope);
    let mut room_wait = RoomWait::new(plan.session);
    let sequel = if may_restart { sequel_of(plan.session, plan.items) } else { Sequel::Nothing };
    loop {
        let result = match commit::across_keys(plan).await {
            Ok(verdict) if plan.is_move => {
                plan.is_move = false;
                *early_record = Some(verdict);
                Err(StoreError::DiskFull.into())
            }
            Ok(verdict) => return Ok(verdict),
            failed => failed,
        };
        let has_waited = result.as_ref().is_err_and(Failure::is_contention);
        let lacks_room = matches!(&result, Err(Failure::Store(error)) if error.is_refused_addition());
        if lacks_room && sequel == Sequel::JobRecord && early_record.is_none() && !plan.is_move {
            plan.is_move = true;
        } else if lacks_room && (sequel == Sequel::JobRecord || (may_restart && is_of_worker(plan))) {
            if room_wait.pause().await.is_none() {
                return result;
            }
            // This wait can last for days, in which each outage and each contention has its own limit.
            outage_wait = OutageWait::new(plan.session, worker_scope);
            ends_at = Instant::now() + CONTENTION_WAIT_MAX;
        } else if !deadline.is_awaited() && !outlasts_stall(plan.session, sequel).await {
            return result;
        } else if has_waited && is_in_time && Instant::now() < ends_at {
            sleep(CONTENTION_PAUSE).await;
        } else {
            let Err(Failure::Store(error)) = &result else { return result };
            if outage_wait.outwait_error(error, sequel, first_start_by).await.is_none() {
                return result;
            }
        }
        let scripts = plan.items.iter().filter(|item| item.is_script()).count();
        let now = Instant::now();
        let allowance = script_allowance(scripts, ends_at.saturating_duration_since(now));
        plan.start_by = now + store.config().wait_max + allowance;
        plan.overdue_since = Some(began);
    }
}

/// Whether a worker has sent the block, and would exit or fail its job after an error. RQ runs each job in a
/// process with connections of its own.
fn is_of_worker(plan: &Plan<'_>) -> bool {
    let is_marked = |key: Key| is_rq_worker_key(&key) || is_celery_chord(&key);
    let mut keys = plan.items.iter().flat_map(Item::keys);
    plan.session.is_rq_worker() || (plan.session.is_known_waiting() && keys.any(is_marked))
}

/// Whether a block continues its wait although the node has stalled meanwhile. The record of a job does,
/// since its client would drop the job. Any other block starts again if the stall was brief.
async fn outlasts_stall(session: &Session, sequel: Sequel) -> bool {
    if !sequel.is_harmless_when_late() {
        return false;
    }
    // The connection learns only later that its client has left.
    session.store().outwait_stall().await;
    session.is_known_waiting() && !session.must_give_way()
}

pub(super) fn sequel_of(session: &Session, items: &[Item]) -> Sequel {
    if !items.iter().any(Item::may_write) {
        Sequel::Nothing
    } else if session.is_recording_job() {
        Sequel::JobRecord
    } else {
        Sequel::Block
    }
}

/// Waits for the abandoned writes to the keys of a block. A worker waits as in an outage, and the record of a
/// job as long as its client does.
pub(super) async fn outwait_abandoned(session: &Session, arrival: Instant) -> Result<(), StoreError> {
    loop {
        let result = outwait_abandoned_once(session, arrival).await;
        let again = async |_| outwait_abandoned_once(session, arrival).await;
        let result = session.repeat_after_stall(result, again).await;
        if !session.is_recording_job() {
            return session.repeat_for_worker(result, again).await;
        }
        if result.is_ok() || RoomWait::new(session).pause().await.is_none() {
            return result;
        }
    }
}

/// Where a block outwaits contention, it outwaits abandoned writes too: under contention, the blocks of
/// clients that have timed out are still waiting for their locks.
async fn outwait_abandoned_once(session: &Session, arrival: Instant) -> Result<(), StoreError> {
    let start_by = session.waits.start_by(arrival);
    let is_patient = session.store().config().multi == Multi::Auto && session.is_linearizable();
    // A block that is late already has waited for its own connection.
    if !is_patient || Instant::now() >= start_by {
        return session.outwait_abandoned_for_barrier(start_by).await;
    }
    session.has_patient_block.set(true);
    let result = session.outwait_abandoned_patiently(start_by, CONTENTION_WAIT_MAX).await;
    session.has_patient_block.set(false);
    result
}

/// The further time of a repeated attempt. Without it, a block of many scripts would run out of time in every
/// attempt. Not for the first attempt, which commits even if its client has left to send the block again.
fn script_allowance(scripts: usize, time_left: Duration) -> Duration {
    time_left.min(TIME_PER_SCRIPT * u32::try_from(scripts).unwrap_or(u32::MAX))
}

/// Gives a plan more time if it adds to a collection that is being filled quickly. Returns whether it does.
pub(super) fn allow_for_backpressure(plan: &mut Plan<'_>) -> Result<bool, StoreError> {
    let keyspace = plan.session.keyspace()?;
    let mut scattered = plan.items.iter().filter_map(scattered_write);
    let is_bulk = scattered.any(|(key, _)| plan.session.store().is_being_filled(&keyspace, key));
    if is_bulk {
        // Such a collection is not locked until its earlier edits are flushed.
        plan.lock_wait = BULK_TIMEOUT;
    }
    Ok(is_bulk)
}

/// Tells the store how much the collections of a committed plan have grown.
pub(super) fn record_growth(session: &Session, items: &[Item], answers: &[ItemAnswer]) {
    let Ok(keyspace) = session.keyspace() else { return };
    for (key, bytes) in growth(items, answers) {
        session.store().record_growth(&keyspace, key, bytes);
    }
}

fn scattered_write(item: &Item) -> Option<(&Key, &Command)> {
    match item {
        Item::Step(KeyStep::Key { key, command, .. }) | Item::Command(key, command)
            if command.is_scattered() =>
        {
            Some((key, command))
        }
        _ => None,
    }
}

/// The data in the commands that have added elements to each collection, or removed some.
fn growth<'a>(items: &'a [Item], answers: &[ItemAnswer]) -> BTreeMap<&'a Key, usize> {
    let mut growth = BTreeMap::new();
    for (item, answer) in items.iter().zip(answers) {
        // `HMSET` replies with a status instead of a number.
        if let Some((key, command)) = scattered_write(item)
            && matches!(
                answer,
                ItemAnswer::Frame(Frame::Integer(1..) | Frame::Simple(_))
                    | ItemAnswer::Reply(Reply::Integer(1..))
            )
        {
            *growth.entry(key).or_default() += command.payload_bytes();
        }
    }
    growth
}

#[cfg(test)]
mod tests {
    use super::{Duration, script_allowance};

    #[test]
    fn repeated_block_gets_time_for_its_scripts_within_the_total_wait() {
        for (scripts, seconds) in [(0, 0), (1500, 15), (100_000, 26)] {
            assert_eq!(script_allowance(scripts, Duration::from_secs(26)), Duration::from_secs(seconds));
        }
    }
}
