//! Sends a connection's commands on one key, and records what its later commands must know about the result.

use super::libraries::{deletes_huey_revocation, is_bookkeeping, is_huey_queue, is_rq_queue, is_worker_key};
use super::removals::{Sequel, is_push, takes_job};
use super::workers::is_safe_to_resend;
use super::{Session, unexpected_reply};
use crate::auth::Caller;
use crate::redis::outcome;
use crate::store::{
    BatchTime, ClientPresence, Executed, FirstAttempt, KeepReply, KeyCommands, Keyspace, Persistence,
    ReplySlot, SLOW_WRITE_MIN, StoreError,
};
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_proto::Body;
use anser_proto::drivers::retry::Attempt;
use std::time::Duration;
use tokio::time::Instant;

type RequestResult = Result<Vec<Reply>, StoreError>;

/// A request that the session has allowed to start.
struct AllowedRequest {
    caller: Caller,
    keyspace: Keyspace,
    started: Instant,
    start_by: Instant,
    bytes: usize,
    is_write: bool,
    /// Whether it writes to a collection that is being filled.
    is_bulk: bool,
    /// Whether it is linearizable, and [takes a job](takes_job).
    takes_job: bool,
    /// Whether that is a task of Huey.
    takes_task: bool,
    /// Whether that is a job of RQ.
    takes_rq_job: bool,
    /// Whether it is linearizable, and [deletes a revocation](deletes_huey_revocation).
    deletes_revocation: bool,
    sequel: Sequel,
    /// Whether it passes a quota, and may use the room for moves on nearly full disks.
    is_move: bool,
    pushes_due_job: bool,
    /// Whether it is a linearizable write of RQ or Huey, or Celery's [bookkeeping](is_bookkeeping), from the
    /// host of a worker.
    is_worker_write: bool,
}

/// A request that was [sent at once](Session::send_at_once).
pub(crate) struct SentRequest {
    request: AllowedRequest,
    first: FirstAttempt,
}

impl Session {
    /// Executes checked commands as one request, unless it cannot start by `start_by`. Returns one reply per
    /// command.
    pub(crate) fn execute(
        &self,
        key: Key,
        commands: Vec<Command>,
        start_by: Instant,
    ) -> impl Future<Output = RequestResult> {
        self.execute_persistently(key, commands, start_by, Persistence::after(start_by))
    }

    /// Like [`Session::execute`], with other limits on the repetitions of a write in doubt.
    pub(crate) fn execute_persistently(
        &self,
        key: Key,
        commands: Vec<Command>,
        start_by: Instant,
        persistence: Persistence<'_>,
    ) -> impl Future<Output = RequestResult> {
        self.execute_sequel(Sequel::Nothing, key, commands, start_by, persistence)
    }

    /// Like [`Session::execute_persistently`], for a write that was classified at its arrival. Its waits may
    /// have postponed `start_by` so far that it no longer seems to follow its removal.
    pub(super) async fn execute_sequel(
        &self,
        sequel: Sequel,
        key: Key,
        commands: Vec<Command>,
        start_by: Instant,
        persistence: Persistence<'_>,
    ) -> RequestResult {
        let request = self.allow(sequel, &key, &commands, start_by, Instant::now())?;
        self.count_write(&request);
        let _timer = self.watch_huey_request(&key);
        let AllowedRequest { caller, keyspace, .. } = &request;
        let has_client = || self.is_reply_awaited(request.sequel);
        let presence = || self.presence();
        let persistence = self.complete(persistence, &request, &commands, &has_client, &presence);
        let result =
            self.store().execute_persistently(caller, keyspace, key, commands, start_by, persistence).await;
        self.record_result(&request, result, Instant::now())
    }

    /// Executes one checked command.
    pub(crate) async fn execute_one(
        &self,
        key: &Key,
        command: Command,
        start_by: Instant,
    ) -> Result<Reply, StoreError> {
        self.execute(key.clone(), vec![command], start_by).await?.pop().ok_or_else(unexpected_reply)
    }

