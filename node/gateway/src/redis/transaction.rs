//! `MULTI`, `EXEC` and `WATCH`.
//!
//! Invariant: a transaction's commands on one key take effect together. A command that would break this rule,
//! or that is refused for any other reason, aborts the transaction before anything has run.
//!
//! A transaction is [atomic across keys](atomic) only if its commands, a `WATCH` or `[redis] multi`
//! ask for that. Any other takes one request per key.

pub(super) mod atomic;
pub(super) mod script;
mod stage;

use crate::cause::Cause;
use crate::config::Multi;
use crate::redis::keyspace;
use crate::redis::outcome::Parts;
use crate::redis::retry_codes::Neighbours;
use crate::redis::session::pubsub::{Audience, Outgoing};
use crate::redis::session::{Session, Watch, Watched, unexpected_reply};
use crate::store::{StoreError, transfer_time};
use anser_model::Key;
use anser_model::operation::{COMMANDS_MAX, Command, KeyCommand, Reply, Revision, TRANSACTION_KEYS_MAX};
use anser_model::ring::Permission;
use anser_proto::transaction::Limit;
use anser_resp::{
    Action, ConnectionAction, ErrorClass, Frame, KeyspaceAction, ScriptAction, TransactionAction,
};
use atomic::{Item, Plan};
use foldhash::HashMap;
use futures_util::future::join_all;
use stage::Stage;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The limits on the commands between `MULTI` and `EXEC`.
const QUEUED_MAX: usize = 100_000;
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The memory of a queued command, besides its arguments.
const QUEUED_OVERHEAD_BYTES: usize = 256;
/// The additional time to start a transaction's requests, for each key. Its client gets no reply meanwhile,
/// so progress does not extend it.
const WAIT_PER_KEY: Duration = Duration::from_micros(500);
const DISCARDED: &str = "EXECABORT Transaction discarded because of";
const NO_KEYSPACE_COMMAND: &str = "a command on all keys cannot be atomic; send it outside the transaction";
const NO_SESSION_COMMAND: &str =
    "SELECT, AUTH and HELLO are not allowed in a transaction; send them before MULTI";
const NO_SUBSCRIPTION: &str = "changing subscriptions is not supported in a transaction; do so before MULTI";

/// Whether an action waits for `EXEC` if it follows `MULTI`.
pub(crate) fn is_queued(action: &Action) -> bool {
    match action {
        Action::Transaction(action) => *action == TransactionAction::Unwatch,
        Action::Connection(action) => !matches!(action, ConnectionAction::Quit | ConnectionAction::Reset),
        Action::Reply(_)
        | Action::Key { .. }
        | Action::Keys { .. }
        | Action::Pop(_)
        | Action::Compound { .. }
        | Action::Keyspace(_)
        | Action::Publish(_)
        | Action::Script(_) => true,
    }
}

/// `WATCH`. A failure keeps an earlier watch.
pub(crate) async fn watch(session: &Session, keys: &[Key], start_by: Instant) -> Frame {
    match add_watch(session, keys, start_by).await {
        Ok(()) => Frame::OK,
        Err(error) => {
            session.has_failed_watch.set(true);
            error.frame()
        }
    }
}

async fn add_watch(session: &Session, keys: &[Key], start_by: Instant) -> Result<(), StoreError> {
    let mut watched = match session.watch.borrow().clone() {
        Watch::Nothing => Watched::new(),
        Watch::Keys(watched) => watched,
        Watch::Broken(why) => return refuse(Cause::InvalidRequest, format!("{why}; send UNWATCH first")),
    };
    let added: BTreeSet<&Key> = keys.iter().filter(|key| !watched.contains_key(key)).collect();
    match watched.len() + added.len() {
        ..=1 => {}
        2..=TRANSACTION_KEYS_MAX => session.check_transaction()?,
        _ => return refuse(Cause::Limit, format!("{}; watch fewer", Limit::Keys)),
    }
    let command = Command::Key(KeyCommand::Observe);
    session.check(&command)?;
    let replies = join_all(added.iter().map(|key| session.execute_one(key, command.clone(), start_by))).await;
    for (key, reply) in added.into_iter().zip(replies) {
        let Reply::Observed(revision) = reply? else { return Err(unexpected_reply()) };
        watched.insert(key.clone(), revision);
    }
    session.watch.replace(Watch::Keys(watched));
    Ok(())
}

