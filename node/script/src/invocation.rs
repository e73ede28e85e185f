//! The input and the result of a run.

use crate::cache::Script;
use crate::replay::Replays;
use anser_model::Key;
use anser_model::operation::{
    COMMANDS_MAX, Command, Comparison, Entry, Environment, KeyCommand, Presence, Reply, SetCommand,
};
use anser_model::ring::Permission;
use anser_resp::{ErrorReply, Frame, Publication};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// Maximum number of writes to one key. Their request also holds the condition that the key is unchanged.
pub const WRITES_MAX: usize = COMMANDS_MAX - 1;

/// The contents of some keys; `None` for an absent one.
pub type Copies = BTreeMap<Key, Option<Entry>>;

/// The input of a run.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// The script.
    pub script: Script,
    /// The script's `KEYS`.
    pub keys: Vec<Key>,
    /// The script's `ARGV`.
    pub arguments: Vec<Bytes>,
    /// The content of the first key.
    pub entry: Option<Entry>,
    /// The other keys that commands may use.
    pub others: Arc<Copies>,
    /// The keys whose commands are staged. Once a key's replay is complete, only `others` can have its copy.
    pub replays: Replays,
    /// The time, which stands still during the run, the limits of values, and the seed of random choices.
    pub environment: Environment,
    /// Whether write commands are errors.
    pub is_read_only: bool,
    /// The client's grant for the keyspace, for `redis.acl_check_cmd`. The caller enforces it.
    pub permission: Permission,
    /// Answers `INFO` and `PUBLISH`.
    pub server: Arc<dyn ServerInfo>,
}

/// The state of the server at the start of a run. Not its text, since few scripts ask for it.
pub trait ServerInfo: Debug + Send + Sync {
    /// The reply of `INFO`, for section names in lower case.
    fn info(&self, sections: &[Bytes]) -> Frame;

    /// The reply of `PUBLISH` to a channel: the number of its subscribers, or the reason for a refusal.
    fn receivers(&self, channel: &Bytes) -> Frame;
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The reply for the client, once the writes have been applied.
    pub reply: Frame,
    /// The messages to publish, once the writes have been applied.
    pub publications: Vec<Publication>,
    /// The last refusal of a command, unless the reply is a refusal itself.
    pub caught: Option<ErrorReply>,
    /// The commands that changed the key, or deleted it while it was absent. As in Redis, they include those
    /// before a script's error. There are none if the run exceeded a limit or lacked a key.
    pub writes: Vec<Command>,
    /// The content of the first key after the writes.
    pub entry: Option<Entry>,
    /// The same for each of the other keys that the run used.
    pub others: BTreeMap<Key, KeyChange>,
    /// The key at which the run stopped, because it had no copy of it.
    pub missing: Option<Key>,
    /// The command at which the run stopped, because its key's replay lacks it.
    pub unstaged: Option<(Key, Command)>,
    /// The replays after the run; `None` if it was stopped.
    pub replays: Option<Replays>,
}

impl Outcome {
    /// The outcome of a run that leaves its first key with this content, and writes nothing.
    pub(crate) fn unchanged(reply: Frame, entry: Option<Entry>) -> Outcome {
        Outcome {
            reply,
            publications: Vec::new(),
            caught: None,
            writes: Vec::new(),
            entry,
            others: BTreeMap::new(),
            missing: None,
            unstaged: None,
            replays: None,
        }
    }
}

/// The effect of a run on one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyChange {
    /// See [`Outcome::writes`].
    pub writes: Vec<Command>,
    /// The key's content after the writes.
    pub entry: Option<Entry>,
}

/// Turns a command that changed a key into one that makes the same change to the same value at any replica
/// and at a later time.
pub fn replayable(command: Command, reply: &Reply) -> Command {
    match (command, reply) {
        (Command::Set(SetCommand::Pop(_)), Reply::Items(members)) => {
            Command::Set(SetCommand::Remove(members.clone()))
        }
        (Command::Key(KeyCommand::Expire { expiry, .. }), Reply::Integer(1)) => {
            Command::Key(KeyCommand::Expire { expiry, presence: Presence::Any, comparison: Comparison::Any })
        }
        (command, _) => command,
    }
}
