//! Requeues the jobs that a blocking pop or a scheduler's script has removed for a client that has given up.
//!
//! A worker that times out in an outage closes its connection, although its pop may have taken a job. The
//! gateway still learns the pop's result, and pushes the job to the end from which it came.
//!
//! Invariant (I-616): an element is either sent to the client or requeued, and never both. The connection
//! lives until then, so later writes through this node [wait for the push](crate::store::Abandonment).
//!
//! Deliberately absent: any other removal. Only these show that their key is a queue, to which a late push
//! does no harm.

use super::session::libraries::is_scheduled_job;
use super::session::{Session, unexpected_reply};
use crate::cause::Cause;
use crate::store::{Persistence, StoreError};
use anser_model::state::register::ASKING_MS_MAX;
use anser_model::types::operation::{
    Command, Comparison, ListCommand, Presence, Reply, Score, SortedSetCommand,
};
use anser_model::{Key, backoff};
use anser_resp::Frame;
use bytes::Bytes;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The range of the pause between two attempts to requeue.
const PAUSE_MS_FIRST: u64 = 25;
const PAUSE_MS_MAX: u64 = 1_000;
/// The elements are dropped if their key accepts no push for as long as a pop is asked for.
const REQUEUE_TIME_MAX: Duration = Duration::from_millis(ASKING_MS_MAX);
/// A pop may remove more than one command may add, so its elements return in parts of this size.
const PART_BYTES_MAX: usize = 512 << 10;
/// The size of an element beyond its data.
const ELEMENT_BYTES: usize = 16;

/// A blocking pop in a linearizable keyspace.
pub(super) struct RequeuingPop<'a> {
    session: &'a Session,
    command: &'a Command,
    /// From this time on, the end of the input means that the client has given up. Before, it may have closed
    /// only its sending side, unless its library is known never to do that.
    late_at: Instant,
}

impl<'a> RequeuingPop<'a> {
    /// Starts a pop that was read at `arrival`.
    pub(super) fn new(session: &'a Session, command: &'a Command, arrival: Instant) -> RequeuingPop<'a> {
        // A pipeline may have been sent long before the turn of its pop, and together with its end.
        let since = if session.is_known_connected() { arrival } else { Instant::now() };
        RequeuingPop { session, command, late_at: since + session.store().config().request_timeout }
    }

    /// Executes one attempt. Fails if the client gives up meanwhile.
    pub(super) async fn attempt(
        &self,
        key: &Key,
        start_by: Instant,
        persistence: Persistence<'_>,
    ) -> Result<Reply, StoreError> {
        let session = self.session;
        let persistence = Persistence { has_client: Some(&|| true), ..persistence };
        let commands = vec![self.command.clone()];
        let mut popping = pin!(session.execute_persistently(key.clone(), commands, start_by, persistence));
        let prompt_result = tokio::select! {
            biased;
            result = popping.as_mut() => Some(result),
            () = self.client_gives_up() => None,
        };
        let has_given_up = prompt_result.is_none() || self.has_client_given_up().await;
        if has_given_up {
            // This key may stay unavailable for long, which must not stop the writers of other keys.
            session.drop_writes_except_to(key);
        }
        let mut replies = match prompt_result {
            Some(result) => result?,
            None => popping.await?,
        };
        let reply = replies.pop().ok_or_else(unexpected_reply)?;
        if !has_given_up {
            return Ok(reply);
        }
        Err(undo(session, key, inverse(self.command, reply)).await)
    }

    async fn client_gives_up(&self) {
        self.session.parted.cancelled().await;
        if self.session.may_give_up_silently() {
            sleep_until(self.late_at).await;
        }
    }

    async fn has_client_given_up(&self) -> bool {
        let session = self.session;
        let is_late = Instant::now() >= self.late_at;
        if is_late {
            // After a stall of the process, the connection learns only later that its client has left.
            session.store().outwait_stall().await;
        }
        session.parted.is_cancelled() && (is_late || !session.may_give_up_silently())
    }
}

