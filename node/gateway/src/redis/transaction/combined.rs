//! Commits a plan as one call of a [batch](anser_evaluator::batch), in a linearizable keyspace.
//!
//! The task of the call's queue sends the requests. The call evaluates its own plan whenever that task asks,
//! and keeps the result until it learns the outcome.
//!
//! Invariant (I-65): a call that has been evaluated ends only with the outcome of its batch.
//!
//! Invariant (I-274): an evaluation that has lacked a listing is undone. Its call scans, and is queued again.

use super::failure::Failure;
use super::listing::CallListing;
use super::pace::Deadline;
use super::plan::{Evaluation, Incomplete, Item, ItemAnswer, Plan, Verdict};
use super::room_wait::RoomWait;
use crate::cause::Cause;
use crate::redis::batches::{BatchMessage, LOCK_WAIT, Submission};
use crate::redis::commit_hold::CommitHold;
use crate::redis::long_locks::LongLockWait;
use crate::redis::outcome;
use crate::redis::session::removals::Removal;
use crate::redis::session::{protected_keys, unexpected_reply};
use crate::redis::slow_replicas::SlowReplicaWait;
use crate::store::{KeyClaim, StoreError, WriteSet};
use anser_evaluator::batch::{self, CallOutcome, Evaluated};
use anser_evaluator::{KeyStep, PatternMatches, Workspace};
use anser_model::types::operation::Command;
use anser_model::{Hlc, Key};
use anser_proto::consensus::limits::TransactionLimit;
use anser_resp::Pattern;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// After its deadline, a batch may need this long to release its keys and to find out why it has failed.
const DIAGNOSIS_WAIT: Duration = Duration::from_secs(1);
/// The further time of an evaluation with scripts: once, for each script, and at most.
const SCRIPTS_WAIT: Duration = Duration::from_secs(30);
const WAIT_PER_SCRIPT: Duration = Duration::from_millis(2);
const SCRIPTS_WAIT_MAX: Duration = Duration::from_secs(60);
/// Most commands of a call that is [brief](Submission::is_brief).
const BRIEF_ITEMS_MAX: usize = 32;
const OVERTAKEN: &str = "another client may have written one of the script's undeclared keys since this connection \
                         ended its input; nothing was changed; pass every key in KEYS, or keep the connection open";
const LOST_LOCKS: &str = "not run, since its transaction has lost its locks after a part of it had committed";

/// The reason for which a plan is evaluated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Commit,
    /// Additions are refused, so it commits only if it turns out to be a [move](Workspace::is_move_since).
    Move,
    /// Its writes are discarded.
    Rehearsal,
}

/// The result of an evaluation that has not failed.
enum PlanEnding {
    Complete(Verdict),
    /// It has no effect, since it is a rehearsal.
    Rehearsed(Evaluation),
    /// It has no effect, since it needs the listings of these patterns.
    Unlisted(Vec<Pattern>),
    /// It has no effect, since abandoned writes to some of these undeclared keys come first.
    Preceded(WriteSet),
}

