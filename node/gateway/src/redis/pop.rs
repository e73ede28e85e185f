//! Pops from several keys, blocking pops, and the commands that move data between keys.
//!
//! Invariants: a timeout or a closed input never ends an attempt of a pop that has been sent. A blocking
//! command answers nil only after it has seen each of its keys empty (I-267).

use crate::redis::blocked::turn::HeldTurn;
use crate::redis::blocked::{OUTAGE_MAX, Places, PopKind, QueueDemand};
use crate::redis::long_locks::LongLockWait;
use crate::redis::outages::OutageWait;
use crate::redis::precedence::Precedence;
use crate::redis::requeue::RequeuingPop;
use crate::redis::session::libraries::is_rq_queue;
use crate::redis::session::removals::Sequel;
use crate::redis::session::workers::WorkerScope;
use crate::redis::session::{Session, unexpected_reply};
use crate::redis::transaction;
use crate::store::{PERSISTENCE, Persistence, Scope, StoreError};
use anser_model::types::operation::{Command, ListCommand, Reply};
use anser_model::{Key, backoff};
use anser_resp::{Blocking, Compound, Frame, Pop};
use std::slice;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The range of the pause before a blocking command tries again after a temporary failure.
const PAUSE_MS_FIRST: u64 = 25;
const PAUSE_MS_MAX: u64 = 250;

/// The keys from which a command takes an element, and how it waits for one.
#[derive(Clone, Copy)]
struct Sources<'a> {
    keys: &'a [Key],
    /// See [`Pop::probe`].
    probe: &'a Command,
    blocking: Blocking,
    kind: PopKind,
}

/// The time limits of one attempt to take an element.
#[derive(Clone, Copy)]
pub(super) struct AttemptTiming<'a> {
    pub(super) start_by: Instant,
    persistence: Persistence<'a>,
}

/// Runs a pop that was read at `arrival`. No other command of the connection may be running.
pub(crate) async fn run(session: &Session, pop: &Pop, arrival: Instant) -> Result<Frame, StoreError> {
    session.check(&pop.command)?;
    let may_requeue = pop.blocking != Blocking::No && session.is_linearizable();
    if may_requeue {
        session.record_popping_host();
    }
    let requeuing = may_requeue.then(|| RequeuingPop::new(session, &pop.command, arrival));
    let attempt = async |key: &Key, timing: AttemptTiming<'_>| {
        let reply = match &requeuing {
            Some(requeuing) => requeuing.attempt(key, timing.start_by, timing.persistence).await?,
            None => execute(session, key, &pop.command, timing).await?,
        };
        Ok(pop.frame(key, reply))
    };
    let sources =
        Sources { keys: &pop.keys, probe: &pop.probe, blocking: pop.blocking, kind: PopKind::Request };
    Ok(take(session, sources, arrival, attempt).await?.unwrap_or(Pop::NOTHING))
}

/// Executes a checked command within the limits of an attempt.
pub(super) async fn execute(
    session: &Session,
    key: &Key,
    command: &Command,
    AttemptTiming { start_by, persistence }: AttemptTiming<'_>,
) -> Result<Reply, StoreError> {
    let commands = vec![command.clone()];
    let mut replies = session.execute_persistently(key.clone(), commands, start_by, persistence).await?;
    replies.pop().ok_or_else(unexpected_reply)
}

/// Like [`run`], for a command that is a transaction of its own, or `PFMERGE`.
pub(crate) async fn run_compound(
    session: &Session,
    compound: Compound,
    blocking: Blocking,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    if let Some(merge) = compound.sketch_merge() {
        return transaction::run_sketch_merge(session, merge, arrival).await;
    }
    session.check_transaction()?;
    let Some(source) = compound.source_list().cloned() else {
        let attempt = async |start_by| transaction::run_compound(session, compound.clone(), start_by).await;
        let result = attempt(session.waits.start_by(arrival)).await;
        return Box::pin(session.repeat_after_stall(result, attempt)).await;
    };
    let probe = Command::List(ListCommand::Length);
    let attempt = async |_: &Key, timing: AttemptTiming<'_>| {
        Ok(Some(transact(session, compound.clone(), timing).await?).filter(|frame| *frame != Frame::Null))
    };
    let sources = Sources { keys: &[source], probe: &probe, blocking, kind: PopKind::Move };
    let moved = take(session, sources, arrival, attempt).await?;
    Ok(moved.unwrap_or(if blocking == Blocking::No { Frame::Null } else { Pop::NOTHING }))
}

