//! Turns a connection's input into commands, and passes each to the pipeline or to the open transaction.
//!
//! Invariant: before a login, only the commands that perform one run, and requests are small.

use super::pipeline::Pipeline;
use super::{failed_reads, open_reads};
use crate::cause::Cause;
use crate::redis::blocked::OUTAGE_MAX;
use crate::redis::session::dramatiq::WorkerCall;
use crate::redis::session::protected_keys::withheld;
use crate::redis::session::workers::WorkerScope;
use crate::redis::session::{Session, pubsub};
use crate::redis::transaction::{self, MultiBlock};
use crate::redis::{outcome, pop, stream_read};
use crate::store::{StoreError, WriteSet};
use anser_resp::{
    Action, Blocking, ConnectionAction, DecodeError, Decoder, Frame, Limits, Protocol, TransactionAction,
};
use bytes::{Bytes, BytesMut};
use std::rc::Rc;
use tokio::time::Instant;

/// The memory of a parsed argument, besides its content.
const ARGUMENT_OVERHEAD_BYTES: usize = 64;
/// The greatest number of keys in a pop or a read of streams, which watches each of them.
const POP_KEYS_MAX: usize = 1024;
const EXEC_REJECTED: &str = "EXECABORT Transaction discarded because of: ";

/// The result of one attempt to dispatch a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dispatched {
    /// A command was taken. Its memory in bytes is also a measure of the work that this took.
    Command(usize),
    /// The next command must wait for running ones.
    Waiting,
    /// The input has no complete command.
    NeedsInput,
}

/// A parsed command.
struct Received {
    action: Action,
    /// Its memory.
    bytes: usize,
    /// When it was read.
    arrival: Instant,
}

pub(super) struct CommandDispatcher {
    session: Rc<Session>,
    decoder: Decoder,
    /// A barrier that waits for the commands before it.
    held: Option<Received>,
    /// The commands since `MULTI`.
    transaction: Option<MultiBlock>,
    /// Whether the newest command may block.
    is_blocking: bool,
    /// Whether the newest command is a barrier, whose targets the session still has.
    has_started_barrier: bool,
    /// The session's writes before the newest barrier.
    writes_before_barrier: u64,
}

impl CommandDispatcher {
    pub(super) fn new(session: Rc<Session>) -> CommandDispatcher {
        let decoder = Decoder::new(Limits::BEFORE_LOGIN);
        CommandDispatcher {
            session,
            decoder,
            held: None,
            transaction: None,
            is_blocking: false,
            has_started_barrier: false,
            writes_before_barrier: 0,
        }
    }

    /// The memory of the commands that have not reached the pipeline.
    pub(super) fn bytes(&self) -> usize {
        self.decoder.held_bytes()
            + self.held.as_ref().map_or(0, |held| held.bytes)
            + self.transaction.as_ref().map_or(0, MultiBlock::bytes)
    }

    /// Whether at least part of a command has been taken from the input and has no place in the pipeline yet.
    pub(super) fn has_command(&self) -> bool {
        self.held.is_some() || self.decoder.held_bytes() > 0
    }

    /// Whether `MULTI` has run, and its `EXEC` has not started.
    pub(super) fn is_in_block(&self) -> bool {
        self.transaction.is_some()
    }

    pub(super) fn is_blocking(&self) -> bool {
        self.is_blocking
    }

    /// The session's writes before the newest command, if that may block.
    pub(super) fn writes_before_blocking(&self) -> Option<u64> {
        self.is_blocking.then_some(self.writes_before_barrier)
    }

