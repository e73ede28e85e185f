//! Chooses the cheapest way to commit a plan on one key, and runs the requests that are plans of their own.
//!
//! | plan | commit |
//! |---|---|
//! | commands that fit one request | that [request](super::request) |
//! | any other, or a very long read, if its client may run transactions | [combined](super::combined) |
//! | any other, in an available keyspace or with a read grant | by [revision](super::revision) |

use super::call::{self, Prepared, ScriptCall};
use super::failure::Failure;
use super::plan::{Item, Plan, Verdict};
use super::revision::Obstacle;
use super::room_wait::RoomWait;
use super::{combined, request, revision};
use crate::redis::outages::OutageWait;
use crate::redis::requeue::requeue_unless_awaited;
use crate::redis::session::dramatiq::is_fetch;
use crate::redis::session::libraries::{are_of_bullmq_worker, is_celery_chord, is_huey_schedule};
use crate::redis::session::pubsub::Outgoing;
use crate::redis::session::removals::{Removal, Sequel};
use crate::redis::session::workers::WorkerScope;
use crate::redis::session::{Session, unexpected_reply};
use crate::store::{StoreError, WriteKind};
use anser_evaluator::KeyStep;
use anser_model::Key;
use anser_model::types::operation::{Command, Rejection, Score};
use anser_resp::{Compound, Frame, ScriptAction};
use std::cell::Cell;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Commits a plan whose items name only `key`. Without one, they may name any keys.
pub(super) async fn on_key(plan: &Plan<'_>, key: Option<&Key>) -> Result<Verdict, Failure> {
    if let Some(key) = key
        && let Some(commands) = one_request(plan)
    {
        let only_reads = commands.iter().all(Command::is_read);
        let result = request::send(plan, key, plan.watched.get(key).copied(), commands).await;
        // The refusal has had no effect, and a read of a copy returns more elements than a replica does.
        let is_too_long = matches!(&result, Err(failure) if *failure == Rejection::TooManyElements.into());
        if !(is_too_long && only_reads && plan.session.may_run_transactions()) {
            return result;
        }
    }
    // Boxed, since its state would enlarge the future of every key of a block.
    Box::pin(on_copies(plan, key)).await
}

async fn on_copies(plan: &Plan<'_>, key: Option<&Key>) -> Result<Verdict, Failure> {
    if plan.session.may_run_transactions() {
        return combined::commit(plan).await;
    }
    match revision::commit(plan, key).await {
        Ok(verdict) => return Ok(verdict),
        Err(Obstacle::Failed(failure)) => return Err(failure),
        Err(Obstacle::LargeValue) => {}
        Err(Obstacle::OtherKey) => plan.check_added_key()?,
    }
    // The plan needs a transaction. That is refused, unless the client has got a write grant meanwhile.
    across_keys(plan).await
}

/// Commits a plan atomically, whatever its keys. Refuses it if its client may not run transactions.
pub(super) async fn across_keys(plan: &Plan<'_>) -> Result<Verdict, Failure> {
    plan.session.check_transaction()?;
    combined::commit(plan).await
}

/// The commands of a plan that has no other items, if they fit one request.
pub(super) fn one_request(plan: &Plan<'_>) -> Option<Vec<Command>> {
    let session = plan.session;
    if plan.items.len() + plan.watched.len() > session.service.limits.request_commands_max {
        return None;
    }
    let command = |item: &Item| match item {
        Item::Command(_, command) => Some(command.clone()),
        Item::Reply(_) | Item::Step(_) | Item::Script(_) => None,
    };
    let commands: Vec<Command> = plan.items.iter().map(command).collect::<Option<_>>()?;
    let bytes: usize = commands.iter().map(Command::payload_bytes).sum();
    (bytes <= session.store().config().value_bytes_max).then_some(commands)
}

/// Runs a command on scripts outside a block. No request starts after `start_by`.
pub(crate) async fn run_script_action(session: &Session, action: ScriptAction, start_by: Instant) -> Frame {
    match call::prepare(session, action).await {
        Ok(Prepared::Call(call)) => run_script(session, call, start_by).await,
        Ok(Prepared::Reply(reply)) => reply,
        Err(failure) => StoreError::from(failure).frame(),
    }
}

/// Runs a script that is no barrier, and can write only `key`.
pub(crate) async fn run_script_on_key(
    session: &Session,
    key: &Key,
    call: ScriptCall,
    mut start_by: Instant,
) -> Frame {
    if session.store().may_have_abandoned_writes() && !call.is_read_only() {
        start_by = match session.outwait_abandoned_on(key, [WriteKind::Other], start_by).await {
            Ok(postponed) => postponed,
            Err(error) => return error.frame(),
        };
    }
    run_script(session, call, start_by).await
}