/// Commits a plan. No other command of the connection may be running on its keys.
pub(super) async fn commit(plan: &Plan<'_>) -> Result<Verdict, Failure> {
    let session = plan.session;
    let mut listing = CallListing::new(session);
    let mut deadline = Deadline::new(session, plan.start_by);
    let mut purpose = if plan.is_move { Purpose::Move } else { Purpose::Commit };
    let mut lock_wait = LongLockWait::new(session);
    let mut slow_wait = SlowReplicaWait::default();
    let mut room_wait = RoomWait::new(session);
    let mut first_refusal: Option<Box<StoreError>> = None;
    // The listing limits the number of its extensions, and the deadline that of the waits. A move waits for
    // room as long as its client does.
    loop {
        let started = Instant::now();
        let submitted = submit(plan, purpose, &listing.keys, deadline.start_by()).await;
        // Only now is the call measured, so that it costs nothing while the disks have room.
        if let Err(Failure::Store(error)) = &submitted
            && error.is_refused_addition()
        {
            // The call is no move. Only its first refusal tells a full keyspace from full disks.
            if let Some(refusal) = first_refusal.take() {
                return Err(Failure::Store(*refusal));
            }
            // The record of a job only overwrites its early copy, but must wait for room nevertheless.
            if purpose == Purpose::Commit && !session.is_recording_job() {
                first_refusal = Some(Box::new(error.clone()));
                purpose = Purpose::Move;
                deadline.extend();
                continue;
            }
        }
        if let Err(Failure::Store(error)) = &submitted
            && deadline.is_awaited()
            && let Some(start_by) =
                Box::pin(slow_wait.outwait(session, error, &plan.declared_keys(), may_run_late(plan))).await
        {
            deadline = Deadline::new(session, start_by.max(deadline.start_by()));
            continue;
        }
        if let Err(Failure::Store(error)) = &submitted
            && plan.hold.is_none()
            && let Some(start_by) = Box::pin(room_wait.outwait(error, may_run_late(plan))).await
        {
            deadline = Deadline::new(session, start_by.max(deadline.start_by()));
            continue;
        }
        if matches!(&submitted, Err(Failure::Store(error)) if error.may_stem_from_lock())
            && let Some(start_by) = Box::pin(outwait_lock(plan, &mut lock_wait, started)).await
        {
            deadline = Deadline::new(session, start_by.max(deadline.start_by()));
            continue;
        }
        // The batch confirms the undone evaluation too. A pattern from a wrong guess could match every key.
        let patterns = match submitted? {
            PlanEnding::Complete(verdict) => return Ok(verdict),
            PlanEnding::Rehearsed(_) => return Err(unexpected_reply().into()),
            PlanEnding::Unlisted(patterns) => patterns,
            PlanEnding::Preceded(writes) => {
                let postponed = session.outwait_abandoned(&writes, deadline.start_by()).await?;
                if postponed > deadline.start_by() {
                    deadline.extend();
                }
                continue;
            }
        };
        // A scan takes time in proportion to the keyspace. That counts as a wait only if the client may have
        // given up.
        Box::pin(listing.extend(&patterns)).await?;
        deadline.extend();
        if deadline.is_awaited() {
            session.waits.restart();
        }
    }
}

/// Returns the latest start of another attempt, if a long lock explains the failure of the last one.
async fn outwait_lock(plan: &Plan<'_>, wait: &mut LongLockWait<'_>, started: Instant) -> Option<Instant> {
    let keys = plan.declared_keys();
    if plan.hold.is_some() {
        wait.outwait_in_series(&keys).await
    } else if plan.may_add_keys && plan.items.iter().any(Item::is_script) {
        wait.outwait_any(&keys, started).await
    } else {
        wait.outwait(&keys).await
    }
}

/// Evaluates a plan that neither adds nor watches keys, as its commit would now. Nothing is written. Unlike a
/// rehearsal on a copy, this also works on a large collection.
pub(super) async fn rehearse(plan: &Plan<'_>) -> Result<Evaluation, Failure> {
    match submit(plan, Purpose::Rehearsal, &Arc::default(), plan.start_by).await? {
        PlanEnding::Rehearsed(evaluation) => Ok(evaluation),
        _ => Err(unexpected_reply().into()),
    }
}

/// Runs a plan in one batch.
async fn submit(
    plan: &Plan<'_>,
    purpose: Purpose,
    listing: &Arc<PatternMatches>,
    start_by: Instant,
) -> Result<PlanEnding, Failure> {
    let session = plan.session;
    let started = Instant::now();
    if started >= start_by {
        return Err(StoreError::WaitedTooLong.into());
    }
    check_submission(plan, purpose)?;
    let submission = submission(plan, purpose, start_by)?;
    let deadline = submission.deadline;
    // Without a rehearsal, no message precedes the first lock. Only the batch can tell whether that is late
    // because of contention or because of a fault.
    let heard_by = if submission.written_keys.is_empty() { deadline } else { deadline + DIAGNOSIS_WAIT };
    let mut inbox = session.service.batches.submit(session.store(), submission);
    let mut message = match session.store().wait_to_start(heard_by, inbox.recv()).await {
        Ok(message) => message,
        Err(_) if Instant::now() >= deadline => return Err(StoreError::Locked.into()),
        Err(error) => return Err(error.into()),
    };
    // From the first evaluation on, the batch may commit the writes of this call. The call therefore has no
    // timeout of its own, after which it would report a failure that may be false.
    let mut result = None;
    let mut removal = Removal::Nothing;
    loop {
        match message {
            Some(BatchMessage::Evaluate { mut fork, mut reply }) => {
                fork.set_listing(Arc::clone(listing));
                let evaluated = tokio::select! {
                    biased;
                    // The batch has stopped waiting for a slow call, which will run alone.
                    () = reply.closed() => None,
                    evaluated = evaluate(plan, purpose, *fork) => Some(evaluated),
                };
                if let Some((evaluated, verdict)) = evaluated {
                    // It replaces the result of any earlier evaluation, which the batch has discarded.
                    result = Some(verdict);
                    removal = removal_in(&evaluated);
                    // A batch that no longer waits evaluates the call again.
                    let _unawaited = reply.send(evaluated);
                }
            }
            // Only the writes of the batch's other calls are in doubt.
            Some(BatchMessage::Finish { outcome: CallOutcome::Unknown(_), .. }) | None
                if purpose == Purpose::Rehearsal =>
            {
                return Err(StoreError::WaitedTooLong.into());
            }
            Some(BatchMessage::Finish { outcome, durable }) => {
                let ending = conclude(plan, outcome, durable, result, started);
                return ending.inspect(|_| session.record_removal(removal));
            }
            // The batch was dropped. Without an evaluation, it cannot have sent any write of this call.
            None if result.is_none() => return Err(StoreError::WaitedTooLong.into()),
            None => return Err(StoreError::Unknown("the node is stopping".to_owned()).into()),
        }
        message = inbox.recv().await;
    }
}

