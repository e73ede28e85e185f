//! Turns a connection's input into commands, and passes each to the pipeline or to the open transaction.
//!
//! Invariant: before a login, only the commands that perform one run, and requests are small.

use super::pipeline::Pipeline;
use crate::cause::Cause;
use crate::redis::session::{Session, pubsub};
use crate::redis::transaction::{self, MultiBlock};
use crate::redis::{outcome, pop, stream_read};
use crate::store::StoreError;
use anser_resp::{
    Action, Blocking, ConnectionAction, DecodeError, Decoder, Frame, Limits, Protocol, ScriptAction,
    TransactionAction,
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
}

impl CommandDispatcher {
    pub(super) fn new(session: Rc<Session>) -> CommandDispatcher {
        let decoder = Decoder::new(Limits::BEFORE_LOGIN);
        CommandDispatcher { session, decoder, held: None, transaction: None, is_blocking: false }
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

    pub(super) fn is_blocking(&self) -> bool {
        self.is_blocking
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
                transaction.iter_mut().for_each(MultiBlock::abort);
                pipeline.reply(error);
            }
        }
        Ok(Dispatched::Command(bytes))
    }

    /// Fails with the errors that abort a transaction. Any other error is the action's reply.
    fn parse(&self, arguments: &[Bytes]) -> Result<Action, Frame> {
        let spec = anser_resp::lookup(arguments)?;
        let store = self.session.store();
        let parse = || {
            let action =
                spec.parse(arguments, store.now_ms(), self.session.database()).unwrap_or_else(Action::Reply);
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

    fn start_barrier(&mut self, barrier: Received, pipeline: &mut Pipeline) {
        let Received { action, bytes, arrival } = barrier;
        let session = self.session.clone();
        let start_by = session.waits.start_by(arrival);
        match action {
            Action::Reply(frame) => pipeline.reply(frame),
            Action::Key { .. } | Action::Keys { .. } | Action::Publish(_) => {
                self.dispatch(Received { action, bytes, arrival }, pipeline)
            }
            Action::StreamRead(mut read) => {
                self.is_blocking = read.blocking != Blocking::No;
                pipeline.add_barrier(bytes, async move {
                    stream_read::run(&session, &mut read, arrival).await.unwrap_or_else(|error| error.frame())
                });
            }
            Action::Pop(pop) => {
                self.is_blocking = pop.blocking != Blocking::No;
                pipeline.add_barrier(bytes, async move {
                    pop::run(&session, &pop, arrival).await.unwrap_or_else(|error| error.frame())
                });
            }
            Action::Compound { compound, blocking } => {
                self.is_blocking = blocking != Blocking::No;
                pipeline.add_barrier(bytes, async move {
                    pop::run_compound(&session, compound, blocking, arrival)
                        .await
                        .unwrap_or_else(|error| error.frame())
                });
            }
            Action::Keyspace(action) => {
                pipeline.add_barrier(bytes, async move { session.run_on_keyspace(action, start_by).await });
            }
            Action::Transaction(action) => self.control_transaction(action, bytes, arrival, pipeline),
            Action::Script(action) => pipeline.add_barrier(bytes, run_script(session, action, start_by)),
            Action::Connection(action) => {
                if action == ConnectionAction::Reset {
                    self.transaction = None;
                }
                pipeline.add_barrier(bytes, async move { session.run(action).await });
            }
        }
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

async fn run_script(session: Rc<Session>, action: ScriptAction, start_by: Instant) -> Frame {
    transaction::run_script_action(&session, action, start_by).await
}
