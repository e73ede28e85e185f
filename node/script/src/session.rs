//! The commands of one run: `redis.call` on copies of its keys.

use crate::budget::Stop;
use crate::invocation::{Copies, Invocation, KeyChange, Outcome, ServerInfo, WRITES_MAX, replayable};
use crate::json;
use crate::replay::Replays;
use anser_model::Key;
use anser_model::operation::{
    Command, Environment, MERGED_BYTES_MAX, Reply, Revision, execute, is_absent_delete,
};
use anser_model::ring::Permission;
use anser_resp::{Action, ConnectionAction, ErrorClass, ErrorReply, Frame, Pop, Protocol, Publication};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of the replies to the parts of one command, which may name the script's key many times.
const PARTS_BYTES_MAX: usize = 32 << 20;
/// Maximum memory of the messages that one run publishes.
const PUBLISHED_BYTES_MAX: usize = 4 << 20;
const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// The error reply of a command, with its code, as `redis.call` raises it.
#[derive(Debug, thiserror::Error)]
#[error("{}", String::from_utf8_lossy(.0))]
pub(crate) struct CommandError(pub(crate) ErrorReply);

/// The state of a run outside the Lua heap.
pub(crate) struct Session {
    /// The form in which the script gets replies.
    pub(crate) protocol: Protocol,
    /// The source of `math.random`.
    pub(crate) random: fastrand::Rng,
    /// The number of `redis.log` calls so far.
    pub(crate) logged: usize,
    /// The settings of `cjson`.
    pub(crate) json: json::Settings,
    /// The last refusal of a command.
    pub(crate) last_refusal: Option<ErrorReply>,
    publications: Vec<Publication>,
    published_bytes: usize,
    permission: Permission,
    server: Arc<dyn ServerInfo>,
    key: Option<Key>,
    /// The keys that commands may use, besides `key`.
    others: Arc<Copies>,
    replays: Replays,
    /// The state of `key`, and of the other keys that were used.
    changes: BTreeMap<Key, KeyChange>,
    environment: Environment,
    is_read_only: bool,
    written_bytes: usize,
}

impl Session {
    pub(crate) fn new(invocation: &Invocation) -> Session {
        let key = invocation.keys.first().cloned();
        let copied = key.clone().filter(|key| !invocation.replays.contains_key(key));
        let first = KeyChange { writes: Vec::new(), entry: invocation.entry.clone() };
        Session {
            protocol: Protocol::Resp2,
            // A run that is repeated with one more key must choose the same keys again.
            random: fastrand::Rng::with_seed(invocation.environment.writer),
            logged: 0,
            json: json::Settings::default(),
            last_refusal: None,
            publications: Vec::new(),
            published_bytes: 0,
            permission: invocation.permission,
            server: Arc::clone(&invocation.server),
            changes: copied.map(|key| (key, first)).into_iter().collect(),
            key,
            others: Arc::clone(&invocation.others),
            replays: invocation.replays.clone(),
            environment: invocation.environment,
            is_read_only: invocation.is_read_only || invocation.script.is_read_only,
            written_bytes: 0,
        }
    }

    pub(crate) fn finish(mut self, reply: Frame) -> Outcome {
        let KeyChange { writes, entry } =
            self.key.and_then(|key| self.changes.remove(&key)).unwrap_or_default();
        let caught = self.last_refusal.filter(|_| !reply.is_refusal());
        Outcome {
            reply,
            publications: self.publications,
            caught,
            writes,
            entry,
            others: self.changes,
            missing: None,
            unstaged: None,
            replays: Some(self.replays),
        }
    }

    /// Executes a request. The script can handle an error reply, but not a [`Stop`].
    pub(crate) fn call(&mut self, arguments: &[Bytes]) -> Result<Frame, Stop> {
        match self.parse(arguments) {
            Ok(Action::Reply(frame)) | Err(frame) => Ok(frame),
            Ok(Action::Key { key, command, render }) => Ok(render.frame(self.execute(&key, command)?)),
            Ok(Action::Keys { parts, combine }) => {
                let mut execute = self.parts();
                let replies = parts.into_iter().map(|(key, command)| execute(&key, command));
                Ok(combine.frame(replies.collect::<Result<_, _>>()?))
            }
            Ok(Action::Pop(pop)) => {
                for key in &pop.keys {
                    if let Some(frame) = pop.frame(key, self.execute(key, pop.command.clone())?) {
                        return Ok(frame);
                    }
                }
                Ok(Pop::NOTHING)
            }
            Ok(Action::Compound { compound, .. }) => compound.run(self.parts()),
            Ok(Action::Publish(publication)) => self.publish(publication),
            Ok(Action::Keyspace(_)) => Err(Stop::AllKeys),
            Ok(Action::Connection(ConnectionAction::Info(sections))) => Ok(self.server.info(&sections)),
            Ok(Action::Transaction(_) | Action::Script(_) | Action::Connection(_)) => {
                Ok(Frame::error(NOT_ALLOWED))
            }
        }
    }

