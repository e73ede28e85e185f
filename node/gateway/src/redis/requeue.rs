//! Requeues the elements that a blocking pop has removed for a client that has given up.
//!
//! A worker that times out in an outage closes its connection, although its pop may have taken a job. The
//! gateway still learns the pop's result, and pushes the job to the end from which it came.
//!
//! Invariant (I-616): an element is either sent to the client or requeued, and never both. The connection
//! lives until then, so later writes through this node [wait for the push](crate::store::Abandonment).
//!
//! Deliberately absent: any other removal. Only a blocking pop shows that its key is a queue, to which a late
//! push does no harm.

use super::session::{Session, unexpected_reply};
use crate::cause::Cause;
use crate::store::{Persistence, StoreError};
use anser_model::state::register::ASKING_MS_MAX;
use anser_model::types::operation::{Command, Comparison, ListCommand, Presence, Reply, SortedSetCommand};
use anser_model::{Key, backoff};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The range of the pause between two attempts to requeue.
const PAUSE_MS_FIRST: u64 = 25;
const PAUSE_MS_MAX: u64 = 1_000;
/// The elements are dropped if their key accepts no push for as long as a pop is asked for.
const REQUEUE_TIME_MAX: Duration = Duration::from_millis(ASKING_MS_MAX);

/// Executes one attempt of a blocking pop in a linearizable keyspace. Fails if it has requeued its elements.
pub(super) async fn pop_or_requeue(
    session: &Session,
    key: &Key,
    pop: &Command,
    start_by: Instant,
    persistence: Persistence<'_>,
) -> Result<Reply, StoreError> {
    let started = Instant::now();
    let persistence = Persistence { has_client: Some(&|| true), ..persistence };
    let mut replies =
        session.execute_persistently(key.clone(), vec![pop.clone()], start_by, persistence).await?;
    let reply = replies.pop().ok_or_else(unexpected_reply)?;
    if !has_given_up(session, started).await {
        return Ok(reply);
    }
    let Some(push) = inverse(pop, &reply) else { return Ok(reply) };
    // Boxed, so that it does not enlarge the future of every pop.
    report(session, Box::pin(requeue(session, key, push)).await);
    Err(StoreError::Unknown("its connection ended first".to_owned()))
}

/// A client that has closed only its sending side looks the same as one that has left. It still gets a prompt
/// reply, unless its library is known never to do that.
async fn has_given_up(session: &Session, started: Instant) -> bool {
    let is_late = started.elapsed() >= session.store().config().request_timeout;
    if is_late {
        // After a stall of the process, the connection learns only later that its client has left.
        Box::pin(session.store().outwait_stall()).await;
    }
    session.parted.is_cancelled() && (is_late || !session.may_give_up_silently())
}

/// The command that undoes a pop; `None` if the pop has removed nothing.
fn inverse(pop: &Command, reply: &Reply) -> Option<Command> {
    match (pop, reply) {
        (Command::List(ListCommand::Pop { from, .. }), Reply::Items(items)) if !items.is_empty() => {
            let items = items.iter().rev().cloned().collect();
            Some(Command::List(ListCommand::Push { end: *from, items, needs_key: false }))
        }
        (Command::SortedSet(_), Reply::Scored(members)) if !members.is_empty() => {
            Some(Command::SortedSet(SortedSetCommand::Add {
                members: members.clone(),
                // A member that has been added again keeps its new score.
                presence: Presence::Absent,
                comparison: Comparison::Any,
                counts_changed: false,
            }))
        }
        _ => None,
    }
}

/// Repeats the push until it has an effect. It is a move, so it gets a definite answer and nearly full disks
/// have room for it.
async fn requeue(session: &Session, key: &Key, push: Command) -> Result<(), StoreError> {
    let started = Instant::now();
    let mut failures = 0;
    loop {
        let start_by = Instant::now() + session.store().config().wait_max;
        let persistence =
            Persistence { has_client: Some(&|| true), is_move: true, ..Persistence::after(start_by) };
        let result = session.execute_persistently(key.clone(), vec![push.clone()], start_by, persistence);
        let error = match result.await.as_deref() {
            Ok([Reply::Rejected(why)]) => return Err(StoreError::refused(Cause::Limit, why)),
            Ok(_) => return Ok(()),
            Err(error) => error.clone(),
        };
        let lacks_room = error.cause() == Cause::DiskFull;
        let may_succeed = (lacks_room || error.is_temporary()) && !session.store().is_removed();
        if !may_succeed || started.elapsed() >= REQUEUE_TIME_MAX {
            return Err(error);
        }
        // The pops and deletes that free the space must not wait for this push.
        if lacks_room {
            session.finish_writes(key);
        }
        sleep(Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, failures))).await;
        failures = failures.saturating_add(1);
    }
}

fn report(session: &Session, result: Result<(), StoreError>) {
    const REQUEUED: &str = "requeued a job, since its client gave up a blocking pop";
    const DROPPED: &str = "could not requeue a job whose client gave up a blocking pop";
    let message = if result.is_ok() { REQUEUED } else { DROPPED };
    let Some(suppressed) = session.service.warnings.admit(message) else { return };
    let address = session.client.address;
    match result {
        Ok(()) => tracing::info!(%address, suppressed, "{message}"),
        Err(error) => tracing::warn!(%address, suppressed, "{message}: {error}"),
    }
}
