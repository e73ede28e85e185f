//! `XREAD` and `XREADGROUP` outside blocks and scripts. They wait in the queues of the blocking pops.
//!
//! Invariants: a wait resumes at the positions of its first read, which always finishes (I-268). A consumer
//! gets every entry that has become pending for it, or else `UNKNOWN` (I-331). Deliberately absent: atomicity
//! across streams, which would make each read a transaction.

use crate::cause::Cause;
use crate::redis::blocked::turn::HeldTurn;
use crate::redis::blocked::{PopKind, QueueDemand};
use crate::redis::outcome::REPLY_BYTES_MAX;
use crate::redis::pop::{self, AttemptTiming};
use crate::redis::precedence::Precedence;
use crate::redis::session::{Session, unexpected_reply};
use crate::store::{Scope, StoreError};
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_resp::{Frame, PendingPages, StreamDelivery, StreamRead};
use futures_util::future::join_all;
use std::slice;
use std::time::Duration;
use tokio::time::Instant;

/// The most streams that are read at once. Their largest values must fit the buffers of all connections.
const CONCURRENT_READS_MAX: usize = 4;
/// Once the replies have this size, the new entries of further streams are left to the client's next read.
/// The reads in flight can take the reply beyond [`REPLY_BYTES_MAX`], from which it is exempt.
const ENOUGH_BYTES: usize = REPLY_BYTES_MAX / 5;

/// One pass over the streams of a read.
struct ReadPass<'a> {
    session: &'a Session,
    read: &'a StreamRead,
    /// `None` if the read does not block.
    precedence: Option<&'a Precedence<'a>>,
    /// The turn that has woken the client.
    turn: Option<&'a HeldTurn<'a>>,
}

/// The results of the first parts of a read.
struct PartResults {
    /// A part that has failed has `Nil`.
    replies: Vec<Reply>,
    /// An unknown outcome, or else the first error.
    failure: Option<StoreError>,
}

/// Runs a read that arrived at `arrival`. No other command of the connection may be running.
pub(crate) async fn run(
    session: &Session,
    read: &mut StreamRead,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    read.parts.iter().try_for_each(|(_, command)| session.check(command))?;
    // Only the read of a group changes its stream.
    let is_of_group = read.parts.iter().any(|(_, command)| !command.is_read());
    if is_of_group {
        session.record_consumer();
    }
    let limit = pop::time_limit(read.blocking);
    let started = Instant::now();
    let mut attempt = async |due| match limit {
        Some(limit) => read_within(session, read, limit, started, due).await,
        None => read_first(session, read, None, due).await,
    };
    let reading = async {
        let result = attempt(arrival).await;
        if result.is_ok() || !is_of_group {
            return result;
        }
        // A worker of Taskiq ends its running jobs if this command fails or its connection closes.
        Box::pin(session.repeat_for_worker(result, async |_| attempt(Instant::now()).await)).await
    };
    if limit.is_some() { pop::note_outage(session, reading).await } else { reading.await }
}

async fn read_first(
    session: &Session,
    read: &mut StreamRead,
    precedence: Option<&Precedence<'_>>,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    let pass = ReadPass { session, read, precedence, turn: None };
    if read.needs_checks() {
        let checks: Vec<_> = read.parts.iter().map(|(key, _)| (key.clone(), read.probe.clone())).collect();
        let PartResults { replies, failure } = pass.execute_all(&checks, arrival).await;
        failure.map_or(Ok(()), Err)?;
        if let Some(error) = read.error(&replies) {
            return Ok(error);
        }
    }
    let replies = pass.run(arrival).await?;
    read.resolve_positions(&replies);
    Ok(read.frame(replies))
}

