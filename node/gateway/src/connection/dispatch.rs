//! Turns a connection's input into commands, and passes each to the pipeline or to the open transaction.
//!
//! Invariant: before a login, only the commands that perform one run, and requests are small.

use super::pipeline::Pipeline;
use crate::session::Session;
use crate::transaction::{self, Transaction};
use crate::{keyspace, outcome, pop, script};
use anser_resp::{
    Action, Blocking, ConnectionAction, DecodeError, Decoder, Frame, Limits, ScriptAction, TransactionAction,
};
use bytes::{Bytes, BytesMut};
use std::rc::Rc;

/// The memory of a parsed argument, besides its content.
const ARGUMENT_OVERHEAD_BYTES: usize = 64;
/// The greatest number of keys in one command, and in a pop, which polls each of them.
const KEYS_MAX: usize = 100_000;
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

pub(super) struct Dispatcher {
    session: Rc<Session>,
    decoder: Decoder,
    /// A barrier that waits for the commands before it, and its memory.
    held: Option<(Action, usize)>,
    /// The commands since `MULTI`.
    transaction: Option<Transaction>,
    /// Whether the newest command is a blocking pop.
    is_blocking: bool,
}

impl Dispatcher {
    pub(super) fn new(session: Rc<Session>) -> Dispatcher {
        let decoder = Decoder::new(Limits::BEFORE_LOGIN);
        Dispatcher { session, decoder, held: None, transaction: None, is_blocking: false }
    }

    /// The memory of the commands that have not reached the pipeline.
    pub(super) fn bytes(&self) -> usize {
        self.decoder.held_bytes()
            + self.held.as_ref().map_or(0, |(_, bytes)| *bytes)
            + self.transaction.as_ref().map_or(0, Transaction::bytes)
    }

    /// Whether at least part of a command has been taken from the input and has no place in the pipeline yet.
    pub(super) fn has_command(&self) -> bool {
        self.held.is_some() || self.decoder.held_bytes() > 0
    }

    pub(super) fn is_blocking(&self) -> bool {
        self.is_blocking
    }

    /// Dispatches the next command, if possible.
    pub(super) fn next(
        &mut self,
        input: &mut BytesMut,
        pipeline: &mut Pipeline,
    ) -> Result<Dispatched, DecodeError> {
        if let Some((action, bytes)) = self.held.take_if(|_| pipeline.is_idle()) {
            self.start_barrier(action, bytes, pipeline);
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
            (Ok(action), _) => self.dispatch(action, bytes, pipeline),
            (Err(Frame::Error(text)), transaction) if is_exec(&arguments) => {
                // As in Redis, even a rejected `EXEC` ends the transaction.
                *transaction = None;
                self.session.watch.take();
                let why = text.strip_prefix(b"ERR ").unwrap_or(&text[..]);
                pipeline.reply(Frame::error([EXEC_REJECTED.as_bytes(), why].concat()));
            }
            (Err(error), transaction) => {
                transaction.iter_mut().for_each(Transaction::abort);
                pipeline.reply(error);
            }
        }
        Ok(Dispatched::Command(bytes))
    }

    /// Fails with the errors that abort a transaction. Any other error is the action's reply.
    fn parse(&self, arguments: &[Bytes]) -> Result<Action, Frame> {
        let (spec, store) = (anser_resp::lookup(arguments)?, self.session.store());
        if spec.is_allowed_before_login() {
            return Ok(spec.parse(arguments, store.now_ms()).unwrap_or_else(Action::Reply));
        }
        let caller = self.session.caller().map_err(|_| Frame::error("NOAUTH Authentication required."))?;
        let action = spec.parse(arguments, store.now_ms()).unwrap_or_else(Action::Reply);
        // Commands on keys get this check together with that of their grant.
        if !matches!(action, Action::Key { .. } | Action::Keys { .. }) {
            store.check_caller(&caller).map_err(|error| error.frame(true))?;
        }
        let (keys, keys_max) = match &action {
            Action::Keys { parts, .. } => (parts.len(), KEYS_MAX),
            Action::Pop(pop) => (pop.keys.len(), POP_KEYS_MAX),
            Action::Reply(_)
            | Action::Key { .. }
            | Action::Keyspace(_)
            | Action::Transaction(_)
            | Action::Script(_)
            | Action::Connection(_) => return Ok(action),
        };
        if keys > keys_max {
            return Err(Frame::error(format!("ERR this command takes at most {keys_max} keys; split it")));
        }
        Ok(action)
    }