/// Runs a move. Once its client is gone, it gets the time to end in order, and is then dropped.
async fn transact(
    session: &Session,
    compound: Compound,
    timing: AttemptTiming<'_>,
) -> Result<Frame, StoreError> {
    let Persistence { until, abandoned, .. } = timing.persistence;
    // A transaction derives its persistence from its latest start.
    let mut start_by = timing.start_by.max(until - PERSISTENCE);
    // A client may have left while this one was blocked. Its delete must not erase the moved item.
    if abandoned.is_some() && session.store().may_have_abandoned_writes() {
        let waiting = session.outwait_abandoned_for_move(&compound, start_by);
        start_by = Box::pin(session.unless_client_has_left(timing.start_by, waiting)).await?;
    }
    let moved = transaction::run_compound(session, compound, start_by);
    if abandoned.is_none() {
        return moved.await;
    }
    let dropped = async {
        session.parted.cancelled().await;
        sleep(PERSISTENCE).await;
    };
    tokio::select! {
        biased;
        result = moved => result,
        () = dropped => Err(StoreError::Unknown("its connection ended first".to_owned())),
    }
}

/// Tries each key until `attempt` has a reply. A blocking command then waits for an element.
async fn take(
    session: &Session,
    sources: Sources<'_>,
    arrival: Instant,
    attempt: impl AsyncFn(&Key, AttemptTiming<'_>) -> Result<Option<Frame>, StoreError>,
) -> Result<Option<Frame>, StoreError> {
    match time_limit(sources.blocking) {
        Some(limit) => {
            session.record_blocking_pop(sources.keys);
            let attempt = async |key: &Key, timing: AttemptTiming<'_>| {
                let taken = attempt(key, timing).await?;
                if taken.as_ref().is_some_and(|frame| !frame.is_error()) {
                    session.record_popped_job();
                }
                Ok(taken)
            };
            let wait = async |due| take_within(session, sources, limit, due, &attempt).await;
            let taking = async {
                let result = wait(arrival).await;
                if result.is_ok() || sources.blocking != Blocking::Forever {
                    return result;
                }
                // A worker of Taskiq blocks without a limit, and ends if its connection closes.
                Box::pin(session.repeat_for_worker(result, async |_| wait(Instant::now()).await)).await
            };
            note_outage(session, taking).await
        }
        None => take_now(session, sources.keys, arrival, attempt).await,
    }
}

/// The longest wait of a command; `None` if it does not block.
pub(super) fn time_limit(blocking: Blocking) -> Option<Duration> {
    match blocking {
        Blocking::No => None,
        Blocking::ForMs(ms) => Some(Duration::from_millis(ms)),
        Blocking::Forever => Some(Duration::MAX),
    }
}

/// Runs a blocking command, and tells its connection if an outage has left it without a result.
pub(super) async fn note_outage<T>(
    session: &Session,
    command: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let writes = session.writes();
    let result = command.await;
    if result.as_ref().is_err_and(|error| error.is_temporary() || error.is_unknown()) {
        session.writes_before_outage.set(Some(writes));
        // As after a wait that the end of the input has cut short.
        session.has_quit.update(|has_quit| has_quit || session.ending.is_cancelled());
    }
    result
}