fn submission(plan: &Plan<'_>, purpose: Purpose, start_by: Instant) -> Result<Submission, StoreError> {
    let session = plan.session;
    Ok(Submission {
        caller: session.caller()?,
        ending: session.ending.clone(),
        parted: plan.give_up().clone(),
        is_move: purpose == Purpose::Move || moves_element(plan),
        is_repeated: plan.overdue_since.is_some() || start_by > plan.start_by,
        is_final: plan.is_final,
        give_way: plan.may_give_way.then(|| session.give_way_signal()).flatten(),
        hold: plan.hold.cloned(),
        keyspace: session.keyspace()?,
        limits: session.service.limits.workspace,
        shared_run_max: session.service.limits.shared_run_max,
        keys: plan.declared_keys(),
        source: source(plan),
        written_keys: certain_writes(plan),
        only_reads: plan.items.iter().all(only_reads),
        began: priority(plan),
        deadline: start_by + plan.lock_wait,
        is_brief: plan.items.len() <= BRIEF_ITEMS_MAX && plan.items.iter().all(is_simple),
    })
}

fn removal_in(evaluated: &Evaluated) -> Removal {
    match evaluated {
        Evaluated::Completed(fork) => Removal::of(fork.writes()),
        _ => Removal::Nothing,
    }
}

/// A repeated call keeps its age, or newer transactions could win against it forever.
fn priority(plan: &Plan<'_>) -> Hlc {
    let kept = plan.hold.map(|hold| hold.began).or(plan.overdue_since);
    kept.unwrap_or_else(|| plan.session.store().stamp())
}

/// Refuses a plan whose client has too many unread replies, or that names too many keys.
fn check_submission(plan: &Plan<'_>, purpose: Purpose) -> Result<(), Failure> {
    if purpose != Purpose::Rehearsal && plan.session.is_backlogged.get() {
        return Err(outcome::unread_replies().into());
    }
    if plan.hold.is_some_and(CommitHold::has_ended) {
        return Err(StoreError::refused(Cause::Overloaded, LOST_LOCKS).into());
    }
    check_named_keys(plan).map_err(Failure::TooLarge)
}

/// Refuses too many keys before any is locked. A script may declare keys that it does not use.
fn check_named_keys(plan: &Plan<'_>) -> Result<(), TransactionLimit> {
    let commands = plan.items.iter().filter(|item| !item.is_script());
    let keys: BTreeSet<Key> = commands.flat_map(Item::keys).chain(plan.watched.keys().cloned()).collect();
    plan.session.key_limits(plan.is_final || plan.items.iter().any(Item::is_script)).check_all(&keys)
}

/// Whether an item is at most one command on one key, or a move between lists.
fn is_simple(item: &Item) -> bool {
    match item {
        Item::Reply(_) | Item::Command(..) | Item::Step(KeyStep::Key { .. }) => true,
        Item::Step(KeyStep::Keys { parts, .. }) => parts.len() == 1,
        Item::Step(KeyStep::Compound(compound)) => compound.source_list().is_some(),
        Item::Step(_) | Item::Script(_) => false,
    }
}

/// Whether a plan only moves an element between two collections.
fn moves_element(plan: &Plan<'_>) -> bool {
    matches!(plan.items, [Item::Step(KeyStep::Compound(compound))] if compound.moves_element())
}

/// Whether every command of a plan [may run late](crate::store::may_run_late).
fn may_run_late(plan: &Plan<'_>) -> bool {
    let only_adds_or_consumes = |item| {
        fixed_commands(item)
            .is_some_and(|mut all| all.all(|(_, command)| crate::store::may_run_late(command)))
    };
    source(plan).is_some() || plan.items.iter().all(|item| !item.may_write() || only_adds_or_consumes(item))
}