    fn publish(&mut self, publication: Publication) -> Result<Frame, Stop> {
        self.published_bytes +=
            size_of::<Publication>() + publication.channel.len() + publication.payload.len();
        if self.published_bytes > PUBLISHED_BYTES_MAX {
            return Err(Stop::Published(PUBLISHED_BYTES_MAX));
        }
        let reply = self.server.receivers(&publication.channel);
        if !reply.is_error() {
            self.publications.push(publication);
        }
        Ok(reply)
    }

    /// Whether the client may send a request, whatever its number of arguments. `None` for an unknown
    /// command.
    pub(crate) fn is_permitted(&self, arguments: &[Bytes]) -> Option<bool> {
        match anser_resp::find(arguments) {
            Ok(spec) if spec.needs_write_grant() => Some(self.permission >= Permission::Write),
            Ok(spec) if spec.is_read() => Some(self.permission >= Permission::Read),
            Ok(_) => Some(true),
            Err(error) if error.error_class().is_some_and(ErrorClass::is_unknown_command) => None,
            // A command of Redis that the gateway refuses.
            Err(_) => Some(false),
        }
    }

    fn parse(&self, arguments: &[Bytes]) -> Result<Action, Frame> {
        let spec = anser_resp::lookup(arguments).map_err(reworded)?;
        if self.is_read_only && spec.needs_write_grant() {
            return Err(Frame::error(READ_ONLY));
        }
        match spec.parse(arguments, self.environment.now_ms) {
            action @ Ok(Action::Keyspace(_)) => action,
            action if spec.is_allowed_in_script() => action,
            _ => Err(Frame::error(NOT_ALLOWED)),
        }
    }

    /// Executes the parts of one command, up to the limit on their replies.
    fn parts(&mut self) -> impl FnMut(&Key, Command) -> Result<Reply, Stop> {
        let mut bytes = 0;
        move |key, command| {
            let reply = self.execute(key, command)?;
            bytes += reply.payload_bytes();
            if bytes > PARTS_BYTES_MAX { Err(Stop::Replies(PARTS_BYTES_MAX)) } else { Ok(reply) }
        }
    }

    fn execute(&mut self, key: &Key, command: Command) -> Result<Reply, Stop> {
        if let Some(replay) = self.replays.get_mut(key) {
            if let Some(reply) = replay.repeat(&command)? {
                return Ok(reply);
            }
            if !self.others.contains_key(key) {
                return Err(Stop::Unstaged(Box::new((key.clone(), command))));
            }
        }
        if !self.changes.contains_key(key)
            && let Some(entry) = self.others.get(key)
        {
            self.changes.insert(key.clone(), KeyChange { writes: Vec::new(), entry: entry.clone() });
        }
        let KeyChange { writes, entry } =
            self.changes.get_mut(key).ok_or_else(|| Stop::OtherKey(key.clone()))?;
        // Each command needs its own list positions and random choices.
        self.environment.next_revision = Revision(self.environment.next_revision.0.wrapping_add(1));
        let needs_tombstone =
            is_absent_delete(&command, entry.as_ref(), &self.environment) && writes.last() != Some(&command);
        let (reply, changed) = execute(&command, entry, &self.environment);
        if changed.is_some() || needs_tombstone {
            let write = replayable(command, &reply);
            self.written_bytes += write.payload_bytes();
            let bytes_max = self.environment.value_bytes_max.max(MERGED_BYTES_MAX);
            if writes.len() >= WRITES_MAX || self.written_bytes > bytes_max {
                return Err(Stop::Writes { count: WRITES_MAX, bytes: bytes_max });
            }
            writes.push(write);
        }
        Ok(reply)
    }
}

/// Redis words two errors differently for scripts.
fn reworded(error: Frame) -> Frame {
    match error.error_class() {
        Some(class) if class.is_unknown_command() => {
            Frame::error_of(class, "ERR Unknown Redis command called from script")
        }
        Some(class @ ErrorClass::Arity) => {
            Frame::error_of(class, "ERR Wrong number of args calling Redis command from script")
        }
        _ => error,
    }
}
