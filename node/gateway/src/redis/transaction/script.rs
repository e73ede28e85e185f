//! Runs scripts optimistically: read the key, run on the copy, and write if the key is unchanged.
//!
//! Invariant: a script runs again only after a write that definitely had no effect. A transaction uses the
//! same loop for a key whose commands cannot be sent as they are.

use crate::cause::Cause;
use crate::redis::outcome::{REPLY_BYTES_MAX, frame_bytes, replies_too_large};
use crate::redis::session::pubsub::{Held, Outgoing};
use crate::redis::session::{Session, unexpected_reply};
use crate::redis::time_slice::TimeSlice;
use crate::store::StoreError;
use anser_model::Key;
use anser_model::backoff;
use anser_model::operation::{
    self, COMMAND_BYTES_MAX, Command, Entry, Environment, Expiry, KeyCommand, PieceCommand, Reply, Revision,
};
use anser_model::ring::Permission;
use anser_resp::{Frame, ScriptAction, ScriptSource};
use anser_script::{Copies, Invocation, Replays, Script, WRITES_MAX};
use bytes::Bytes;
use futures_util::FutureExt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a run may continue once no request may start. It can then still succeed if it writes nothing.
pub(crate) const RUN_GRACE: Duration = Duration::from_millis(1500);
/// A larger paged collection is not copied. Its commands run at its replicas, in a transaction.
pub(crate) const COPIED_BYTES_MAX: usize = 64 << 10;
/// The range of the random pause after a conflict.
const BACKOFF_US_FIRST: u64 = 1000;
const BACKOFF_US_MAX: u64 = 50_000;
/// A script that runs longer gives up its key's lock, so that it delays no other script.
const LOCKED_RUN_MAX: Duration = Duration::from_millis(20);

/// A script with its arguments.
#[derive(Clone)]
pub(crate) struct Call {
    script: Script,
    keys: Vec<Key>,
    arguments: Vec<Bytes>,
    is_read_only: bool,
    /// The messages of its latest run. Clones share them.
    pub(crate) publications: Held,
}

impl Call {
    /// The keys that the call declares.
    pub(crate) fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// The only key that the script may use outside a transaction across keys.
    pub(crate) fn key(&self) -> Option<&Key> {
        self.keys.first()
    }

    /// The memory of the arguments.
    pub(crate) fn bytes(&self) -> usize {
        let all = self.keys.iter().map(Key::as_bytes).chain(&self.arguments);
        all.map(|bytes| size_of::<Bytes>() + bytes.len()).sum()
    }

    /// Runs the script on copies of its first key and of others.
    pub(crate) async fn invoke(
        &self,
        session: &Session,
        entry: Option<Entry>,
        others: Arc<Copies>,
        replays: Replays,
        environment: Environment,
    ) -> anser_script::Outcome {
        let _turn = session.script_turn.lock().await;
        let invocation = Invocation {
            script: self.script.clone(),
            keys: self.keys.clone(),
            arguments: self.arguments.clone(),
            entry,
            others,
            replays,
            environment,
            is_read_only: self.is_read_only,
            permission: permission(session).unwrap_or(Permission::None),
            server: Arc::new(session.script_server()),
        };
        let mut outcome = session.service.scripts.run(invocation).await;
        self.publications.replace(std::mem::take(&mut outcome.publications));
        if let Some(error) = &outcome.caught {
            session.report_refusal(error);
        }
        outcome
    }

    /// Runs the script with `run`, and publishes its messages unless its writes have failed.
    pub(crate) async fn run_and_publish(
        self,
        session: &Session,
        run: impl AsyncFnOnce(Call) -> Result<Frame, StoreError>,
    ) -> Frame {
        let mut outgoing = Outgoing::default();
        outgoing.add_script(&self.publications);
        let result = match run(self).await {
            Ok(frame) => outgoing.publish(session).await.map(|()| frame),
            Err(error) => Err(error),
        };
        result.unwrap_or_else(|error| error.frame())
    }
}

/// One of the operations that run atomically on a key.
pub(crate) enum Step {
    Command(Command),
    Script(Call),
}

/// The result of a [`Step`] of the same kind.
pub(crate) enum Answer {
    Command(Reply),
    Script(Frame),
    /// The error of a script that stopped at this key, and wrote nothing.
    Stopped(Frame, Key),
}

impl Answer {
    fn of_script(reply: Frame, missing: Option<Key>) -> Answer {
        match missing {
            Some(key) => Answer::Stopped(reply, key),
            None => Answer::Script(reply),
        }
    }

    /// The reply of a script.
    pub(crate) fn into_frame(self) -> Frame {
        match self {
            Answer::Script(frame) | Answer::Stopped(frame, _) => frame,
            Answer::Command(_) => unexpected_reply().frame(),
        }
    }

    /// The approximate memory of the reply.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Answer::Command(reply) => reply.payload_bytes(),
            Answer::Script(frame) | Answer::Stopped(frame, _) => frame_bytes(frame),
        }
    }
}

