//! `MULTI`, `EXEC` and `WATCH`.
//!
//! Invariant: a transaction's commands on one key take effect together. A command that would break this rule,
//! or that is refused for any other reason, aborts the transaction before anything has run. Deliberately
//! absent: atomicity across keys.

mod stage;

use crate::keyspace;
use crate::outcome::Parts;
use crate::session::{Session, Watch, unexpected_reply};
use crate::store::StoreError;
use anser_model::Key;
use anser_model::operation::{COMMANDS_MAX, Command, KeyCommand, Reply, Revision};
use anser_model::ring::Permission;
use anser_resp::{Action, ConnectionAction, Frame, KeyspaceAction, ScriptAction, TransactionAction};
use foldhash::HashMap;
use stage::Stage;

/// The limits on the commands between `MULTI` and `EXEC`.
const QUEUED_MAX: usize = 100_000;
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The memory of a queued command, besides its arguments.
const QUEUED_OVERHEAD_BYTES: usize = 256;
const ONE_WATCHED_KEY: &str = "WATCH takes one key, and the transaction may use only that key";

/// Whether an action waits for `EXEC` if it follows `MULTI`.
pub(crate) fn is_queued(action: &Action) -> bool {
    match action {
        Action::Transaction(action) => *action == TransactionAction::Unwatch,
        Action::Connection(action) => !matches!(action, ConnectionAction::Quit | ConnectionAction::Reset),
        Action::Reply(_)
        | Action::Key { .. }
        | Action::Keys { .. }
        | Action::Pop(_)
        | Action::Keyspace(_)
        | Action::Script(_) => true,
    }
}

/// `WATCH`.
pub(crate) async fn watch(session: &Session, keys: &[Key]) -> Frame {
    let only_key = keys.first().filter(|first| keys.iter().all(|key| key == *first));
    let refusal = || Frame::error(format!("ERR {ONE_WATCHED_KEY}"));
    let (watch, frame) = match (session.watch.take(), only_key) {
        (Watch::Nothing | Watch::Failed, None) => (Watch::Failed, refusal()),
        (Watch::Nothing | Watch::Failed, Some(key)) => match observe(session, key).await {
            Ok(revision) => (Watch::Key(key.clone(), revision), Frame::OK),
            Err(error) => (Watch::Failed, error.frame(true)),
        },
        (Watch::Key(watched, revision), Some(key)) if watched == *key => {
            (Watch::Key(watched, revision), Frame::OK)
        }
        (Watch::Key(..) | Watch::Broken(_), _) => (Watch::Broken(ONE_WATCHED_KEY), refusal()),
    };
    session.watch.replace(watch);
    frame
}

async fn observe(session: &Session, key: &Key) -> Result<Option<Revision>, StoreError> {
    let command = Command::Key(KeyCommand::Observe);
    session.check(&command)?;
    let Reply::Observed(revision) = session.execute_one(key, command).await? else {
        return Err(unexpected_reply());
    };
    Ok(revision)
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
    is_aborted: bool,
    /// Why a limit of the gateway aborted it. Some libraries show only the error of `EXEC`.
    reason: Option<String>,
}

