//! Repeats the commands that an outage has made fail, where an error would do more harm than a delay.
//!
//! Invariant (I-425): a command outwaits an outage only within a raised `max_wait`, if it follows a
//! [removal](super::session::removals), or if its client is a [worker](super::session::workers). It is
//! repeated only after a failure without effect, and only while its client is connected or if it stores
//! a job of Sidekiq, Huey or Dramatiq again.

use super::session::Session;
use super::session::removals::Sequel;
use super::session::workers::WorkerScope;
use crate::cause::Cause;
use crate::config::WAIT_MAX_DEFAULT;
use crate::store::{DELAY_WAIT_MAX, StoreError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before a further attempt.
const PAUSE: Duration = Duration::from_millis(250);

/// The waits of one command for the end of an outage.
pub(super) struct OutageWait<'a> {
    session: &'a Session,
    /// Set once the write is known to follow a removal.
    ends_at: Option<Instant>,
    worker_scope: WorkerScope,
    /// Set once the command is known to be a worker's.
    worker_ends_at: Option<Instant>,
}

impl<'a> OutageWait<'a> {
    pub(super) fn new(session: &'a Session, worker_scope: WorkerScope) -> OutageWait<'a> {
        OutageWait { session, ends_at: None, worker_scope, worker_ends_at: None }
    }

    /// Pauses after a write has failed for `cause`. `start_by` is its usual latest start. Returns the latest
    /// start of another attempt, if it gets one.
    pub(super) async fn outwait(
        &mut self,
        cause: Cause,
        sequel: Sequel,
        start_by: Instant,
    ) -> Option<Instant> {
        let session = self.session;
        if !session.is_linearizable() {
            return None;
        }
        if let Some(ends_at) = self.end_after_removal(cause, sequel, start_by) {
            self.pause(ends_at, sequel).await?;
            // Any other client may have given up on the commands behind this write (I-403).
            if session.is_known_waiting() {
                session.waits.restart();
            }
            return Some(session.waits.start_by(Instant::now()));
        }
        if let Some(start_by) = self.outwait_for_worker(cause).await {
            return Some(start_by);
        }
        // An operator who has raised `max_wait` prefers waiting to errors.
        let is_raised = session.store().config().wait_max > WAIT_MAX_DEFAULT;
        if !is_raised || !matches!(cause, Cause::TooFewReplicas | Cause::TimedOut) {
            return None;
        }
        self.pause(start_by, Sequel::Nothing).await.map(|()| start_by)
    }

    /// Like [`OutageWait::outwait`], for a caller that has the error. A worker learns of damage at once.
    pub(super) async fn outwait_error(
        &mut self,
        error: &StoreError,
        sequel: Sequel,
        start_by: Instant,
    ) -> Option<Instant> {
        if error.is_damaged_key() {
            self.note_damage()?;
        }
        self.outwait(error.cause(), sequel, start_by).await
    }

    /// Ends the longer waits of a worker, since a key is damaged. Returns `None` if nothing may wait.
    pub(super) fn note_damage(&mut self) -> Option<()> {
        // Only a repair ends that, and the key's other writers must see their own errors meanwhile.
        self.session.heed_departure();
        self.worker_scope = WorkerScope::Nothing;
        self.session.is_known_connected().then_some(())
    }

    /// Replaces the failed `result` of a write with that of further attempts.
    pub(super) async fn repeat<T>(
        mut self,
        sequel: Sequel,
        start_by: Instant,
        mut result: Result<T, StoreError>,
        mut attempt: impl AsyncFnMut(Instant) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        while let Err(error) = &result
            && let Some(start_by) = self.outwait_error(error, sequel, start_by).await
        {
            result = attempt(start_by).await;
        }
        result
    }

    async fn outwait_for_worker(&mut self, cause: Cause) -> Option<Instant> {
        let session = self.session;
        // A worker sends nothing else while it waits, so an error would shed no load.
        let may_pass = cause == Cause::Overloaded || self.is_outage(cause);
        // RQ stores data before and after each job, and would exit with the job that it has taken.
        let waits_for_room = cause == Cause::DiskFull && session.is_rq_worker();
        if !(may_pass || waits_for_room) || !session.waits_as_worker(self.worker_scope) {
            return None;
        }
        let shared_end = session.record_worker_failure();
        // Slow attempts could look like separate outages.
        let usual_end = *self.worker_ends_at.get_or_insert(shared_end);
        let is_unlimited = waits_for_room || session.waits_without_limit();
        let ends_at = if is_unlimited { Instant::now() + DELAY_WAIT_MAX } else { usual_end };
        self.pause(ends_at, Sequel::Nothing).await?;
        session.waits.restart();
        Some(session.waits.start_by(Instant::now()))
    }

    fn is_outage(&self, cause: Cause) -> bool {
        match cause {
            Cause::TooFewReplicas | Cause::TimedOut | Cause::NotServing => true,
            // Replicas that have just returned are busy. An overloaded node must still shed load.
            Cause::Overloaded => !self.session.store().has_admission_queue(),
            _ => false,
        }
    }

    fn end_after_removal(&mut self, cause: Cause, sequel: Sequel, start_by: Instant) -> Option<Instant> {
        let session = self.session;
        let may_end = match cause {
            // Once its client has left, the write would hold up the pops that free the space.
            Cause::DiskFull if !session.is_known_connected() => false,
            Cause::DiskFull if sequel == Sequel::DueJob => session.removals.holds_due_job.get(),
            Cause::DiskFull => matches!(sequel, Sequel::ReturnedJob | Sequel::JobRecord),
            Cause::Overloaded | Cause::Busy if sequel.has_only_copy() => true,
            _ => self.is_outage(cause),
        };
        if !may_end {
            return None;
        }
        if self.ends_at.is_none() && session.follows_removal(sequel, start_by) {
            self.ends_at = Some(start_by.max(Instant::now() + DELAY_WAIT_MAX));
            session.removals.waiting_writes.update(|count| count + 1);
        }
        // Only the connection limits this wait.
        let is_for_worker = || self.worker_scope != WorkerScope::Nothing && session.waits_without_limit();
        let decides_job = sequel.has_only_copy() || sequel == Sequel::ReadBeforeBurial;
        if self.ends_at.is_some() && (decides_job || is_for_worker()) {
            return Some(Instant::now() + DELAY_WAIT_MAX);
        }
        self.ends_at
    }

    async fn pause(&self, ends_at: Instant, sequel: Sequel) -> Option<()> {
        let may_continue = self.sleep(ends_at, sequel).await;
        // Whatever ends the wait of a worker, it must get no error.
        if self.worker_scope != WorkerScope::Nothing && self.session.is_on_worker_host() {
            self.session.record_worker_failure();
        }
        may_continue.then_some(())
    }

    /// Returns whether another attempt may follow.
    async fn sleep(&self, ends_at: Instant, sequel: Sequel) -> bool {
        let session = self.session;
        if Instant::now() + PAUSE >= ends_at || session.store().is_removed() {
            return false;
        }
        if session.outlasts_client(sequel) {
            session.record_outlasting_write();
            sleep(PAUSE).await;
            return true;
        }
        let stalls = session.store().sockets().detector();
        let last_stall = stalls.last_end();
        session.ending.run_until_cancelled(sleep(PAUSE)).await;
        // After a stall of the process, the connection learns only later that its client has left.
        session.store().outwait_stall().await;
        let may_outlast_stall =
            sequel.is_harmless_when_late() || (stalls.was_brief() && session.is_known_waiting());
        session.is_known_connected() && (stalls.last_end() == last_stall || may_outlast_stall)
    }
}

impl Session {
    /// Like [`OutageWait::repeat`], for an attempt that is safe to repeat. Only a worker waits.
    pub(crate) async fn repeat_for_worker<T>(
        &self,
        mut result: Result<T, StoreError>,
        mut attempt: impl AsyncFnMut(Instant) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut wait = OutageWait::new(self, WorkerScope::Host);
        while let Err(error) = &result
            && !error.is_damaged_key()
            && let Some(start_by) = wait.outwait_for_worker(error.cause()).await
        {
            result = attempt(start_by).await;
        }
        result
    }
}

impl Drop for OutageWait<'_> {
    fn drop(&mut self) {
        if self.ends_at.is_some() {
            self.session.removals.waiting_writes.update(|count| count - 1);
        }
    }
}