/// The results of the steps on one key.
pub(crate) struct Answers {
    /// One per step; `None` if the watched key has changed, so that no step had an effect.
    pub(crate) each: Option<Vec<Answer>>,
    pub(crate) has_written: bool,
}

/// The call and its key, if the action runs a cached script on a key. Otherwise returns the action.
pub(crate) fn cached_call(session: &Session, action: ScriptAction) -> Result<(Key, Call), ScriptAction> {
    let ScriptAction::Eval { source, keys, .. } = &action else { return Err(action) };
    let found = keys.first().and_then(|key| Some((key.clone(), find(session, source).now_or_never()?.ok()?)));
    match (found, action) {
        (Some((key, script)), ScriptAction::Eval { keys, arguments, is_read_only, .. }) => {
            Ok((key, Call { script, keys, arguments, is_read_only, publications: Held::default() }))
        }
        (_, action) => Err(action),
    }
}

async fn find(session: &Session, source: &ScriptSource) -> Result<Script, Frame> {
    match source {
        ScriptSource::Text(text) => session.service.scripts.load(text.clone()).await,
        ScriptSource::Sha(sha) => session.service.scripts.get(sha),
    }
}

/// Performs the part of an action that concerns the cache. Returns the call that remains, or else the reply.
pub(crate) async fn prepare(session: &Session, action: ScriptAction) -> Result<Call, Frame> {
    let scripts = &session.service.scripts;
    match action {
        ScriptAction::Eval { source, keys, arguments, is_read_only } => Ok(Call {
            script: find(session, &source).await?,
            keys,
            arguments,
            is_read_only,
            publications: Held::default(),
        }),
        ScriptAction::Load(text) => Err(Frame::Bulk(scripts.load(text).await?.sha())),
        ScriptAction::Exists(names) => {
            Err(Frame::Array(names.iter().map(|name| Frame::Integer(scripts.exists(name).into())).collect()))
        }
        ScriptAction::Flush => {
            scripts.flush();
            Err(Frame::OK)
        }
    }
}

/// Like [`prepare`], for a script whose messages belong to a transaction.
pub(crate) async fn prepare_queued(
    session: &Session,
    action: ScriptAction,
    outgoing: &mut Outgoing,
) -> Result<Call, Frame> {
    prepare(session, action).await.inspect(|call| outgoing.add_script(&call.publications))
}

/// Runs a script on its first key, and returns its reply. No request starts after `start_by`.
pub(crate) async fn run(session: &Session, call: Call, start_by: Instant) -> Frame {
    answer(session, call, start_by).await.map_or_else(|error| error.frame(), Answer::into_frame)
}

/// Like [`run`], but tells whether the script needs a transaction.
pub(crate) async fn answer(session: &Session, call: Call, start_by: Instant) -> Result<Answer, StoreError> {
    let Some(key) = call.key().cloned() else {
        let started = Instant::now();
        let running = call.invoke(session, None, Arc::default(), Replays::new(), environment(session, None));
        let outcome =
            timeout_at(start_by + RUN_GRACE, running).await.map_err(|_| StoreError::WaitedTooLong)?;
        session.waits.record_success(started, 0);
        return Ok(Answer::of_script(outcome.reply, outcome.missing));
    };
    let Some(answers) = run_steps(session, &key, &[Step::Script(call)], None, start_by).await? else {
        return Ok(Answer::Stopped(
            Cause::NotLinearizable.frame("a script on a large collection needs a transaction"),
            key,
        ));
    };
    answers.each.and_then(|mut each| each.pop()).ok_or_else(unexpected_reply)
}

/// Runs steps atomically on a key. `watched` is the revision, or absence, that `WATCH` observed. No
/// request starts after `start_by`. Returns `None`, and runs nothing, if the value is too large to copy.
pub(crate) async fn run_steps(
    session: &Session,
    key: &Key,
    steps: &[Step],
    watched: Option<Option<Revision>>,
    start_by: Instant,
) -> Result<Option<Answers>, StoreError> {
    let keyspace = session.keyspace()?;
    let read = match session.store().can_page(&keyspace) {
        false => Command::Key(KeyCommand::Read),
        true if session.check_transaction().is_ok() => {
            Command::Piece(PieceCommand::ReadUpTo(COPIED_BYTES_MAX as u64))
        }
        // A client without a write grant can only copy.
        true => Command::Piece(PieceCommand::ReadUpTo(COMMAND_BYTES_MAX as u64)),
    };
    session.check(&read)?;
    let lock = session.service.key_locks.find(keyspace.id, key);
    let needs_lock = !steps.iter().all(|step| matches!(step, Step::Script(call) if call.is_read_only));
    let mut held = None;
    let mut conflicts = 0;
    while Instant::now() < start_by {
        if needs_lock && held.is_none() {
            held = Some(timeout_at(start_by, lock.acquire()).await.map_err(|_| StoreError::WaitedTooLong)?);
        }
        let entry = match session.execute_one(key, read.clone(), start_by).await? {
            Reply::Value(entry) => entry,
            Reply::Summary(_) => return Ok(None),
            _ => return Err(unexpected_reply()),
        };
        let revision = entry.as_ref().map(|entry| entry.revision);
        if watched.is_some_and(|watched| watched != revision) {
            return Ok(Some(Answers { each: None, has_written: false }));
        }
        let mut running = pin!(evaluate(session, steps, entry, environment(session, keyspace.ttl_ms)));
        let (answers, writes) = match timeout(LOCKED_RUN_MAX, &mut running).await {
            Ok(evaluated) => evaluated?,
            Err(_) => {
                held = None;
                timeout_at(start_by + RUN_GRACE, running).await.map_err(|_| StoreError::WaitedTooLong)??
            }
        };
        let has_written = !writes.is_empty();
        if !has_written || write_if_unchanged(session, key, revision, writes, start_by).await? {
            return Ok(Some(Answers { each: Some(answers), has_written }));
        }
        session.store().metrics().script_retry();
        let pause_us = session.store().random() % backoff(BACKOFF_US_FIRST, BACKOFF_US_MAX, conflicts);
        sleep(Duration::from_micros(pause_us)).await;
        conflicts += 1;
    }
    Err(StoreError::WaitedTooLong)
}

