//! Sends the requests of a pipeline, and finds those that have ended.
//!
//! A request is an entry of a table, and its reply arrives in the pipeline's inbox. It gets a future only if
//! it must wait to start, has rules of its own, or fails its first attempt.

use super::{Finished, Pipeline};
use crate::redis::connection::long_write::LongWrite;
use crate::redis::connection::work::Origin;
use crate::redis::outages::OutageWait;
use crate::redis::session::removals::Sequel;
use crate::redis::session::workers::WorkerScope;
use crate::redis::session::{SentRequest, Session};
use crate::store::{BatchTime, ReplyInbox, StoreError};
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_proto::drivers::retry::Attempt;
use slab::Slab;
use std::rc::Rc;
use std::slice;
use std::task::Context;
use tokio::time::Instant;

/// An idle connection keeps the memory for this many requests.
const IDLE_REQUESTS_MAX: usize = 4;

/// The commands of one request, and where their replies go.
pub(super) struct CommandGroup {
    pub key: Key,
    pub commands: Vec<Command>,
    pub origins: Vec<Origin>,
}

impl CommandGroup {
    fn attempt(
        &self,
        session: &Session,
        sequel: Sequel,
        start_by: Instant,
    ) -> impl Future<Output = Result<Vec<Reply>, StoreError>> {
        session.execute_in_order(sequel, self.key.clone(), self.commands.clone(), start_by, None)
    }

    /// Ends the request with `result`, unless it outwaits the stall, long lock or outage behind its error.
    async fn finish(
        self,
        session: &Session,
        mut sequel: Sequel,
        mut result: Result<Vec<Reply>, StoreError>,
    ) -> Finished {
        if let Err(error) = &result {
            session.note_huey_failure(&self.key, error);
            if sequel == Sequel::Nothing
                && result.as_ref().is_err_and(StoreError::is_refused_addition)
                && Box::pin(session.adopt_held_task(&self.key, &self.commands)).await
            {
                sequel = Sequel::ReturnedJob;
                result =
                    Box::pin(self.attempt(session, sequel, session.waits.start_by(Instant::now()))).await;
            }
            let attempt = async |start_by| self.attempt(session, sequel, start_by).await;
            // A request that has not started has met no lock, and an overloaded node needs no further peeks.
            let has_started = result.as_ref().err() != Some(&StoreError::WaitedTooLong);
            let suspects = if has_started { slice::from_ref(&self.key) } else { &[] };
            // Boxed, so that it does not enlarge the future of every request.
            result = Box::pin(session.repeat_after_delay(suspects, result, attempt)).await;
            if let Some(write) = self.origins.iter().find(|origin| origin.is_write) {
                let start_by = session.waits.start_by(write.arrival);
                let wait = OutageWait::new(session, WorkerScope::of(&self.key, &self.commands));
                result = Box::pin(wait.repeat(sequel, start_by, result, attempt)).await;
            } else if session.precedes_burial(&self.key, &self.commands) {
                let wait = OutageWait::new(session, WorkerScope::Nothing);
                let sequel = Sequel::ReadBeforeBurial;
                result = Box::pin(wait.repeat(sequel, Instant::now(), result, attempt)).await;
            } else {
                result = Box::pin(session.repeat_for_worker(result, attempt)).await;
            }
        }
        Finished::Request { group: self, result }
    }
}

/// The requests that await the reply to their first attempt.
#[derive(Default)]
pub(super) struct SentRequests {
    table: Slab<(SentRequest, CommandGroup)>,
    inbox: ReplyInbox,
}

/// The first command of a request that is a part of a long write.
pub(super) struct LongPart {
    /// Its position in the request.
    pub index: usize,
    pub retries: u8,
    pub write: Rc<LongWrite>,
}

impl LongPart {
    /// A request that will run again keeps its place in the window during its pause, which bounds the rate of
    /// attempts.
    async fn finish(
        &self,
        session: &Session,
        group: CommandGroup,
        result: Result<Vec<Reply>, StoreError>,
    ) -> Finished {
        if let Err(error) = &result {
            self.write.pause(session, error, self.retries).await;
        }
        Finished::Request { group, result }
    }
}