/// The queued commands of one key.
struct Usage {
    /// The number of keyspace commands before them.
    stage: usize,
    commands: usize,
    payload_bytes: usize,
}

/// The commands between `MULTI` and `EXEC`.
#[derive(Default)]
pub(crate) struct Transaction {
    actions: Vec<Action>,
    keys: HashMap<Key, Usage>,
    /// The number of keyspace commands.
    stage: usize,
    bytes: usize,
    /// Whether a single command needs several keys to be atomic.
    spans_keys: bool,
    is_aborted: bool,
    /// The error of `EXEC`, if the gateway has aborted it. Some libraries show no other error.
    reason: Option<Frame>,
}

impl Transaction {
    /// `MULTI`.
    pub(crate) fn begin(session: &Session) -> Transaction {
        let is_aborted = session.has_failed_watch.take();
        let reason = is_aborted.then(|| discarded(ErrorClass::Ordinary, "a failed WATCH"));
        Transaction { is_aborted, reason, ..Transaction::default() }
    }

    /// The memory of the queued commands.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes `EXEC` fail, and frees the queue.
    pub(crate) fn abort(&mut self) {
        *self = Transaction { is_aborted: true, reason: self.reason.take(), ..Transaction::default() };
    }

    /// Queues an action that holds `bytes` of memory. Returns its immediate reply.
    pub(crate) fn queue(&mut self, session: &Session, action: Action, bytes: usize) -> Frame {
        if !self.is_aborted {
            self.bytes += QUEUED_OVERHEAD_BYTES + bytes;
            if let Err(error) = self.admit(session, &action) {
                self.reason = Some(discarded(error.cause().report().class, &error));
                self.abort();
                // Sending only this command again would not repair the transaction.
                return Neighbours::TRANSACTION.protect(error.frame());
            }
            self.actions.push(action);
        }
        Frame::status("QUEUED")
    }

    fn admit(&mut self, session: &Session, action: &Action) -> Result<(), StoreError> {
        if self.actions.len() >= QUEUED_MAX || self.bytes > QUEUED_BYTES_MAX {
            let mib = QUEUED_BYTES_MAX >> 20;
            return refuse(
                Cause::Limit,
                format!("a transaction has at most {QUEUED_MAX} commands and {mib} MiB; split it"),
            );
        }
        match action {
            Action::Key { key, command, .. } => self.admit_command(session, key, command),
            Action::Keys { parts, .. } => {
                self.bytes += parts.len() * QUEUED_OVERHEAD_BYTES;
                parts.iter().try_for_each(|(key, command)| self.admit_command(session, key, command))
            }
            Action::Pop(pop) => match pop.keys.as_slice() {
                [key] => self.admit_command(session, key, &pop.command),
                _ => self.admit_spanning(session),
            },
            Action::Compound { .. } => self.admit_spanning(session),
            Action::Script(ScriptAction::Eval { keys, .. }) => {
                // Where transactions are refused, a script may still declare keys that it does not use.
                if session.check_transaction().is_ok() {
                    self.spans_keys |= keys.len() > 1 || session.store().config().multi == Multi::Atomic;
                }
                keys.first()
                    .map_or(Ok(()), |key| self.admit_command(session, key, &Command::Key(KeyCommand::Read)))
            }
            Action::Keyspace(_) if *session.watch.borrow() != Watch::Nothing => {
                refuse(Cause::Unsupported, NO_KEYSPACE_COMMAND)
            }
            Action::Keyspace(action) => {
                self.stage += 1;
                check_keyspace_command(session, action)
            }
            Action::Connection(
                ConnectionAction::Select(_) | ConnectionAction::Auth(_) | ConnectionAction::Hello { .. },
            ) => refuse(Cause::InvalidRequest, NO_SESSION_COMMAND),
            Action::Connection(ConnectionAction::Subscription(_)) => {
                refuse(Cause::Unsupported, NO_SUBSCRIPTION)
            }
            Action::Publish(_) => Audience::of(session).map(drop),
            Action::Reply(_) | Action::Script(_) | Action::Transaction(_) | Action::Connection(_) => Ok(()),
        }
    }

