//! `MULTI`, `EXEC` and `WATCH`.
//!
//! Invariant (I-64): a transaction's commands on one key take effect together, or are all refused. A refusal
//! that is known beforehand aborts the transaction before anything has run.
//!
//! A transaction must be atomic across keys if its commands, a `WATCH` or `[redis] multi = "atomic"` ask for
//! that. By default, any other in a linearizable keyspace is too, if it can be.
//!
//! | module | part |
//! |---|---|
//! | `block` | the items of the queued commands, and the reply of `EXEC` |
//! | `choice`, `executor` | the way in which a block commits, and the attempts that follow it |
//! | `patience` | the waits of a block's transaction for contention and outages |
//! | `burial` | the block with which Sidekiq stores a dead job |
//! | `dramatiq` | the scripts of Dramatiq's workers |
//! | `per_key`, `pace` | the division of a block by key, its phases, and the keys that run at once |
//! | `write_order` | the keys that a block without a transaction writes last |
//! | `call`, `listing` | scripts, their cache, and the scans for their `KEYS` and `SCAN` |
//! | `sketches` | `PFMERGE`, which can run without a transaction |
//! | `plan`, `failure` | the items that take effect together, and their evaluation in a workspace |
//! | `commit` | the commit of one plan, as a `request`, a `combined` call or a `revision` |

mod block;
mod burial;
mod call;
mod choice;
mod combined;
mod commit;
mod dramatiq;
mod executor;
mod failure;
mod lending;
mod listing;
mod pace;
mod patience;
mod per_key;
mod plan;
mod request;
mod revision;
mod room_wait;
mod sketches;
#[cfg(test)]
mod tests;
mod write_order;

pub(super) use call::{ScriptCall, cached_call};
pub(super) use commit::{run_compound, run_script_action, run_script_on_key};
pub(super) use dramatiq::run_worker_call;
pub(super) use sketches::run_sketch_merge;

use crate::cause::Cause;
use crate::config::Multi;
use crate::redis::retry_codes::Neighbours;
use crate::redis::session::libraries::records_celery_job;
use crate::redis::session::pubsub::Audience;
use crate::redis::session::{Session, WatchState, Watched, unexpected_reply};
use crate::store::StoreError;
use anser_model::Key;
use anser_model::ring::Permission;
use anser_model::types::operation::{Command, KeyCommand, Reply};
use anser_proto::consensus::limits::{KEYS_MAX, TransactionLimit};
use anser_resp::{
    Action, ConnectionAction, ErrorClass, Frame, KeyspaceAction, ScriptAction, TransactionAction,
};
use block::{DISCARDED, QueuedBlock, aborted, discarded};
use burial::Burial;
use foldhash::HashMap;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// The memory of a queued command, besides its arguments.
const QUEUED_OVERHEAD_BYTES: usize = 256;
const NO_KEYSPACE_COMMAND: &str = "a command on all keys cannot be atomic; send it outside the transaction";
const NO_SESSION_COMMAND: &str =
    "AUTH, HELLO and SELECT of another database are not allowed in a transaction; send them before MULTI";
const NO_SUBSCRIPTION: &str = "changing subscriptions is not supported in a transaction; do so before MULTI";

/// Whether an action waits for `EXEC` if it follows `MULTI`.
pub(crate) fn is_queued(action: &Action) -> bool {
    use ConnectionAction::*;
    use TransactionAction::{Discard, Exec, Multi, Unwatch, Watch};
    match action {
        Action::Transaction(Multi | Exec | Discard | Watch(_)) | Action::Connection(Quit | Reset) => false,
        Action::Transaction(Unwatch)
        | Action::Connection(Hello { .. } | Auth(_) | Select(_) | Client(_) | Subscription(_) | PubSub(_))
        | Action::Connection(Sentinel(_) | Role | Info(_) | ConfigGet(_) | Wait { .. } | WaitForSync)
        | Action::Reply(_)
        | Action::Key { .. }
        | Action::Keys { .. }
        | Action::Pop(_)
        | Action::StreamRead(_)
        | Action::Compound { .. }
        | Action::Keyspace(_)
        | Action::Publish(_)
        | Action::Script(_) => true,
    }
}

/// `WATCH`. A failure keeps an earlier watch.
pub(crate) async fn watch(session: &Session, keys: &[Key], start_by: Instant) -> Frame {
    let attempt = async |start_by| add_watch(session, keys, start_by).await;
    let mut result = attempt(start_by).await;
    if result.is_err() {
        result = Box::pin(session.repeat_after_delay(keys, result, attempt)).await;
        result = Box::pin(session.repeat_for_worker(result, attempt)).await;
    }
    match result {
        Ok(()) => Frame::OK,
        Err(error) => {
            session.has_failed_watch.set(true);
            error.frame()
        }
    }
}