async fn take_now(
    session: &Session,
    keys: &[Key],
    arrival: Instant,
    attempt: impl AsyncFn(&Key, AttemptTiming<'_>) -> Result<Option<Frame>, StoreError>,
) -> Result<Option<Frame>, StoreError> {
    for key in keys {
        let start_by = session.waits.start_by(arrival);
        let timing = AttemptTiming { start_by, persistence: Persistence::after(start_by) };
        let mut result = attempt(key, timing).await;
        if result.is_err() {
            let again = async |start_by| {
                attempt(key, AttemptTiming { start_by, persistence: Persistence::after(start_by) }).await
            };
            result = Box::pin(session.repeat_after_delay(slice::from_ref(key), result, again)).await;
            if is_rq_queue(key) {
                let wait = OutageWait::new(session, WorkerScope::Host);
                result = Box::pin(wait.repeat(Sequel::Nothing, start_by, result, again)).await;
            }
        }
        let taken = result?;
        if is_rq_queue(key) {
            session.record_rq_pop(taken.as_ref().is_some_and(|frame| !frame.is_error()));
        }
        if let Some(frame) = taken {
            return Ok(Some(frame));
        }
    }
    Ok(None)
}

/// Tries each key, and then any that gets an element, until `attempt` has a reply or `limit` has passed.
async fn take_within(
    session: &Session,
    sources: Sources<'_>,
    limit: Duration,
    arrival: Instant,
    attempt: impl AsyncFn(&Key, AttemptTiming<'_>) -> Result<Option<Frame>, StoreError>,
) -> Result<Option<Frame>, StoreError> {
    let started = Instant::now();
    let precedence = Precedence::new(session);
    let attempt_unless_owed = async |key: &Key, timing: AttemptTiming<'_>| {
        if precedence.yields(key, sources.probe, timing.start_by).await? {
            return Ok::<_, StoreError>(None);
        }
        attempt(key, timing).await
    };
    for key in sources.keys {
        if let Some(frame) = outwait(session, key, arrival, &attempt_unless_owed).await? {
            return Ok(Some(frame));
        }
    }
    let scope = Scope::new(session.store(), &session.caller()?, &session.keyspace()?);
    let demands: Vec<_> = sources.keys.iter().map(|key| (key, QueueDemand::Elements(1))).collect();
    let places = session.service.blocked.join(precedence.rank(), scope, &demands, sources.probe)?;
    let try_again = async |keys: &[Key]| {
        for key in keys {
            // Blocking is not a delay: the client has asked for it.
            let popped = outwait(session, key, Instant::now(), &attempt_unless_owed).await?;
            // As in Redis, a key that gets another type does not end the wait.
            if popped.as_ref().is_some_and(|frame| !frame.is_error()) {
                return Ok::<_, StoreError>(popped);
            }
        }
        Ok(None)
    };
    while let Some(turn) = next_turn(session, &places, started, limit).await? {
        // The watch of a preferred key may be slower, although its element came first.
        let position = sources.keys.iter().take_while(|other| **other != turn.key).count();
        let (preferred, _) = sources.keys.split_at(position);
        if !preferred.is_empty() {
            turn.note_delay();
        }
        if let Some(popped) = try_again(preferred).await? {
            return Ok(Some(popped));
        }
        let popping = async { outwait(session, &turn.key, Instant::now(), &attempt).await };
        let Some(popped) = turn.pop_in_order(sources.kind, &session.ending, popping).await.transpose()?
        else {
            // The input has ended, which also ends the wait.
            continue;
        };
        if !popped.as_ref().is_some_and(Frame::is_error) {
            turn.use_up();
        }
        if popped.is_some() {
            return Ok(popped);
        }
    }
    drop(places);
    precedence.recheck(async || try_again(sources.keys).await).await
}

/// A blocked client's next turn; `None` once `limit` has passed, or its input has ended.
pub(super) async fn next_turn<'a>(
    session: &Session,
    places: &'a Places,
    started: Instant,
    limit: Duration,
) -> Result<Option<HeldTurn<'a>>, StoreError> {
    if let Some(remaining) = limit.checked_sub(started.elapsed()) {
        tokio::select! {
            biased;
            // Later commands may be pops too, whose elements nobody would receive.
            () = session.ending.cancelled() => session.has_quit.set(true),
            key = places.turn() => return Ok(Some(HeldTurn::new(places, key?))),
            () = sleep(remaining) => {}
        }
    }
    // The wait has not delayed the commands behind it: the client has asked for it.
    session.waits.restart();
    Ok(None)
}

/// Repeats an attempt that was due at `due` while it fails temporarily, for [`OUTAGE_MAX`] or until the input
/// ends. That time starts again after a long lock.
pub(super) async fn outwait<T>(
    session: &Session,
    key: &Key,
    due: Instant,
    attempt: &impl AsyncFn(&Key, AttemptTiming<'_>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let mut start_by = session.waits.start_by(due);
    let mut until = (Instant::now() + OUTAGE_MAX).max(start_by + PERSISTENCE);
    let mut failures = 0;
    let mut lock_wait = LongLockWait::new(session);
    loop {
        let persistence = Persistence { abandoned: Some(&session.ending), ..Persistence::until(until) };
        let pop_attempt = session.begin_pop_attempt();
        let error = match attempt(key, AttemptTiming { start_by, persistence }).await {
            Err(error) if error.is_temporary() => error,
            result => return result,
        };
        drop(pop_attempt);
        let pause = Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, failures));
        failures += 1;
        if let Some(restart_by) = Box::pin(session.restart_after_stall()).await {
            until = until.max(restart_by + PERSISTENCE);
        } else if error.may_stem_from_lock()
            && let Some(restart_by) = Box::pin(lock_wait.outwait(slice::from_ref(key))).await
        {
            until = (Instant::now() + OUTAGE_MAX).max(restart_by + PERSISTENCE);
        }
        if Instant::now() + pause >= until {
            return Err(error);
        }
        if session.ending.run_until_cancelled(sleep(pause)).await.is_none() {
            return Err(error);
        }
        start_by = session.waits.start_by(Instant::now()).min(until);
    }
}