/// Reads, and then waits for entries until `limit` has passed since `started`.
async fn read_within(
    session: &Session,
    read: &mut StreamRead,
    limit: Duration,
    started: Instant,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    let precedence = Precedence::new(session);
    let frame = read_first(session, read, Some(&precedence), arrival).await?;
    if frame != StreamRead::NOTHING {
        return Ok(frame);
    }
    let share = QueueDemand::Elements(read.count);
    let demands: Vec<_> =
        read.positions().map(|(key, after)| (key, after.map_or(share, QueueDemand::EntriesAfter))).collect();
    let scope = Scope::new(session.store(), &session.caller()?, &session.keyspace()?);
    let places = session.service.blocked.join(precedence.rank(), scope, &demands, &read.probe)?;
    while let Some(turn) = pop::next_turn(session, &places, started, limit).await? {
        if !read.parts.iter().take(CONCURRENT_READS_MAX).any(|(key, _)| *key == turn.key) {
            turn.note_delay();
        }
        let pass = ReadPass { session, read, precedence: Some(&precedence), turn: Some(&turn) };
        let replies = pass.run(Instant::now()).await?;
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
    drop(places);
    let pass = ReadPass { session, read, precedence: Some(&precedence), turn: None };
    let try_again = async || {
        let frame = read.frame(pass.run(Instant::now()).await?);
        Ok(Some(frame).filter(|frame| *frame != StreamRead::NOTHING))
    };
    Ok(precedence.recheck(try_again).await?.unwrap_or(StreamRead::NOTHING))
}

impl ReadPass<'_> {
    /// Reads the streams. A stream that has failed without effect is left out if another has delivered
    /// entries.
    async fn run(&self, due: Instant) -> Result<Vec<Reply>, StoreError> {
        let PartResults { mut replies, failure } = self.execute_all(&self.read.parts, due).await;
        let result = match failure {
            Some(error) if error.is_unknown() || !self.read.has_delivered(&replies) => Err(error),
            _ => self.complete_pending(&mut replies).await,
        };
        let Err(error) = result else { return Ok(replies) };
        match self.read.delivery(&replies) {
            // The consumer could recover neither these entries, nor those of the failed stream.
            StreamDelivery::Final => {
                self.read.omit_pending(&mut replies);
                Ok(replies)
            }
            StreamDelivery::Nothing => Err(error),
            _ if error.is_unknown() => Err(error),
            // `UNKNOWN` would make the consumer repeat the same read forever.
            StreamDelivery::Repeated if error.cause() == Cause::Limit => Err(error),
            StreamDelivery::Repeated | StreamDelivery::Pending => Err(StoreError::Unknown(format!(
                "some entries were delivered, and are pending; for a further read: {error}"
            ))),
        }
    }

    /// Reads the pending entries that the replies lack.
    async fn complete_pending(&self, replies: &mut Vec<Reply>) -> Result<(), StoreError> {
        let refused = |frame| match frame {
            Frame::Error(error) => StoreError::refused(Cause::Limit, error),
            _ => unexpected_reply(),
        };
        let mut pages = PendingPages::new(self.read, replies);
        while let Some((key, command)) = pages.next_read().map_err(refused)? {
            pages.record(self.execute(key, &command, Instant::now()).await?);
        }
        Ok(())
    }

    /// Runs parts until one has failed, or their replies are large enough.
    async fn execute_all(&self, parts: &[(Key, Command)], mut due: Instant) -> PartResults {
        let mut replies = Vec::with_capacity(parts.len());
        let mut bytes = 0;
        let mut failure = None;
        for chunk in parts.chunks(CONCURRENT_READS_MAX) {
            let reads = chunk.iter().map(|(key, command)| self.execute(key, command, due));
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
        PartResults { replies, failure }
    }

    /// Runs one part. If the read blocks, it does not overtake the consumers that have waited longer.
    async fn execute(&self, key: &Key, command: &Command, due: Instant) -> Result<Reply, StoreError> {
        let ReadPass { session, read, .. } = *self;
        let Some(precedence) = self.precedence else {
            let attempt = async |start_by| session.execute_one(key, command.clone(), start_by).await;
            return match attempt(session.waits.start_by(due)).await {
                Ok(reply) => Ok(reply),
                failed => Box::pin(session.repeat_after_delay(slice::from_ref(key), failed, attempt)).await,
            };
        };
        if precedence.omits(key) {
            return Ok(Reply::Nil);
        }
        let turn = self.turn.filter(|turn| turn.key == *key);
        let attempt = async |key: &Key, timing: AttemptTiming<'_>| {
            if turn.is_none()
                && let Some(visit) = StreamRead::without_delivery(command)
                && precedence.yields(key, &read.probe, timing.start_by).await?
            {
                return pop::execute(session, key, &visit, timing).await;
            }
            pop::execute(session, key, command, timing).await
        };
        let Some(turn) = turn else { return pop::outwait(session, key, due, &attempt).await };
        let reading = async { pop::outwait(session, key, Instant::now(), &attempt).await };
        turn.pop_in_order(PopKind::Request, &session.ending, reading).await.unwrap_or(Ok(Reply::Nil))
    }
}