/// The list from which a plan moves an item, if that is all it does.
fn source(plan: &Plan<'_>) -> Option<Key> {
    match plan.items {
        [Item::Step(KeyStep::Compound(compound))] => compound.source_list().cloned(),
        _ => None,
    }
}

/// The commands of an item, if it runs them all whatever its keys hold.
fn fixed_commands(item: &Item) -> Option<impl Iterator<Item = (&Key, &Command)>> {
    let (single, parts): (_, &[(Key, Command)]) = match item {
        Item::Reply(_) => (None, &[]),
        Item::Command(key, command) | Item::Step(KeyStep::Key { key, command, .. }) => {
            (Some((key, command)), &[])
        }
        Item::Step(KeyStep::Keys { parts, .. }) => (None, parts),
        Item::Step(_) | Item::Script(_) => return None,
    };
    Some(single.into_iter().chain(parts.iter().map(|(key, command)| (key, command))))
}

/// The keys that a plan tries to write, in order, if it uses several keys whatever their values are.
fn certain_writes(plan: &Plan<'_>) -> Vec<Key> {
    let commands = || plan.items.iter().filter_map(fixed_commands).flatten();
    let first = commands().next().map(|(key, _)| key);
    if commands().all(|(key, _)| Some(key) == first) {
        return Vec::new();
    }
    let writes = commands().filter(|(_, command)| !command.is_read());
    BTreeSet::from_iter(writes.map(|(key, _)| key)).into_iter().cloned().collect()
}

fn only_reads(item: &Item) -> bool {
    !item.may_write() || fixed_commands(item).is_some_and(|mut all| all.all(|(_, command)| command.is_read()))
}

async fn evaluate(
    plan: &Plan<'_>,
    purpose: Purpose,
    mut fork: Workspace,
) -> (Evaluated, Result<PlanEnding, Failure>) {
    // A block removes data once the rehearsal of its addition has passed, so no replica may grant less.
    if purpose == Purpose::Rehearsal {
        fork.limit_edits(plan.session.certain_edit_limits());
    }
    let before = (purpose == Purpose::Move && !plan.supports_worker()).then(|| Box::new(fork.clone()));
    let result = run(plan, &mut fork).await;
    let unlisted = fork.unlisted();
    // Even a failure may follow from an incomplete listing.
    if !unlisted.is_empty() {
        let ending = plan.check_added_key().map(|()| PlanEnding::Unlisted(unlisted));
        return (Evaluated::Undone, ending.map_err(Failure::from));
    }
    if purpose == Purpose::Rehearsal {
        let ending = result.map(|verdict| match verdict {
            Verdict::Committed { answers, .. } => {
                PlanEnding::Rehearsed(Evaluation { answers, changes: fork.finish() })
            }
            Verdict::WatchFailed => PlanEnding::Complete(verdict),
        });
        return (Evaluated::Undone, ending);
    }
    if result.is_ok() && before.is_some_and(|before| !fork.is_move_since(&before)) {
        return (Evaluated::Undone, Err(StoreError::DiskFull.into()));
    }
    match result.and_then(|verdict| claim_undeclared_keys(plan, &fork, verdict)) {
        Ok(complete @ PlanEnding::Complete(_)) => (Evaluated::Completed(Box::new(fork)), Ok(complete)),
        ending => (Evaluated::Undone, ending),
    }
}

/// Orders a script's writes to undeclared keys among the abandoned writes (I-334). Refuses them if the
/// pipeline has failed to read such a key.
fn claim_undeclared_keys(plan: &Plan<'_>, fork: &Workspace, verdict: Verdict) -> Result<PlanEnding, Failure> {
    if !plan.items.iter().any(Item::is_script) {
        return Ok(PlanEnding::Complete(verdict));
    }
    let protected = &plan.session.protected_keys;
    if !protected.is_empty() && fork.written_keys().any(|key| protected.contains(key)) {
        return Err(protected_keys::withheld().into());
    }
    let writes = plan.session.undeclared_writes(fork.targeted_keys().iter())?;
    match plan.session.claim_keys(&writes) {
        KeyClaim::Granted => Ok(PlanEnding::Complete(verdict)),
        KeyClaim::Preceded => Ok(PlanEnding::Preceded(writes)),
        // An enqueue of Dramatiq claims its queue from the start. A worker's other writes only record its
        // heartbeat, or move the messages that still exist.
        KeyClaim::Overtaken if plan.session.ignores_departure() => Ok(PlanEnding::Complete(verdict)),
        KeyClaim::Overtaken => Err(StoreError::refused(Cause::Overloaded, OVERTAKEN).into()),
    }
}