    fn dispatch(&mut self, action: Action, bytes: usize, pipeline: &mut Pipeline) {
        match action {
            Action::Key { key, command, render } => pipeline.add_command(key, command, render),
            Action::Keys { parts, combine } => pipeline.add_parts(parts, combine),
            Action::Script(action) => match script::cached_call(&self.session, action) {
                Ok((key, call)) => pipeline.add_script(key, call),
                Err(action) => self.held = Some((Action::Script(action), bytes)),
            },
            Action::Reply(_)
            | Action::Pop(_)
            | Action::Keyspace(_)
            | Action::Transaction(_)
            | Action::Connection(_) => {
                self.held = Some((action, bytes));
            }
        }
    }

    fn start_barrier(&mut self, action: Action, bytes: usize, pipeline: &mut Pipeline) {
        let session = self.session.clone();
        match action {
            Action::Reply(frame) => pipeline.reply(frame),
            Action::Key { .. } | Action::Keys { .. } => self.dispatch(action, bytes, pipeline),
            Action::Pop(pop) => {
                self.is_blocking = pop.blocking != Blocking::No;
                pipeline.add_barrier(bytes, async move {
                    pop::run(&session, &pop).await.unwrap_or_else(|error| error.frame(true))
                });
            }
            Action::Keyspace(action) => pipeline.add_barrier(bytes, async move {
                match session.caller() {
                    Ok(caller) => {
                        keyspace::run(session.store(), &caller, session.database(), action, true).await
                    }
                    Err(error) => error.frame(true),
                }
            }),
            Action::Transaction(action) => self.control_transaction(action, bytes, pipeline),
            Action::Script(action) => pipeline.add_barrier(bytes, run_script(session, action)),
            Action::Connection(action) => {
                self.transaction.take_if(|_| action == ConnectionAction::Reset);
                pipeline.add_barrier(bytes, async move { session.run(action).await });
            }
        }
    }

    fn control_transaction(&mut self, action: TransactionAction, bytes: usize, pipeline: &mut Pipeline) {
        let session = self.session.clone();
        let frame = match (action, self.transaction.is_some()) {
            (TransactionAction::Multi, true) => Frame::error("ERR MULTI calls can not be nested"),
            (TransactionAction::Multi, false) => {
                self.transaction = Some(Transaction::default());
                Frame::OK
            }
            (TransactionAction::Exec, _) => match self.transaction.take() {
                Some(transaction) => {
                    return pipeline
                        .add_barrier(transaction.bytes(), async move { transaction.exec(&session).await });
                }
                None => Frame::error("ERR EXEC without MULTI"),
            },
            (TransactionAction::Discard, false) => Frame::error("ERR DISCARD without MULTI"),
            (TransactionAction::Discard, true) | (TransactionAction::Unwatch, _) => {
                self.transaction = None;
                session.watch.take();
                Frame::OK
            }
            (TransactionAction::Watch(_), true) => Frame::error("ERR WATCH inside MULTI is not allowed"),
            (TransactionAction::Watch(keys), false) => {
                return pipeline.add_barrier(bytes, async move { transaction::watch(&session, &keys).await });
            }
        };
        pipeline.reply(frame);
    }
}

fn is_exec(arguments: &[Bytes]) -> bool {
    arguments.first().is_some_and(|name| name.eq_ignore_ascii_case(b"exec"))
}

async fn run_script(session: Rc<Session>, action: ScriptAction) -> Frame {
    match script::prepare(&session, action).await {
        Ok(call) => script::run(&session, call).await,
        Err(reply) => reply,
    }
}