/// Takes the `reply` of a script that has removed members from `schedule`. If those are the jobs of a known
/// scheduler that has given up, it requeues them and fails. Such a client never closes only its sending side.
///
/// The jobs return with the score `due_by`, since the reply lacks their own.
pub(super) async fn requeue_unless_awaited(
    session: &Session,
    schedule: &Key,
    due_by: Score,
    reply: &Frame,
) -> Result<(), StoreError> {
    // After a stall of the process, the connection learns only later that its client has left.
    session.store().outwait_stall().await;
    if !session.parted.is_cancelled() {
        return Ok(());
    }
    let job = |frame: &Frame| match frame {
        Frame::Bulk(member) if is_scheduled_job(schedule, member) => Some((member.clone(), due_by)),
        _ => None,
    };
    let jobs = match reply {
        Frame::Array(frames) => frames.iter().map(job).collect(),
        frame => job(frame).map(|job| vec![job]),
    };
    let Some(jobs) = jobs else { return Ok(()) };
    session.drop_writes_except_to(schedule);
    Err(undo(session, schedule, additions(jobs)).await)
}

/// Requeues the removed elements, and returns the error for their removal.
async fn undo(session: &Session, key: &Key, pushes: Vec<Command>) -> StoreError {
    let mut is_undone = true;
    for push in pushes {
        // Boxed, so that it does not enlarge the future of every pop.
        let result = Box::pin(requeue(session, key, push)).await;
        is_undone &= result.is_ok();
        report(session, result);
    }
    session.removals.is_undone.set(is_undone);
    StoreError::Unknown("its connection ended first".to_owned())
}

/// The commands that undo a pop. There are none if it has removed nothing.
fn inverse(pop: &Command, reply: Reply) -> Vec<Command> {
    match (pop, reply) {
        (Command::List(ListCommand::Pop { from, .. }), Reply::Items(mut items)) => {
            items.reverse();
            let push = |items| Command::List(ListCommand::Push { end: *from, items, needs_key: false });
            split(items, Bytes::len).into_iter().map(push).collect()
        }
        (Command::SortedSet(_), Reply::Scored(members)) => additions(members),
        _ => Vec::new(),
    }
}

/// The commands that return members to their sorted set.
fn additions(members: Vec<(Bytes, Score)>) -> Vec<Command> {
    let add = |members| {
        Command::SortedSet(SortedSetCommand::Add {
            members,
            // A member that has been added again keeps its new score.
            presence: Presence::Absent,
            comparison: Comparison::Any,
            counts_changed: false,
        })
    };
    split(members, |(member, _)| member.len()).into_iter().map(add).collect()
}

/// Splits elements into parts of at most [`PART_BYTES_MAX`]. A larger element is a part of its own.
fn split<T>(elements: Vec<T>, bytes_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut parts: Vec<Vec<T>> = Vec::new();
    let mut part_bytes = 0;
    for element in elements {
        let bytes = bytes_of(&element) + ELEMENT_BYTES;
        part_bytes += bytes;
        match parts.last_mut() {
            Some(part) if part_bytes <= PART_BYTES_MAX => part.push(element),
            _ => {
                parts.push(vec![element]);
                part_bytes = bytes;
            }
        }
    }
    parts
}

/// Repeats the push until it has an effect. It is a move, so it gets a definite answer and nearly full disks
/// have room for it.
async fn requeue(session: &Session, key: &Key, push: Command) -> Result<(), StoreError> {
    let started = Instant::now();
    let mut failures = 0;
    loop {
        let start_by = Instant::now() + session.store().config().wait_max;
        let persistence = Persistence {
            has_client: Some(&|| true),
            is_move: true,
            is_settling: true,
            ..Persistence::after(start_by)
        };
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
            session.abandonment.take();
        }
        sleep(Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, failures))).await;
        failures = failures.saturating_add(1);
    }
}

fn report(session: &Session, result: Result<(), StoreError>) {
    const REQUEUED: &str = "requeued a job, since its client gave up the command that took it";
    const DROPPED: &str = "could not requeue a job whose client gave up the command that took it";
    let message = if result.is_ok() { REQUEUED } else { DROPPED };
    let Some(suppressed) = session.service.warnings.admit(message) else { return };
    let address = session.client.address;
    match result {
        Ok(()) => tracing::info!(%address, suppressed, "{message}"),
        Err(error) => tracing::warn!(%address, suppressed, "{message}: {error}"),
    }
}