async fn run(plan: &Plan<'_>, fork: &mut Workspace) -> Result<Verdict, Failure> {
    // The requests of the batch may carry the login of another connection.
    plan.session.check_transaction()?;
    if has_watched_change(plan, fork).map_err(failure_of)? {
        return Ok(Verdict::WatchFailed);
    }
    let answers = run_items(plan, fork).await?;
    // A batch's workspace admits any key, so an undeclared one shows only after the evaluation.
    if !plan.may_add_keys && fork.key_besides(&plan.declared_keys()).is_some() {
        plan.check_added_key()?;
    }
    Ok(Verdict::Committed { answers, has_written: fork.has_written() })
}

async fn run_items(plan: &Plan<'_>, fork: &mut Workspace) -> Result<Vec<ItemAnswer>, Failure> {
    // The batch may have spent the plan's own time in a wait for locks.
    let evaluate_by = plan.evaluate_by().max(Instant::now() + LOCK_WAIT + evaluation_allowance(plan));
    let running = tokio::time::timeout_at(evaluate_by, plan.run(fork));
    running.await.map_err(|_| StoreError::WaitedTooLong)?.map_err(failure_of)
}

/// The further time for the scripts of a plan. Their own limits count CPU time, of which a busy machine gives
/// them only a share.
fn evaluation_allowance(plan: &Plan<'_>) -> Duration {
    let scripts =
        u32::try_from(plan.items.iter().filter(|item| item.is_script()).count()).unwrap_or(u32::MAX);
    if scripts == 0 {
        Duration::ZERO
    } else {
        (SCRIPTS_WAIT + WAIT_PER_SCRIPT * scripts).min(SCRIPTS_WAIT_MAX)
    }
}

/// Reads every watched key, even after a change, so that all of them are peeked at together.
fn has_watched_change(plan: &Plan<'_>, fork: &mut Workspace) -> Result<bool, Incomplete> {
    let mut has_changed = false;
    for (key, revision) in &plan.watched {
        has_changed |= fork.has_changed(key, *revision)?;
    }
    Ok(has_changed)
}

fn failure_of(incomplete: Incomplete) -> Failure {
    match incomplete {
        Incomplete::Failed(failure) => failure,
        // The batch loads the pages, and evaluates the call again.
        Incomplete::Missing => StoreError::WaitedTooLong.into(),
    }
}

/// `result` is that of the call's last evaluation.
fn conclude(
    plan: &Plan<'_>,
    outcome: CallOutcome<StoreError>,
    durable: u8,
    result: Option<Result<PlanEnding, Failure>>,
    started: Instant,
) -> Result<PlanEnding, Failure> {
    let session = plan.session;
    match outcome {
        CallOutcome::Confirmed => {
            // An error of the evaluation leaves only now too, since a wrong guess could have caused it.
            let ending = result.ok_or_else(unexpected_reply)??;
            if matches!(ending, PlanEnding::Complete(Verdict::Committed { has_written: true, .. })) {
                session.record_transaction(durable);
            }
            session.waits.record_success(started, 0);
            session.excuse_slow_success(started.elapsed());
            Ok(ending)
        }
        CallOutcome::Failed(failure) => Err(failure_of_batch(failure)),
        CallOutcome::Unknown(error) => {
            // It counts as a write that no replica has confirmed, which a later `WAIT` reports.
            session.record_transaction(0);
            Err(error.into())
        }
    }
}

fn failure_of_batch(failure: batch::CallFailure<StoreError>) -> Failure {
    let error = match failure {
        batch::CallFailure::Rejected(why) => return why.into(),
        batch::CallFailure::Locked => StoreError::Locked,
        batch::CallFailure::Expired => StoreError::WaitedTooLong,
        batch::CallFailure::NoMemory => StoreError::Overloaded,
        batch::CallFailure::TooLarge(limit) => return Failure::TooLarge(limit),
        batch::CallFailure::LostPage => StoreError::lost_page(),
        // The request may have left an intent, which is never committed.
        batch::CallFailure::Request(StoreError::Unknown(_)) => {
            StoreError::TimedOut { needed: 0, answered: 0 }
        }
        batch::CallFailure::Request(error) => error,
    };
    error.into()
}