    fn admit_spanning(&mut self, session: &Session) -> Result<(), StoreError> {
        self.spans_keys = true;
        session.check_transaction()
    }

    /// Whether the transaction must be atomic across keys. Fails if it must, but cannot.
    fn is_across_keys(&self, session: &Session, watched: &Watched) -> Result<bool, StoreError> {
        let keys = self.keys.len() + watched.keys().filter(|key| !self.keys.contains_key(*key)).count();
        let is_requested = !watched.is_empty() || session.store().config().multi == Multi::Atomic;
        let is_needed = self.spans_keys || (is_requested && keys > 1);
        if is_needed {
            session.check_transaction()?;
            if self.stage > 0 {
                refuse(Cause::Unsupported, NO_KEYSPACE_COMMAND)?;
            }
        }
        Ok(is_needed)
    }

    fn admit_command(&mut self, session: &Session, key: &Key, command: &Command) -> Result<(), StoreError> {
        session.check(command)?;
        let first = Usage { stage: self.stage, commands: 0, payload_bytes: 0 };
        let usage = self.keys.entry(key.clone()).or_insert(first);
        if usage.stage != self.stage {
            return refuse(
                Cause::InvalidRequest,
                "a transaction cannot use a key both before and after a keyspace command; split it",
            );
        }
        usage.commands += 1;
        usage.payload_bytes += command.payload_bytes();
        let bytes_max = session.store().config().value_bytes_max;
        if (usage.commands > COMMANDS_MAX || usage.payload_bytes > bytes_max)
            && session.check_conditional().is_err()
        {
            return refuse(
                Cause::Limit,
                format!(
                    "a transaction has at most {COMMANDS_MAX} commands and {bytes_max} bytes per key, unless \
                 conditional commands are allowed; split it, or use a pipeline without MULTI"
                ),
            );
        }
        Ok(())
    }

    /// `EXEC`, which was read at `arrival`. No other command of the connection may be running.
    pub(crate) async fn exec(self, session: &Session, arrival: Instant) -> Frame {
        let watched = match (session.watch.take(), &self.reason) {
            (_, Some(reason)) => return reason.clone(),
            _ if self.is_aborted => return Frame::error(format!("{DISCARDED} previous errors.")),
            (Watch::Broken(why), _) => return discarded(ErrorClass::Other, why),
            (Watch::Keys(watched), _) => watched,
            (Watch::Nothing, _) => Watched::new(),
        };
        let keys = u32::try_from(self.keys.len()).unwrap_or(u32::MAX);
        let allowance = WAIT_PER_KEY * keys + transfer_time(self.bytes);
        let start_by = || session.waits.start_by(arrival) + allowance;
        let mut outgoing = Outgoing::default();
        let frame = match self.is_across_keys(session, &watched) {
            Ok(true) => {
                Box::pin(run_across_keys(session, self.actions, watched, &mut outgoing, start_by())).await
            }
            Ok(false) => {
                run(session, self.actions, watched.into_iter().next(), &mut outgoing, start_by).await
            }
            Err(why) => discarded(why.cause().report().class, why),
        };
        session.transaction_bytes.set(0);
        let Frame::Array(replies) = &frame else { return frame };
        for reply in replies {
            if let Frame::Error(error) = reply {
                session.report_refusal(error);
            }
        }
        outgoing.publish(session).await.map_or_else(|error| error.frame(), |()| frame)
    }
}

/// Finds the refusals that the command would meet only after the commands before it had run.
fn check_keyspace_command(session: &Session, action: &KeyspaceAction) -> Result<(), StoreError> {
    let store = session.store();
    let caller = session.caller()?;
    let (keyspaces, needed) = match action {
        KeyspaceAction::Flush => (vec![session.keyspace()?], Permission::Write),
        KeyspaceAction::FlushAll => (store.keyspaces()?, Permission::Write),
        KeyspaceAction::Scan(_)
        | KeyspaceAction::Keys(_)
        | KeyspaceAction::Size
        | KeyspaceAction::RandomKey => (vec![session.keyspace()?], Permission::Read),
    };
    keyspaces.iter().try_for_each(|keyspace| store.authorize(&caller, &keyspace.name, needed))?;
    if needed == Permission::Write && !store.config().flush {
        let why = "FLUSHDB and FLUSHALL are disabled; allow them with `[redis] flush = true`";
        return refuse(Cause::InvalidRequest, why);
    }
    Ok(())
}