impl Transaction {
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
                self.reason = Some(error.to_string());
                self.abort();
                // Sending only this command again would not repair the transaction.
                return error.frame(false);
            }
            self.actions.push(action);
        }
        Frame::status("QUEUED")
    }

    fn admit(&mut self, session: &Session, action: &Action) -> Result<(), StoreError> {
        if self.actions.len() >= QUEUED_MAX || self.bytes > QUEUED_BYTES_MAX {
            let mib = QUEUED_BYTES_MAX >> 20;
            return refuse(format!(
                "a transaction has at most {QUEUED_MAX} commands and {mib} MiB; split it"
            ));
        }
        match action {
            Action::Key { key, command, .. } => self.admit_command(session, key, command),
            Action::Keys { parts, .. } => {
                self.bytes += parts.len() * QUEUED_OVERHEAD_BYTES;
                parts.iter().try_for_each(|(key, command)| self.admit_command(session, key, command))
            }
            Action::Pop(pop) => match pop.keys.as_slice() {
                [key] => self.admit_command(session, key, &pop.command),
                _ => refuse("a pop from several keys is not allowed in a transaction; name one key"),
            },
            Action::Script(ScriptAction::Eval { keys, .. }) => keys
                .first()
                .map_or(Ok(()), |key| self.admit_command(session, key, &Command::Key(KeyCommand::Read))),
            Action::Keyspace(_) if *session.watch.borrow() != Watch::Nothing => refuse(ONE_WATCHED_KEY),
            Action::Keyspace(action) => {
                self.stage += 1;
                check_keyspace_command(session, action)
            }
            Action::Connection(
                ConnectionAction::Select(_) | ConnectionAction::Auth(_) | ConnectionAction::Hello { .. },
            ) => refuse("SELECT, AUTH and HELLO are not allowed in a transaction; send them before MULTI"),
            Action::Reply(_) | Action::Script(_) | Action::Transaction(_) | Action::Connection(_) => Ok(()),
        }
    }

    fn admit_command(&mut self, session: &Session, key: &Key, command: &Command) -> Result<(), StoreError> {
        session.check(command)?;
        let first = Usage { stage: self.stage, commands: 0, payload_bytes: 0 };
        let usage = self.keys.entry(key.clone()).or_insert(first);
        if usage.stage != self.stage {
            return refuse(
                "a transaction cannot use a key both before and after a keyspace command; split it",
            );
        }
        usage.commands += 1;
        usage.payload_bytes += command.payload_bytes();
        let bytes_max = session.store().config().value_bytes_max;
        if (usage.commands > COMMANDS_MAX || usage.payload_bytes > bytes_max)
            && session.check_conditional().is_err()
        {
            return refuse(format!(
                "a transaction has at most {COMMANDS_MAX} commands and {bytes_max} bytes per key, unless \
                 conditional commands are allowed; split it, or use a pipeline without MULTI"
            ));
        }
        Ok(())
    }

    /// `EXEC`. No other command of the connection may be running.
    pub(crate) async fn exec(self, session: &Session) -> Frame {
        let discarded = |why: &str| Frame::error(format!("EXECABORT Transaction discarded because of{why}"));
        let watched = match (session.watch.take(), &self.reason) {
            (_, Some(why)) => return discarded(&format!(": {why}")),
            _ if self.is_aborted => return discarded(" previous errors."),
            (Watch::Failed, _) => return discarded(" a failed WATCH"),
            (Watch::Broken(why), _) => return discarded(&format!(": {why}")),
            (Watch::Key(key, _), _) if self.keys.keys().any(|other| *other != key) => {
                return discarded(&format!(": {ONE_WATCHED_KEY}"));
            }
            (Watch::Key(key, revision), _) => Some((key, revision)),
            (Watch::Nothing, _) => None,
        };
        let frame = run(session, self.actions, watched).await;
        session.transaction_bytes.set(0);
        frame
    }
}

/// Finds the refusals that the command would meet only after the commands before it had run.
fn check_keyspace_command(session: &Session, action: &KeyspaceAction) -> Result<(), StoreError> {
    let (store, caller) = (session.store(), session.caller()?);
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
        return refuse("FLUSHDB and FLUSHALL are disabled; allow them with `[redis] flush = true`");
    }
    Ok(())
}

fn refuse(why: impl Into<String>) -> Result<(), StoreError> {
    Err(StoreError::Refused(why.into()))
}

/// Runs the commands between two keyspace commands concurrently, and each keyspace command alone.
async fn run(session: &Session, actions: Vec<Action>, mut watched: Option<(Key, Option<Revision>)>) -> Frame {
    let (mut frames, mut parts) = (Vec::with_capacity(actions.len()), Parts::default());
    let mut actions = actions.into_iter();
    loop {
        let (mut stage, mut next) = (Stage::new(watched.take()), None);
        while next.is_none()
            && let Some(action) = actions.next()
        {
            next = stage.add(session, action).await;
        }
        match stage.run(session, &mut parts).await {
            Ok(replies) => frames.extend(replies),
            Err(reply) => return reply,
        }
        let Some(action) = next else { return Frame::Array(frames) };
        let is_write = matches!(action, KeyspaceAction::Flush | KeyspaceAction::FlushAll);
        let frame = match session.caller() {
            Ok(caller) => keyspace::run(session.store(), &caller, session.database(), action, false).await,
            Err(error) => error.frame(false),
        };
        // Even a flush that failed may have deleted keys.
        parts.record(is_write, Ok(()));
        match stage::count(session, frame) {
            Ok(frame) => frames.push(frame),
            Err(reply) => return reply,
        }
    }
}