impl Pipeline {
    /// Whether no request, script or barrier is running.
    pub(super) fn is_nothing_running(&self) -> bool {
        self.sent.table.is_empty() && self.tasks.is_empty()
    }

    /// The number of running requests, scripts and barriers.
    pub(super) fn running(&self) -> usize {
        self.sent.table.len() + self.tasks.len()
    }

    pub(super) fn send(&mut self, group: CommandGroup, start_by: Instant, time: &BatchTime) {
        let slot = self.sent.inbox.slot(self.sent.table.vacant_key());
        if let Some(sent) = self.session.send_at_once(&group.key, &group.commands, start_by, time, slot) {
            self.sent.table.insert((sent, group));
            return;
        }
        if let Some(part) = self.long_part(&group.origins) {
            return self.execute_long_part(part, group, start_by);
        }
        let session = self.session.clone();
        self.tasks.push(async move {
            let sequel = session.sequel_of(&group.key, &group.commands, start_by);
            let _job_write = (sequel != Sequel::Nothing).then(|| session.begin_job_write());
            let result = group.attempt(&session, sequel, start_by).await;
            group.finish(&session, sequel, result).await
        });
    }

    /// Some work that has ended. After `None`, `cx` is woken when other work can advance. `now` caches the
    /// time for the replies that are collected together.
    pub(super) fn poll_finished(
        &mut self,
        cx: &mut Context<'_>,
        now: &mut Option<Instant>,
    ) -> Option<Finished> {
        while !self.sent.table.is_empty()
            && let Some((index, reply)) = self.sent.inbox.poll(cx)
        {
            let (sent, group) = self.sent.table.remove(index);
            if self.sent.table.is_empty() && self.sent.table.capacity() > IDLE_REQUESTS_MAX {
                self.sent = SentRequests::default();
            }
            let now = *now.get_or_insert_with(Instant::now);
            let failure = match self.session.conclude(&sent, reply, group.commands.len(), now) {
                Ok(result) => return Some(Finished::Request { group, result }),
                Err(failure) => failure,
            };
            if let Some(part) = self.long_part(&group.origins) {
                self.resume_long_part(part, group, sent, *failure);
                continue;
            }
            let session = self.session.clone();
            self.tasks.push(async move {
                let sequel = sent.sequel();
                let _job_write = (sequel != Sequel::Nothing).then(|| session.begin_job_write());
                let result = session.resume(sent, *failure, &group.key, &group.commands, None).await;
                group.finish(&session, sequel, result).await
            });
        }
        self.tasks.poll(cx)
    }

    pub(super) fn long_part(&mut self, origins: &[Origin]) -> Option<LongPart> {
        origins.iter().enumerate().find_map(|(index, origin)| {
            let retries = origin.retries?;
            Some(LongPart { index, retries, write: Rc::clone(self.replies.long_write(origin.ticket)?) })
        })
    }

    #[cold]
    fn execute_long_part(&mut self, part: LongPart, group: CommandGroup, start_by: Instant) {
        let session = self.session.clone();
        self.tasks.push(async move {
            let is_awaited = || part.write.is_awaited(&session);
            let key = group.key.clone();
            let commands = group.commands.clone();
            let result =
                session.execute_in_order(Sequel::Nothing, key, commands, start_by, Some(&is_awaited)).await;
            part.finish(&session, group, result).await
        });
    }

    #[cold]
    fn resume_long_part(&mut self, part: LongPart, group: CommandGroup, sent: SentRequest, failure: Attempt) {
        let session = self.session.clone();
        self.tasks.push(async move {
            let is_awaited = || part.write.is_awaited(&session);
            let result = session.resume(sent, failure, &group.key, &group.commands, Some(&is_awaited)).await;
            part.finish(&session, group, result).await
        });
    }
}