fn discarded(class: ErrorClass, why: impl std::fmt::Display) -> Frame {
    Frame::error_of(class, format!("{DISCARDED}: {why}"))
}

fn refuse(cause: Cause, why: impl Into<String>) -> Result<(), StoreError> {
    Err(StoreError::Refused(cause, why.into()))
}

/// Runs the commands as one transaction. Those on the connection run after its commit.
async fn run_across_keys(
    session: &Session,
    actions: Vec<Action>,
    watched: Watched,
    outgoing: &mut Outgoing,
    start_by: Instant,
) -> Frame {
    let mut items = Vec::with_capacity(actions.len());
    let mut deferred = HashMap::default();
    for (position, action) in actions.into_iter().enumerate() {
        items.push(match action {
            Action::Reply(frame) => Item::Reply(frame),
            Action::Key { key, command, render } => Item::Key { key, command, render },
            Action::Keys { parts, combine } => Item::Keys { parts, combine },
            Action::Pop(pop) => Item::Pop(pop),
            Action::Publish(publication) => Item::Reply(outgoing.add(session, publication)),
            Action::Compound { compound, .. } => Item::Compound(compound),
            Action::Script(action) => {
                script::prepare_queued(session, action, outgoing).await.map_or_else(Item::Reply, Item::Script)
            }
            // Only `UNWATCH` is queued, and `EXEC` has its effect anyway.
            Action::Transaction(_) => Item::Reply(Frame::OK),
            Action::Connection(action) => {
                deferred.insert(position, action);
                Item::Reply(Frame::OK)
            }
            Action::Keyspace(_) => unreachable!("such a transaction is discarded"),
        });
    }
    let frames = match Plan::new(session, &items, watched, start_by).run().await {
        Ok(Some(frames)) => frames,
        Ok(None) => return Frame::NullArray,
        Err(error) => return error.frame(),
    };
    let mut replies = Vec::with_capacity(frames.len());
    for (position, mut frame) in frames.into_iter().enumerate() {
        if let Some(action) = deferred.remove(&position) {
            frame = session.run(action).await;
        }
        match stage::count(session, frame) {
            Ok(frame) => replies.push(Neighbours::TRANSACTION.protect(frame)),
            Err(reply) => return reply,
        }
    }
    Frame::Array(replies)
}

/// Runs the commands between two keyspace commands concurrently, and each keyspace command alone. Each
/// of these steps takes its time limit from `start_by`.
async fn run(
    session: &Session,
    actions: Vec<Action>,
    mut watched: Option<(Key, Option<Revision>)>,
    outgoing: &mut Outgoing,
    start_by: impl Fn() -> Instant,
) -> Frame {
    let mut frames = Vec::with_capacity(actions.len());
    let mut parts = Parts::default();
    let mut actions = actions.into_iter();
    loop {
        let mut stage = Stage::new(watched.take());
        let mut next = None;
        while next.is_none()
            && let Some(action) = actions.next()
        {
            next = stage.add(session, action, outgoing).await;
        }
        match stage.run(session, &mut parts, start_by()).await {
            Ok(replies) => frames.extend(replies),
            Err(reply) => return reply,
        }
        let Some(action) = next else {
            return Frame::Array(
                frames.into_iter().map(|frame| Neighbours::TRANSACTION.protect(frame)).collect(),
            );
        };
        let is_write = keyspace::is_write(&action);
        let frame = session.run_on_keyspace(action, start_by()).await;
        // Even a flush that failed may have deleted keys.
        parts.record(is_write, Ok(()));
        match stage::count(session, frame) {
            Ok(frame) => frames.push(frame),
            Err(reply) => return reply,
        }
    }
}