/// The client's grant for its keyspace.
fn permission(session: &Session) -> Result<Permission, StoreError> {
    session.store().permission(&session.caller()?, &session.keyspace()?.name)
}

pub(crate) fn environment(session: &Session, default_ttl_ms: Option<u64>) -> Environment {
    let store = session.store();
    Environment {
        next_revision: Revision(1),
        now_ms: store.now_ms(),
        default_ttl_ms,
        writer: store.random(),
        value_bytes_max: store.config().value_bytes_max,
        can_page: session.keyspace().is_ok_and(|keyspace| store.can_page(&keyspace)),
    }
}

/// Runs steps on a copy of the key. Returns their answers, and the commands that make the same change.
async fn evaluate(
    session: &Session,
    steps: &[Step],
    mut entry: Option<Entry>,
    mut environment: Environment,
) -> Result<(Vec<Answer>, Vec<Command>), StoreError> {
    let mut answers = Vec::with_capacity(steps.len());
    let mut writes = Vec::new();
    let mut replies_bytes = 0;
    let mut slice = TimeSlice::start();
    for step in steps {
        // Each step needs its own list positions and random choices.
        environment.writer = session.store().random();
        match step {
            Step::Command(command) => {
                // A command may copy the whole value, and there may be thousands.
                slice.yield_if_spent().await;
                let needs_tombstone = operation::is_absent_delete(command, entry.as_ref(), &environment);
                let (reply, changed) = operation::execute(command, &mut entry, &environment);
                if changed.is_some() || needs_tombstone {
                    writes.push(anser_script::replayable(command.clone(), &reply));
                }
                answers.push(Answer::Command(reply));
            }
            Step::Script(call) => {
                let outcome =
                    call.invoke(session, entry.clone(), Arc::default(), Replays::new(), environment).await;
                if !outcome.writes.is_empty() {
                    entry = outcome.entry;
                    writes.extend(outcome.writes);
                }
                answers.push(Answer::of_script(outcome.reply, outcome.missing));
            }
        }
        replies_bytes += answers.last().map_or(0, Answer::bytes);
        if replies_bytes > REPLY_BYTES_MAX {
            return Err(replies_too_large());
        }
    }
    Ok((answers, condense(writes, entry.as_ref(), environment.value_bytes_max)))
}

/// Replaces writes that exceed one request with a write of their result, `entry`.
pub(crate) fn condense(writes: Vec<Command>, entry: Option<&Entry>, bytes_max: usize) -> Vec<Command> {
    let bytes: usize = writes.iter().map(Command::payload_bytes).sum();
    if writes.len() <= WRITES_MAX && bytes <= bytes_max {
        return writes;
    }
    vec![Command::Key(entry.map_or(KeyCommand::Delete, |entry| KeyCommand::Write {
        value: entry.value.clone(),
        expiry: entry.expires_at_ms.map_or(Expiry::Never, Expiry::AtMs),
    }))]
}

/// Returns whether the key still had the revision. If not, nothing was written.
async fn write_if_unchanged(
    session: &Session,
    key: &Key,
    revision: Option<Revision>,
    mut writes: Vec<Command>,
    start_by: Instant,
) -> Result<bool, StoreError> {
    writes.insert(0, Command::Key(KeyCommand::Require(revision)));
    writes.iter().try_for_each(|command| session.check(command))?;
    for reply in session.execute(key.clone(), writes, start_by).await? {
        if let Reply::ConditionFailed { .. } = reply {
            return Ok(false);
        }
        // The replica may have lower limits than this node.
        if let Reply::Rejected(why) = reply {
            return Err(StoreError::Unknown(format!("a replica rejected one of its writes: {why}")));
        }
    }
    Ok(true)
}