    /// Adds the targets of the commands that have not reached the pipeline, including those in `input`.
    pub(super) fn collect_writes(&self, mut input: BytesMut, writes: &mut WriteSet) {
        let session = &self.session;
        let mut database = session.database();
        let mut collect = |action: &Action| match action {
            Action::Connection(ConnectionAction::Select(index)) => database = *index,
            action => session.collect_writes(database, action, writes),
        };
        self.transaction.iter().flat_map(MultiBlock::actions).for_each(&mut collect);
        self.held.iter().for_each(|held| collect(&held.action));
        let mut decoder = self.decoder.clone();
        while let Ok(Some(arguments)) = decoder.decode(&mut input) {
            let Ok(spec) = anser_resp::lookup(&arguments) else { continue };
            if let Ok(action) = spec.parse(&arguments, &|| session.store().now_ms(), session.database()) {
                collect(&action);
            }
        }
    }

    /// Whether `input` is one [enqueue of a worker](WorkerCall::Enqueue), which no command precedes.
    pub(super) fn is_only_worker_enqueue(&self, mut input: BytesMut) -> bool {
        if self.has_command() || self.is_in_block() {
            return false;
        }
        let session = &self.session;
        let Ok(Some(arguments)) = self.decoder.clone().decode(&mut input) else { return false };
        let Ok(spec) = anser_resp::lookup(&arguments) else { return false };
        let action = spec.parse(&arguments, &|| session.store().now_ms(), session.database());
        let Ok(Action::Script(action)) = action else { return false };
        input.is_empty() && session.worker_call(&action) == Some(WorkerCall::Enqueue)
    }

    /// Dispatches the next command, if possible. `arrival` is the time at which `input` was read.
    pub(super) fn next(
        &mut self,
        input: &mut BytesMut,
        arrival: Instant,
        pipeline: &mut Pipeline,
    ) -> Result<Dispatched, DecodeError> {
        if pipeline.is_idle()
            && let Some(barrier) = self.held.take()
        {
            self.start_barrier(barrier, pipeline);
            return Ok(Dispatched::Command(ARGUMENT_OVERHEAD_BYTES));
        }
        if self.held.is_some() || !pipeline.has_room() {
            return Ok(Dispatched::Waiting);
        }
        self.is_blocking = false;
        if std::mem::take(&mut self.has_started_barrier) {
            self.session.barrier_writes.take();
        }
        let is_logged_in = self.session.is_logged_in();
        self.decoder.set_limits(if is_logged_in { Limits::AFTER_LOGIN } else { Limits::BEFORE_LOGIN });
        let Some(arguments) = self.decoder.decode(input)? else { return Ok(Dispatched::NeedsInput) };
        self.session.store().metrics().commands(1);
        let parsed = self.parse(&arguments);
        let mut bytes: usize =
            arguments.iter().map(|argument| ARGUMENT_OVERHEAD_BYTES + argument.len()).sum();
        // The reply of `COMMAND` is far larger than its arguments.
        if let Ok(Action::Reply(frame)) = &parsed {
            bytes += outcome::frame_bytes(frame);
        }
        match (parsed, &mut self.transaction) {
            (Ok(action), Some(transaction)) if transaction::is_queued(&action) => {
                pipeline.reply(transaction.queue(&self.session, action, bytes));
            }
            (Err(error) | Ok(Action::Reply(error)), None) if is_named(&arguments, "watch") => {
                self.session.has_failed_watch.set(true);
                self.held = Some(Received { action: Action::Reply(error), bytes, arrival });
            }
            (Ok(action), _) => self.dispatch(Received { action, bytes, arrival }, pipeline),
            (Err(Frame::Error(error)), transaction) if is_named(&arguments, "exec") => {
                // As in Redis, even a rejected `EXEC` ends the transaction.
                *transaction = None;
                self.session.unwatch();
                let why = if error.code() == b"ERR" { error.message() } else { &error.text };
                pipeline.reply(Frame::error_of(error.class, [EXEC_REJECTED.as_bytes(), why].concat()));
            }
            (Err(error), transaction) => {
                transaction.iter_mut().for_each(|block| block.abort(&error));
                pipeline.reply(error);
            }
        }
        if let Some(block) = &mut self.transaction {
            pipeline.note_refused_reads(&block.take_refused());
        }
        Ok(Dispatched::Command(bytes))
    }