/// Runs a script outside a block, and publishes its messages unless its writes have failed.
async fn run_script(session: &Session, call: ScriptCall, start_by: Instant) -> Frame {
    let mut outgoing = Outgoing::default();
    outgoing.add_script(&call.publications);
    let key = call.key();
    let may_write = !call.is_read_only();
    let _job_write = (may_write && session.is_linearizable()).then(|| session.begin_job_write());
    let schedule = call.schedule().filter(|_| session.is_linearizable());
    session.record_dramatiq_call(call.arguments());
    call.names().iter().for_each(|name| session.record_used_key(name));
    if are_of_bullmq_worker(call.names()) {
        session.record_consumer();
    }
    // A worker's calls are moves at once. The calls of a refused batch would run alone, and contend.
    let is_of_worker = Cell::new(session.is_of_dramatiq_worker(call.arguments()));
    // Even a fetch that is in time must not commit without its client.
    let needs_client = is_fetch(call.arguments()) && !session.may_give_up_silently();
    let overdue_since = needs_client.then(|| session.store().stamp());
    let items = [Item::Script(call)];
    let attempt = async |start_by| {
        let plan =
            Plan { overdue_since, is_move: is_of_worker.get(), ..Plan::new(session, &items, start_by) };
        match &schedule {
            Some((key, due_by)) => Box::pin(take_due_jobs(plan, key, *due_by)).await,
            None => only_reply(on_copies(&plan, key.as_ref()).await),
        }
    };
    let mut result = attempt(start_by).await;
    if result.is_err() {
        result = Box::pin(session.repeat_after_stall(result, attempt)).await;
        if let (false, [Item::Script(call)]) = (is_of_worker.get(), &items)
            && result.as_ref().is_err_and(StoreError::is_refused_addition)
            && Box::pin(session.adopt_dramatiq_worker(call.arguments())).await
        {
            is_of_worker.set(true);
            result = Box::pin(attempt(session.waits.start_by(Instant::now()))).await;
        }
        let is_of_chord = key.as_ref().is_some_and(is_celery_chord);
        let mut room_wait = RoomWait::new(session);
        while result.as_ref().is_err_and(StoreError::is_refused_addition)
            && is_of_chord
            && let Some(start_by) = Box::pin(room_wait.pause_for_outcome()).await
        {
            result = Box::pin(attempt(start_by)).await;
        }
        if may_write {
            let sequel = if is_of_worker.get() || is_of_chord { Sequel::JobRecord } else { Sequel::Nothing };
            let wait = OutageWait::new(session, WorkerScope::Host);
            result = Box::pin(wait.repeat(sequel, start_by, result, attempt)).await;
        } else {
            result = Box::pin(session.repeat_for_worker(result, attempt)).await;
        }
    }
    let result = match result {
        Ok(frame) => outgoing.publish(session, may_write).await.map(|()| frame),
        Err(error) => Err(error),
    };
    result.unwrap_or_else(|error| error.frame())
}

/// Commits the script of a scheduler, whose outcome is needed even if its client gives up.
async fn take_due_jobs(plan: Plan<'_>, schedule: &Key, due_by: Score) -> Result<Frame, StoreError> {
    let never = CancellationToken::new();
    let plan = Plan { give_up: Some(&never), ..plan };
    let session = plan.session;
    let reply = only_reply(on_copies(&plan, Some(schedule)).await)?;
    // The script is a barrier, so the latest removal is its own.
    if matches!(session.removals.latest.get(), Removal::Range | Removal::DueJob) {
        requeue_unless_awaited(session, schedule, due_by, &reply).await?;
        if let (true, Frame::Array(tasks)) = (is_huey_schedule(schedule), &reply) {
            session.record_due_tasks(tasks);
        }
    }
    Ok(reply)
}

/// Runs a command on several keys as a transaction of its own.
pub(crate) async fn run_compound(
    session: &Session,
    compound: Compound,
    start_by: Instant,
) -> Result<Frame, StoreError> {
    let items = [Item::Step(KeyStep::Compound(compound))];
    only_reply(across_keys(&Plan::new(session, &items, start_by)).await)
}

fn only_reply(result: Result<Verdict, Failure>) -> Result<Frame, StoreError> {
    match result? {
        Verdict::Committed { mut answers, .. } => {
            Ok(answers.pop().ok_or_else(unexpected_reply)?.into_frame())
        }
        Verdict::WatchFailed => Err(unexpected_reply()),
    }
}
