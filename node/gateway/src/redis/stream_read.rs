//! `XREAD` and `XREADGROUP` outside blocks and scripts. They wait in the queues of the blocking pops.
//!
//! Invariants: a wait resumes at the positions of its first read, which always finishes (I-268). No error
//! replaces entries that were delivered to a consumer (I-269). Deliberately absent: atomicity across streams,
//! which would make each read a transaction.

use crate::redis::blocked::QueueDemand;
use crate::redis::outcome::REPLY_BYTES_MAX;
use crate::redis::pop::{self, AttemptTiming};
use crate::redis::session::Session;
use crate::store::{Scope, StoreError};
use anser_model::Key;
use anser_model::operation::{Command, Reply};
use anser_resp::{Blocking, Frame, StreamRead};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

/// The most streams that are read at once. Their largest values must fit the buffers of all connections.
const CONCURRENT_READS_MAX: usize = 4;
/// Once the replies have this size, the remaining streams are left to the client's next read. The reads in
/// flight can take the reply beyond [`REPLY_BYTES_MAX`], from which it is exempt.
const ENOUGH_BYTES: usize = REPLY_BYTES_MAX / 4;

/// Runs a read that arrived at `arrival`. No other command of the connection may be running.
pub(crate) async fn run(
    session: &Session,
    read: &mut StreamRead,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    read.parts.iter().try_for_each(|(_, command)| session.check(command))?;
    match pop::time_limit(read.blocking) {
        Some(limit) => pop::note_outage(session, read_within(session, read, limit, arrival)).await,
        None => read_first(session, read, arrival).await,
    }
}

async fn read_first(session: &Session, read: &mut StreamRead, arrival: Instant) -> Result<Frame, StoreError> {
    if read.needs_checks() {
        let checks: Vec<_> = read.parts.iter().map(|(key, _)| (key.clone(), read.probe.clone())).collect();
        if let Some(error) = read.error(&execute_all(session, read, &checks, arrival).await?) {
            return Ok(error);
        }
    }
    let replies = execute_all(session, read, &read.parts, arrival).await?;
    read.resolve_positions(&replies);
    Ok(read.frame(replies))
}

async fn read_within(
    session: &Session,
    read: &mut StreamRead,
    limit: Duration,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    let started = Instant::now();
    let rank = session.service.blocked.arrive();
    let frame = read_first(session, read, arrival).await?;
    if frame != StreamRead::NOTHING {
        return Ok(frame);
    }
    let share = QueueDemand::Elements(read.count);
    let demands: Vec<_> =
        read.positions().map(|(key, after)| (key, after.map_or(share, QueueDemand::EntriesAfter))).collect();
    let scope = Scope::new(session.store(), &session.caller()?, &session.keyspace()?);
    let places = session.service.blocked.join(rank, scope, &demands, &read.probe)?;
    while let Some(turn) = pop::next_turn(session, &places, started, limit).await? {
        let reading = execute_all(session, read, &read.parts, Instant::now());
        let (replies, ()) = tokio::join!(biased; reading, async { places.note_pop_started() });
        let replies = replies?;
        let mut parts = read.parts.iter().zip(&replies);
        let has_used_turn =
            parts.any(|((other, _), reply)| *other == turn.key && matches!(reply, Reply::Stream(_)));
        // An unused turn is also how one consumer after another learns that its group is gone.
        if has_used_turn {
            turn.use_up();
        }
        let frame = read.frame(replies);
        if frame != StreamRead::NOTHING {
            return Ok(frame);
        }
    }
    Ok(StreamRead::NOTHING)
}

/// The replies of the first parts. They are incomplete only if they contain entries: a part that has failed
/// after a delivery gets `Nil`.
async fn execute_all(
    session: &Session,
    read: &StreamRead,
    parts: &[(Key, Command)],
    mut due: Instant,
) -> Result<Vec<Reply>, StoreError> {
    let mut replies = Vec::with_capacity(parts.len());
    let mut bytes = 0;
    let mut failure = None;
    for chunk in parts.chunks(CONCURRENT_READS_MAX) {
        let reads = chunk.iter().map(|(key, command)| execute(session, key, command, read.blocking, due));
        for result in join_all(reads).await {
            let reply = result.unwrap_or_else(|error| {
                if failure.is_none() || error.is_unknown() {
                    failure = Some(error);
                }
                Reply::Nil
            });
            bytes += reply.memory_bytes();
            replies.push(reply);
        }
        if failure.is_some() || bytes >= ENOUGH_BYTES {
            break;
        }
        due = Instant::now();
    }
    match failure {
        Some(error) if !read.has_delivered(&replies) => Err(error),
        _ => Ok(replies),
    }
}

async fn execute(
    session: &Session,
    key: &Key,
    command: &Command,
    blocking: Blocking,
    due: Instant,
) -> Result<Reply, StoreError> {
    if blocking == Blocking::No {
        return session.execute_one(key, command.clone(), session.waits.start_by(due)).await;
    }
    let attempt =
        async |key: &Key, timing: AttemptTiming<'_>| pop::execute(session, key, command, timing).await;
    pop::outwait(session, key, due, &attempt).await
}