    /// The next command begins at this position of the input. The client's pipeline may have ended there.
    pub(super) fn note_boundary(&self, position: u64, pipeline: &mut Pipeline) {
        if pipeline.has_room() && !self.has_command() {
            let is_in_block = self.transaction.is_some();
            pipeline.failed_reads.note_boundary(position, is_in_block, &self.session.protected_keys);
        }
    }

    /// Fails with the errors that abort a transaction. Any other error is the action's reply.
    fn parse(&self, arguments: &[Bytes]) -> Result<Action, Frame> {
        let spec = anser_resp::lookup(arguments)?;
        let store = self.session.store();
        let parse = || {
            let parsed = spec.parse(arguments, &|| store.now_ms(), self.session.database());
            let action = parsed.unwrap_or_else(Action::Reply);
            let is_restricted =
                self.session.client.is_subscribed() && self.session.protocol() == Protocol::Resp2;
            if is_restricted { pubsub::commands::restrict(spec, action) } else { action }
        };
        if spec.is_allowed_before_login() {
            return Ok(parse());
        }
        let caller = self.session.caller().map_err(|_| Frame::error("NOAUTH Authentication required."))?;
        let action = parse();
        self.session.check_port(spec, &action)?;
        self.session.note_command(&action);
        // Commands on keys get this check together with that of their grant, and `SELECT` when it runs.
        if !matches!(
            action,
            Action::Key { .. } | Action::Keys { .. } | Action::Connection(ConnectionAction::Select(_))
        ) {
            store.check_caller(&caller).map_err(|error| error.frame())?;
            // Load balancers and connection pools use it as a health check.
            if is_named(arguments, "ping") && !store.is_serving() {
                return Err(StoreError::NotReady.frame());
            }
        }
        let (keys, keys_max) = match &action {
            Action::Keys { parts, .. } => (parts.len(), outcome::COMMAND_KEYS_MAX),
            Action::StreamRead(read) => (read.parts.len(), POP_KEYS_MAX),
            Action::Pop(pop) => (pop.keys.len(), POP_KEYS_MAX),
            Action::Compound { compound, .. } => (compound.keys().len(), outcome::COMMAND_KEYS_MAX),
            Action::Reply(_)
            | Action::Key { .. }
            | Action::Keyspace(_)
            | Action::Transaction(_)
            | Action::Script(_)
            | Action::Publish(_)
            | Action::Connection(_) => return Ok(action),
        };
        if keys > keys_max {
            return Err(Cause::Limit.frame(format!("this command takes at most {keys_max} keys; split it")));
        }
        Ok(action)
    }

    fn dispatch(&mut self, received: Received, pipeline: &mut Pipeline) {
        let Received { action, bytes, arrival } = received;
        match action {
            Action::Publish(publication) if pipeline.is_idle() || pipeline.has_publications() => {
                pipeline.add_publication(publication, bytes, arrival)
            }
            _ if pipeline.has_publications() => self.held = Some(Received { action, bytes, arrival }),
            Action::Key { key, command, render } => pipeline.add_command(key, command, render, arrival),
            Action::Keys { parts, combine } => pipeline.add_parts(parts, combine, arrival),
            // In a linearizable keyspace a script may use any key, so it must run alone.
            Action::Script(action) if !self.session.is_linearizable() => {
                match transaction::cached_call(&self.session, action) {
                    Ok((key, call)) => pipeline.add_script(key, call, arrival),
                    Err(action) => {
                        self.held = Some(Received { action: Action::Script(action), bytes, arrival })
                    }
                }
            }
            Action::Reply(_)
            | Action::Pop(_)
            | Action::StreamRead(_)
            | Action::Compound { .. }
            | Action::Script(_)
            | Action::Keyspace(_)
            | Action::Transaction(_)
            | Action::Publish(_)
            | Action::Connection(_) => {
                self.held = Some(Received { action, bytes, arrival });
            }
        }
    }