async fn add_watch(session: &Session, keys: &[Key], start_by: Instant) -> Result<(), StoreError> {
    let mut watched = match session.watch.borrow().clone() {
        WatchState::Nothing => Watched::new(),
        WatchState::Keys(watched) => watched,
        WatchState::Broken(why) => {
            return refuse(Cause::InvalidRequest, format!("{why}; send UNWATCH first"));
        }
    };
    if keys.is_empty() {
        return Ok(());
    }
    let added: BTreeSet<&Key> = keys.iter().filter(|key| !watched.contains_key(key)).collect();
    match watched.len() + added.len() {
        ..=1 => {}
        count if count <= KEYS_MAX => session.check_transaction()?,
        _ => return refuse(Cause::Limit, format!("{}; watch fewer", TransactionLimit::Keys(KEYS_MAX))),
    }
    let command = Command::Key(KeyCommand::Observe);
    session.check(&command)?;
    let replies = join_all(added.iter().map(|key| session.execute_one(key, command.clone(), start_by))).await;
    for (key, reply) in added.into_iter().zip(replies) {
        let Reply::Observed(revision) = reply? else { return Err(unexpected_reply()) };
        watched.insert(key.clone(), revision);
    }
    session.watch.replace(WatchState::Keys(watched));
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
pub(crate) struct MultiBlock {
    actions: Vec<Action>,
    keys: HashMap<Key, Usage>,
    /// The number of keyspace commands.
    stage: usize,
    bytes: usize,
    /// The data in the writes.
    written_bytes: usize,
    /// Whether the commands of some key exceed one request.
    exceeds_request: bool,
    /// Whether a single command needs several keys to be atomic.
    spans_keys: bool,
    is_aborted: bool,
    /// Whether Redis would not have aborted the block.
    is_refused: bool,
    /// The commands that a refusal has removed from the queue, until the connection takes them.
    refused: Vec<Action>,
    /// The error of `EXEC`, if the gateway has aborted it. Some libraries show no other error.
    reason: Option<Frame>,
}

impl MultiBlock {
    /// `MULTI`.
    pub(crate) fn begin(session: &Session) -> MultiBlock {
        let is_aborted = session.has_failed_watch.take();
        let reason = is_aborted.then(|| discarded(ErrorClass::Ordinary, "a failed WATCH"));
        MultiBlock { is_aborted, is_refused: is_aborted, reason, ..MultiBlock::default() }
    }

    /// The memory of the queued commands.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The queued commands.
    pub(crate) fn actions(&self) -> &[Action] {
        &self.actions
    }

    /// Takes the commands that Redis would have run, but this block will not.
    pub(crate) fn take_refused(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.refused)
    }

    /// Makes `EXEC` fail after the error of a command that could not be queued.
    pub(crate) fn abort(&mut self, error: &Frame) {
        if let Frame::Error(error) = error {
            // An unknown command is usually a mistake, for which Redis aborts the block too.
            self.is_refused |= error.class.is_refusal() && !error.class.is_unknown_command();
        }
        self.clear_queue();
    }

    /// Makes `EXEC` fail with this reason.
    pub(crate) fn refuse(&mut self, error: &StoreError) {
        self.reason = Some(aborted(error));
        self.is_refused = true;
        self.clear_queue();
    }

    fn clear_queue(&mut self) {
        let MultiBlock { actions, is_refused, reason, .. } = std::mem::take(self);
        let refused = if is_refused { actions } else { Vec::new() };
        *self = MultiBlock { is_aborted: true, is_refused, refused, reason, ..MultiBlock::default() };
    }

    /// Queues an action that holds `bytes` of memory. Returns its immediate reply.
    pub(crate) fn queue(&mut self, session: &Session, action: Action, bytes: usize) -> Frame {
        if !self.is_aborted {
            self.bytes += QUEUED_OVERHEAD_BYTES + bytes;
            if let Err(error) = self.admit(session, &action) {
                self.actions.push(action);
                self.refuse(&error);
                // Sending only this command again would not repair the transaction.
                return Neighbours::TRANSACTION.protect(error.frame());
            }
            self.actions.push(action);
        } else if self.is_refused {
            self.refused.push(action);
        }
        Frame::status("QUEUED")
    }

    fn admit(&mut self, session: &Session, action: &Action) -> Result<(), StoreError> {
        let queued_bytes_max = session.queued_bytes_max();
        if self.bytes > queued_bytes_max {
            let mib = queued_bytes_max >> 20;
            let may_grow = queued_bytes_max < session.service.limits.queued_bytes_max;
            let remedy = if may_grow { "split it, or raise [limits] memory" } else { "split it" };
            let why = format!("the commands of a transaction take at most {mib} MiB; {remedy}");
            return refuse(Cause::Limit, why);
        }
        match action {
            Action::Key { key, command, .. } => self.admit_command(session, key, command),
            Action::Keys { parts, .. } => {
                self.bytes += parts.len() * QUEUED_OVERHEAD_BYTES;
                parts.iter().try_for_each(|(key, command)| self.admit_command(session, key, command))
            }
            Action::StreamRead(read) if read.needs_checks() => self.admit_spanning(session),
            Action::StreamRead(read) => {
                self.bytes += read.parts.len() * QUEUED_OVERHEAD_BYTES;
                read.parts.iter().try_for_each(|(key, command)| self.admit_command(session, key, command))
            }
            Action::Pop(pop) => match pop.keys.as_slice() {
                [key] => self.admit_command(session, key, &pop.command),
                _ => self.admit_spanning(session),
            },
            Action::Compound { compound, .. } => self.admit_compound(session, compound),
            Action::Script(ScriptAction::Eval { keys, .. }) => {
                let mut keys = call::valid_keys(keys);
                let first = keys.next();
                // Where transactions are refused, a script may still declare keys that it does not use.
                if session.may_run_transactions() {
                    self.spans_keys |=
                        keys.next().is_some() || session.store().config().multi == Multi::Atomic;
                }
                first.map_or(Ok(()), |key| self.admit_command(session, &key, &Command::Key(KeyCommand::Read)))
            }
            Action::Keyspace(_) if *session.watch.borrow() != WatchState::Nothing => {
                refuse(Cause::Unsupported, NO_KEYSPACE_COMMAND)
            }
            Action::Keyspace(action) => {
                self.stage += 1;
                check_keyspace_command(session, action)
            }
            Action::Connection(ConnectionAction::Select(index)) if *index == session.database() => Ok(()),
            Action::Connection(
                ConnectionAction::Select(_) | ConnectionAction::Auth(_) | ConnectionAction::Hello { .. },
            ) => refuse(Cause::InvalidRequest, NO_SESSION_COMMAND),
            Action::Connection(ConnectionAction::Subscription(_)) => {
                refuse(Cause::Unsupported, NO_SUBSCRIPTION)
            }
            Action::Publish(_) => Audience::of(session).map(drop),
            Action::Reply(Frame::Error(error)) if error.class.is_refusal() => {
                refuse(failure::cause_of_reply(error), error.to_string())
            }
            Action::Reply(_) | Action::Script(_) | Action::Transaction(_) | Action::Connection(_) => Ok(()),
        }
    }

    fn admit_spanning(&mut self, session: &Session) -> Result<(), StoreError> {
        self.spans_keys = true;
        session.check_transaction()
    }

    /// Whether the transaction must be atomic across keys. Fails if it must, but cannot.
    fn requires_transaction(&self, session: &Session, watched: &Watched) -> Result<bool, StoreError> {
        let keys = self.keys.len() + watched.keys().filter(|key| !self.keys.contains_key(*key)).count();
        let multi = session.store().config().multi;
        let is_needed = choice::requires_transaction(multi, self.spans_keys, !watched.is_empty(), keys);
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
        if !command.is_read() {
            self.written_bytes += command.payload_bytes();
        }
        let bytes_max = session.store().config().value_bytes_max;
        let commands_max = session.service.limits.request_commands_max;
        self.exceeds_request |= usage.commands > commands_max || usage.payload_bytes > bytes_max;
        if self.exceeds_request && session.check_conditional().is_err() {
            let why = format!(
                "a transaction has at most {commands_max} commands and {bytes_max} bytes per key, unless \
                 conditional commands are allowed; split it, or use a pipeline without MULTI"
            );
            return refuse(Cause::Limit, why);
        }
        Ok(())
    }

    /// `EXEC`, which was read at `arrival`. No other command of the connection may be running.
    pub(crate) async fn exec(self, session: &Session, arrival: Instant) -> Frame {
        let watched = match (session.watch.take(), &self.reason) {
            (_, Some(reason)) => return reason.clone(),
            _ if self.is_aborted => return Frame::error(format!("{DISCARDED} previous errors.")),
            (WatchState::Broken(why), _) => return discarded(ErrorClass::Other, why),
            (WatchState::Keys(watched), _) => watched,
            (WatchState::Nothing, _) => Watched::new(),
        };
        let requires_transaction = match self.requires_transaction(session, &watched) {
            Ok(requires_transaction) => requires_transaction,
            Err(why) => return aborted(&why),
        };
        if watched.is_empty()
            && session.is_linearizable()
            && let Some(burial) = Burial::of(&self.actions)
        {
            return Box::pin(burial.run(session, arrival)).await.unwrap_or_else(executor::failed);
        }
        self.keys.keys().for_each(|key| session.record_used_key(key.as_bytes()));
        let _record = records_celery_job(&self.actions).then(|| session.begin_job_record());
        if session.store().may_have_abandoned_writes()
            && let Err(error) = Box::pin(patience::outwait_abandoned(session, arrival)).await
        {
            return error.frame();
        }
        let allowance = pace::allowance(self.keys.len(), self.bytes);
        let only_watched = watched.keys().filter(|key| !self.keys.contains_key(*key));
        let keys = self.keys.keys().chain(only_watched).cloned().collect();
        let queued = QueuedBlock {
            actions: self.actions,
            watched,
            requires_transaction,
            keys,
            written_bytes: self.written_bytes,
            fits_requests: !self.exceeds_request,
            arrival,
            allowance,
        };
        executor::run(session, queued).await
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

fn refuse(cause: Cause, why: impl Into<String>) -> Result<(), StoreError> {
    Err(StoreError::Refused(cause, why.into()))
}