    /// Starts [`Session::execute_in_order`] without a future, if nothing has to be awaited first. The caller
    /// passes the reply that arrives in `slot` to [`Session::conclude`].
    pub(crate) fn send_at_once(
        &self,
        key: &Key,
        commands: &[Command],
        start_by: Instant,
        time: &BatchTime,
        slot: ReplySlot,
    ) -> Option<SentRequest> {
        let request = self.allow(Sequel::Nothing, key, commands, start_by, time.instant).ok()?;
        // A move or a kept reply needs its extension from the first attempt on.
        let needs_extension = request.is_move || request.is_worker_write;
        if needs_extension || (request.is_write && self.store().may_have_abandoned_writes()) {
            return None;
        }
        let first = self.store().send_at_once(request.of(key, commands), time, slot)?;
        self.count_write(&request);
        Some(SentRequest { request, first })
    }

    /// The result of a sent request of `count` commands, or else the failure for [`Session::resume`].
    pub(crate) fn conclude(
        &self,
        sent: &SentRequest,
        reply: Option<Body>,
        count: usize,
        now: Instant,
    ) -> Result<RequestResult, Box<Attempt>> {
        let result = self.store().read_first_reply(reply, count)?;
        Ok(self.record_result(&sent.request, result, now))
    }

    /// Continues a sent request after the failure of its first attempt. See [`Session::execute_in_order`] for
    /// `is_awaited`.
    pub(crate) async fn resume(
        &self,
        SentRequest { request, first }: SentRequest,
        failure: Attempt,
        key: &Key,
        commands: &[Command],
        is_awaited: Option<&dyn Fn() -> bool>,
    ) -> RequestResult {
        let _timer = self.watch_huey_request(key);
        let has_client = || self.is_reply_awaited(request.sequel);
        let presence = || self.presence();
        let persistence = match is_awaited {
            Some(is_awaited) => Persistence::patient(request.start_by, is_awaited),
            None => Persistence::after(request.start_by),
        };
        let persistence = self.complete(persistence, &request, commands, &has_client, &presence);
        let result = self.store().resume(request.of(key, commands), first, failure, persistence).await;
        self.record_result(&request, result, Instant::now())
    }

    /// Whether the gateway goes on asking for the kept reply of a write in doubt.
    fn is_reply_awaited(&self, sequel: Sequel) -> bool {
        if self.outlasts_client(sequel) {
            self.record_outlasting_write();
            return true;
        }
        !self.parted.is_cancelled()
    }