    /// Starts a barrier, unless it may remove data that the pipeline has failed to read.
    fn start_barrier(&mut self, barrier: Received, pipeline: &mut Pipeline) {
        // Commands that only waited for publications are no barriers, and are withheld in their lanes.
        if let Action::Key { .. } | Action::Keys { .. } | Action::Publish(_) = barrier.action {
            return self.dispatch(barrier, pipeline);
        }
        let actions = self.actions_of(&barrier.action);
        let protected = &self.session.protected_keys;
        let mut read_keys = open_reads::keys_read_by(actions);
        if actions.iter().any(|action| failed_reads::forbids(protected, action)) {
            // It now fails to read or copy its own keys. That does not prolong the pipeline, or the commands
            // of a shared connection could withhold each other for ever.
            read_keys.drain().for_each(|key| protected.add(&key));
            let Some(block) = &mut self.transaction else { return pipeline.reply(withheld().frame()) };
            block.refuse(&withheld());
        }
        self.note_barrier(&barrier.action);
        self.run_barrier(barrier, pipeline);
        pipeline.note_barrier_read(read_keys);
    }

    fn run_barrier(&mut self, barrier: Received, pipeline: &mut Pipeline) {
        let Received { action, bytes, arrival } = barrier;
        let session = self.session.clone();
        let start_by = session.waits.start_by(arrival);
        let scope = WorkerScope::of_barrier(&action);
        match action {
            Action::Reply(frame) => pipeline.reply(frame),
            Action::Key { .. } | Action::Keys { .. } | Action::Publish(_) => {
                unreachable!("such a command is dispatched")
            }
            Action::StreamRead(mut read) => {
                self.is_blocking = read.blocking != Blocking::No;
                self.add_ordered_barrier(bytes, scope, start_by, pipeline, async move |session| {
                    stream_read::run(session, &mut read, arrival).await
                });
            }
            Action::Pop(pop) => {
                self.is_blocking = pop.blocking != Blocking::No;
                self.add_ordered_barrier(bytes, scope, start_by, pipeline, async move |session| {
                    pop::run(session, &pop, arrival).await
                });
            }
            Action::Compound { compound, blocking } => {
                self.is_blocking = blocking != Blocking::No;
                self.add_ordered_barrier(bytes, scope, start_by, pipeline, async move |session| {
                    pop::run_compound(session, compound, blocking, arrival).await
                });
            }
            Action::Keyspace(action) => {
                self.add_ordered_barrier(bytes, scope, start_by, pipeline, async move |session| {
                    Ok(session.run_on_keyspace(action, session.waits.start_by(arrival)).await)
                })
            }
            Action::Transaction(action) => self.control_transaction(action, bytes, arrival, pipeline),
            Action::Script(action) => match session.worker_call(&action) {
                Some(kind) => pipeline.add_barrier(bytes, async move {
                    transaction::run_worker_call(&session, kind, action, arrival).await
                }),
                None => self.add_ordered_barrier(bytes, scope, start_by, pipeline, async move |session| {
                    Ok(transaction::run_script_action(session, action, session.waits.start_by(arrival)).await)
                }),
            },
            Action::Connection(action) => {
                if action == ConnectionAction::Reset {
                    self.transaction = None;
                }
                pipeline.add_barrier(bytes, async move { session.run(action).await });
            }
        }
    }

    /// The commands that a barrier runs.
    fn actions_of<'a>(&'a self, barrier: &'a Action) -> &'a [Action] {
        match (barrier, &self.transaction) {
            (Action::Transaction(TransactionAction::Exec), Some(block)) => block.actions(),
            _ => std::slice::from_ref(barrier),
        }
    }

