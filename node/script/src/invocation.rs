//! The input and the result of a run.

use crate::cache::Script;
use anser_evaluator::Workspace;
use anser_model::ring::Permission;
use anser_resp::{ErrorReply, Frame, Publication};
use bytes::Bytes;
use std::fmt::Debug;
use std::sync::Arc;

/// The input of a run.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// The script.
    pub script: Script,
    /// The script's `KEYS`. Only those that it uses must be valid keys.
    pub keys: Vec<Bytes>,
    /// The script's `ARGV`.
    pub arguments: Vec<Bytes>,
    /// Executes the script's commands.
    pub workspace: Workspace,
    /// Whether write commands are errors.
    pub is_read_only: bool,
    /// The client's grant for the keyspace, for `redis.acl_check_cmd`. The caller enforces it.
    pub permission: Permission,
    /// Answers `INFO`, `SELECT` and `PUBLISH`.
    pub server: Arc<dyn ServerInfo>,
}

/// The state of the server at the start of a run. Not its text, since few scripts ask for it.
pub trait ServerInfo: Debug + Send + Sync {
    /// The database that the client has selected.
    fn database(&self) -> u32;

    /// The reply of `INFO`, for section names in lower case.
    fn info(&self, sections: &[Bytes]) -> Frame;

    /// The reply of `PUBLISH` to a channel: the number of its subscribers, or the reason for a refusal.
    fn receivers(&self, channel: &Bytes) -> Frame;
}

/// The result of a run that was not stopped.
#[derive(Clone, Debug)]
pub struct ScriptOutcome {
    /// The reply for the client, once the writes have been applied.
    pub reply: Frame,
    /// The messages to publish, once the writes have been applied.
    pub publications: Vec<Publication>,
    /// The last refusal of a command, unless the reply is a refusal itself.
    pub caught: Option<ErrorReply>,
    /// The workspace with the script's writes. As in Redis, they include those before an error.
    pub workspace: Workspace,
}