    /// Adds what the connection knows to the limits of a request.
    fn complete<'a>(
        &self,
        persistence: Persistence<'a>,
        request: &AllowedRequest,
        commands: &[Command],
        has_client: &'a dyn Fn() -> bool,
        presence: &'a dyn Fn() -> ClientPresence,
    ) -> Persistence<'a> {
        // A write in doubt may well have been applied, so only one that is safe to send again waits.
        let is_of_worker = request.is_write
            && request.keyspace.is_linearizable
            && commands.iter().all(is_safe_to_resend)
            && self.is_known_connected()
            && self.is_on_worker_host();
        let keep_reply = match persistence.keep_reply {
            KeepReply::IfNeeded if request.is_worker_write => KeepReply::Always,
            chosen => chosen,
        };
        Persistence {
            keep_reply,
            has_client: persistence.has_client.or(Some(has_client)),
            presence: Some(presence),
            is_patient: persistence.is_patient
                || is_of_worker
                || (request.sequel != Sequel::Nothing && self.is_known_connected()),
            is_move: persistence.is_move || request.is_move,
            ..persistence
        }
    }

    fn allow(
        &self,
        earlier_sequel: Sequel,
        key: &Key,
        commands: &[Command],
        start_by: Instant,
        started: Instant,
    ) -> Result<AllowedRequest, StoreError> {
        if started >= start_by {
            return Err(StoreError::WaitedTooLong);
        }
        let returns_data = |command: &Command| command.is_read() || command.hands_over_data();
        if self.is_backlogged.get() && commands.iter().any(returns_data) {
            return Err(outcome::unread_replies());
        }
        let caller = self.caller()?;
        let keyspace = self.keyspace()?;
        if keyspace.is_linearizable {
            self.record_used_key(key.as_bytes());
        }
        let is_write = !commands.iter().all(Command::is_read);
        let bytes = commands.iter().map(Command::payload_bytes).sum();
        let is_bulk = is_write && self.store().is_being_filled(&keyspace, key);
        let is_linearizable_write = is_write && keyspace.is_linearizable;
        let takes_job = is_linearizable_write && commands.iter().any(takes_job);
        let takes_task = takes_job && is_huey_queue(key);
        if takes_task {
            self.check_huey_pop(keyspace.id, key)?;
        }
        let sequel = match is_linearizable_write.then(|| self.sequel_of(key, commands, start_by)) {
            None | Some(Sequel::Nothing) => earlier_sequel,
            Some(sequel) => sequel,
        };
        let is_move = sequel.is_move() || (is_linearizable_write && self.supports_worker(key, commands));
        let deletes_revocation =
            is_linearizable_write && matches!(commands, [command] if deletes_huey_revocation(key, command));
        let is_worker_write =
            is_linearizable_write && (is_worker_key(key) || is_bookkeeping(key)) && self.is_on_worker_host();
        Ok(AllowedRequest {
            caller,
            keyspace,
            started,
            start_by,
            bytes,
            is_write,
            is_bulk,
            takes_job,
            takes_task,
            takes_rq_job: takes_job && is_rq_queue(key),
            deletes_revocation,
            sequel,
            is_move,
            pushes_due_job: sequel == Sequel::DueJob && commands.iter().any(is_push),
            is_worker_write,
        })
    }

    fn count_write(&self, request: &AllowedRequest) {
        self.writes.update(|writes| writes + u64::from(request.is_write));
    }

    #[cold]
    fn record_slow_success(&self, request: &AllowedRequest, time: Duration) {
        if request.is_write && request.keyspace.is_linearizable {
            self.store().record_write_time(time, request.bytes);
        }
        self.excuse_slow_success(time);
    }

    fn record_result(
        &self,
        request: &AllowedRequest,
        result: Result<Executed, StoreError>,
        now: Instant,
    ) -> RequestResult {
        let durable = match &result {
            Ok(executed) => {
                if request.is_bulk {
                    // The commands behind it have waited for backpressure, which is no failure.
                    self.waits.restart();
                } else if self.removals.waiting_writes.get() == 0 || self.is_known_waiting() {
                    // After an outage, any other client may have given up on those commands (I-403).
                    self.waits.record_success_at(now, request.started, request.bytes);
                    if now >= request.started + SLOW_WRITE_MIN {
                        self.record_slow_success(request, now - request.started);
                    }
                }
                if request.takes_job {
                    self.record_taking(&executed.replies);
                }
                if request.takes_task {
                    self.record_popped_task(&executed.replies);
                }
                if request.takes_rq_job {
                    self.record_rq_pop(matches!(executed.replies[..], [Reply::Items(_)]));
                }
                if request.deletes_revocation {
                    self.record_deleted_revocation(&executed.replies);
                }
                if request.pushes_due_job {
                    self.record_queued_job();
                }
                request.is_write.then_some(executed.durable)
            }
            Err(error) if error.is_unknown() => Some(0),
            Err(_) => {
                self.writes.update(|writes| writes - u64::from(request.is_write));
                None
            }
        };
        self.durable.set(self.durable.get().into_iter().chain(durable).min());
        Ok(result?.replies)
    }
}

impl SentRequest {
    pub(crate) fn sequel(&self) -> Sequel {
        self.request.sequel
    }
}

impl AllowedRequest {
    fn of<'a>(&'a self, key: &'a Key, commands: &'a [Command]) -> KeyCommands<'a> {
        KeyCommands { caller: &self.caller, keyspace: &self.keyspace, key, commands, start_by: self.start_by }
    }
}