    /// Records the targets of a barrier that is about to start.
    fn note_barrier(&mut self, barrier: &Action) {
        let mut writes = WriteSet::default();
        for action in self.actions_of(barrier) {
            self.session.collect_writes(self.session.database(), action, &mut writes);
        }
        self.session.barrier_writes.replace(writes);
        self.has_started_barrier = true;
        self.writes_before_barrier = self.session.writes();
    }

    /// Starts a barrier that may write, once the abandoned writes to its keys have ended.
    fn add_ordered_barrier(
        &self,
        bytes: usize,
        scope: WorkerScope,
        start_by: Instant,
        pipeline: &mut Pipeline,
        run: impl AsyncFnOnce(&Session) -> Result<Frame, StoreError> + 'static,
    ) {
        let session = self.session.clone();
        let is_blocking = self.is_blocking;
        pipeline.add_barrier(bytes, async move {
            let ordered = async {
                if session.store().may_have_abandoned_writes() {
                    Box::pin(outwait_abandoned(&session, is_blocking, scope, start_by)).await?;
                }
                run(&session).await
            };
            ordered.await.unwrap_or_else(|error| error.frame())
        });
    }

    fn control_transaction(
        &mut self,
        action: TransactionAction,
        bytes: usize,
        arrival: Instant,
        pipeline: &mut Pipeline,
    ) {
        let session = self.session.clone();
        let frame = match (action, self.transaction.is_some()) {
            (TransactionAction::Multi, true) => Frame::error("ERR MULTI calls can not be nested"),
            (TransactionAction::Multi, false) => {
                self.transaction = Some(MultiBlock::begin(&session));
                Frame::OK
            }
            (TransactionAction::Exec, _) => match self.transaction.take() {
                Some(transaction) => {
                    return pipeline.add_barrier(transaction.bytes(), async move {
                        transaction.exec(&session, arrival).await
                    });
                }
                None => Frame::error("ERR EXEC without MULTI"),
            },
            (TransactionAction::Discard, false) => Frame::error("ERR DISCARD without MULTI"),
            (TransactionAction::Discard, true) | (TransactionAction::Unwatch, _) => {
                self.transaction = None;
                session.unwatch();
                Frame::OK
            }
            (TransactionAction::Watch(_), true) => Frame::error("ERR WATCH inside MULTI is not allowed"),
            (TransactionAction::Watch(keys), false) => {
                let start_by = session.waits.start_by(arrival);
                return pipeline
                    .add_barrier(bytes, async move { transaction::watch(&session, &keys, start_by).await });
            }
        };
        pipeline.reply(frame);
    }
}

fn is_named(arguments: &[Bytes], command: &str) -> bool {
    arguments.first().is_some_and(|name| name.eq_ignore_ascii_case(command.as_bytes()))
}

/// Waits for the abandoned writes to the keys of a barrier. One that is in doubt lasts as long as an outage.
async fn outwait_abandoned(
    session: &Session,
    is_blocking: bool,
    scope: WorkerScope,
    start_by: Instant,
) -> Result<(), StoreError> {
    let attempt = async |start_by| outwait_abandoned_once(session, is_blocking, start_by).await;
    let waiting = async {
        let result = attempt(start_by).await;
        if scope == WorkerScope::Host { session.repeat_for_worker(result, attempt).await } else { result }
    };
    if is_blocking { pop::note_outage(session, waiting).await } else { waiting.await }
}

async fn outwait_abandoned_once(
    session: &Session,
    is_blocking: bool,
    start_by: Instant,
) -> Result<(), StoreError> {
    if !is_blocking {
        let attempt = async |start_by| session.outwait_abandoned_for_barrier(start_by).await;
        return session.repeat_after_stall(attempt(start_by).await, attempt).await;
    }
    // It waits as in an outage, since its worker might exit on an error.
    session.outwait_abandoned_patiently(start_by, OUTAGE_MAX).await
}
