//! The commands of one run: `redis.call` in its workspace.
//!
//! Invariant (I-64): a script never sees an error that Redis lacks. The exception is a missing command or
//! library before its first write, so that a script can detect features.

use crate::budget::{ScriptLimits, Stop};
use crate::invocation::{Invocation, ScriptOutcome, ServerInfo};
use crate::json;
use anser_evaluator::{CommandWork, KeyStep, Refusal, Workspace};
use anser_model::ring::Permission;
use anser_resp::{
    Action, Blocking, ConnectionAction, ErrorClass, ErrorReply, Frame, KeyspaceAction, Pattern, Protocol,
    Publication, Scan, Spec,
};
use bytes::Bytes;
use std::sync::Arc;

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const OTHER_DATABASE: &str =
    "ERR SELECT of another database is not supported in scripts; send it before the script";
const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";
const UNKNOWN_COMMAND: &str = "ERR Unknown Redis command called from script";
const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";

/// The error reply of a command, with its code, as `redis.call` raises it.
#[derive(Debug, thiserror::Error)]
#[error("{}", String::from_utf8_lossy(.0))]
pub(crate) struct CommandError(pub(crate) ErrorReply);

/// The error of a missing command or library, or of too many results of `unpack`. It stops the run, unless
/// the script catches it.
#[derive(Debug)]
pub(crate) struct MissingFeature(pub(crate) Stop);

impl std::error::Error for MissingFeature {}

impl std::fmt::Display for MissingFeature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ERR {}", self.0)
    }
}

/// The result of a request that does not stop the run.
pub(crate) enum Called {
    /// Its reply, which may be an error.
    Replied(Frame),
    /// The error of a command that only Redis has.
    Missing(ErrorReply),
}

/// The state of a run outside the Lua heap.
pub(crate) struct ScriptSession {
    /// The form in which the script gets replies.
    pub(crate) protocol: Protocol,
    /// The source of `math.random`.
    pub(crate) random: fastrand::Rng,
    /// The number of `redis.log` calls so far.
    pub(crate) logged: usize,
    /// The settings of `cjson`.
    pub(crate) json: json::JsonSettings,
    /// Whether a write command or `PUBLISH` has succeeded, even if it changed nothing.
    pub(crate) has_written: bool,
    /// The last refusal that the script could catch.
    last_refusal: Option<ErrorReply>,
    publications: Vec<Publication>,
    published_bytes: usize,
    published_bytes_max: usize,
    permission: Permission,
    server: Arc<dyn ServerInfo>,
    workspace: Workspace,
    is_read_only: bool,
}

impl ScriptSession {
    pub(crate) fn new(invocation: &Invocation, workspace: Workspace, limits: &ScriptLimits) -> ScriptSession {
        ScriptSession {
            protocol: Protocol::Resp2,
            // A run that is repeated with one more key must choose the same keys again.
            random: fastrand::Rng::with_seed(workspace.seed()),
            logged: 0,
            json: json::JsonSettings::default(),
            has_written: false,
            last_refusal: None,
            publications: Vec::new(),
            published_bytes: 0,
            published_bytes_max: limits.published_bytes_max,
            permission: invocation.permission,
            server: Arc::clone(&invocation.server),
            workspace,
            is_read_only: invocation.is_read_only || invocation.script.is_read_only,
        }
    }

    pub(crate) fn finish(self, reply: Frame) -> ScriptOutcome {
        let caught = if reply.is_refusal() { None } else { self.last_refusal };
        ScriptOutcome { reply, publications: self.publications, caught, workspace: self.workspace }
    }

    pub(crate) fn work(&self) -> CommandWork {
        self.workspace.work()
    }

    /// Executes a request. A listing halts once `may_continue` returns false.
    pub(crate) fn call(
        &mut self,
        arguments: &[Bytes],
        may_continue: &dyn Fn() -> bool,
    ) -> Result<Called, Stop> {
        let called = match anser_resp::lookup(arguments) {
            Ok(spec) if spec.is_missing_in_script() => Called::Missing(missing_in_script(spec)),
            Ok(spec) if spec.name() == "select" => self.select(spec, arguments),
            Ok(spec) => Called::Replied(self.execute(spec, arguments, may_continue)?),
            Err(Frame::Error(error)) => lookup_failed(error),
            Err(other) => Called::Replied(other),
        };
        if let Called::Replied(Frame::Error(error)) | Called::Missing(error) = &called
            && error.class.is_refusal()
        {
            self.last_refusal = Some(error.clone());
        }
        match called {
            Called::Missing(error) if self.has_written => Err(Stop::MissingCommand(error)),
            called => Ok(called),
        }
    }

    fn parse(&self, spec: &Spec, arguments: &[Bytes]) -> Result<Action, Frame> {
        spec.parse(arguments, &|| self.workspace.now_ms(), self.server.database())
    }

    /// A script cannot leave its keyspace.
    fn select(&self, spec: &Spec, arguments: &[Bytes]) -> Called {
        let current = Action::Connection(ConnectionAction::Select(self.server.database()));
        match self.parse(spec, arguments) {
            Ok(action) if action == current => Called::Replied(Frame::OK),
            Ok(_) => {
                Called::Missing(ErrorReply { text: OTHER_DATABASE.into(), class: ErrorClass::Unsupported })
            }
            Err(error) => Called::Replied(error),
        }
    }

    fn execute(
        &mut self,
        spec: &Spec,
        arguments: &[Bytes],
        may_continue: &dyn Fn() -> bool,
    ) -> Result<Frame, Stop> {
        if self.is_read_only && spec.needs_write_grant() {
            return Ok(Frame::error(READ_ONLY));
        }
        let reply = match self.parse(spec, arguments).map(KeyStep::try_from) {
            Ok(Err(Action::Keyspace(action))) => self.list(&action, may_continue)?,
            _ if !spec.is_allowed_in_script() => Frame::error(NOT_ALLOWED),
            Ok(Ok(KeyStep::StreamRead(read))) if read.blocking != Blocking::No => {
                // Redis repeats the name as the script has spelled it.
                let name = arguments.first().map(|name| String::from_utf8_lossy(name)).unwrap_or_default();
                Frame::error(format!("ERR {name} command is not allowed with BLOCK option from scripts"))
            }
            Ok(Ok(step)) => self.workspace.call(&step).map_err(Stop::Halted)?,
            Ok(Err(Action::Reply(frame))) | Err(frame) => frame,
            Ok(Err(Action::Publish(publication))) => self.publish(publication)?,
            Ok(Err(Action::Connection(ConnectionAction::Info(sections)))) => self.server.info(&sections),
            Ok(Err(_)) => Frame::error(NOT_ALLOWED),
        };
        self.has_written |= spec.needs_write_grant() && !reply.is_error();
        match reply {
            // The access control of Redis can deny a script's command too.
            Frame::Error(error) if error.class.is_refusal() && error.class != ErrorClass::Access => {
                Err(Stop::Halted(Refusal::Request(error).into()))
            }
            reply => Ok(reply),
        }
    }

    /// `KEYS`, or a `SCAN` that returns all matches at once, whatever its cursor.
    fn list(&self, action: &KeyspaceAction, may_continue: &dyn Fn() -> bool) -> Result<Frame, Stop> {
        match action {
            KeyspaceAction::Keys(pattern) => {
                let matches = self.workspace.list(pattern, may_continue).map_err(Stop::Halted)?;
                Ok(Frame::Array(matches.into_keys().map(Frame::Bulk).collect()))
            }
            KeyspaceAction::Scan(scan) => {
                // Without its pattern, the scan checks only the types.
                let mut scan = scan.clone();
                let pattern = scan.pattern.take().unwrap_or_else(Pattern::any);
                let mut matches = self.workspace.list(&pattern, may_continue).map_err(Stop::Halted)?;
                matches.retain(|key, kind| scan.accepts(key, *kind));
                Ok(Scan::frame(0, matches.into_keys()))
            }
            _ => Err(Stop::AllKeys),
        }
    }

    fn publish(&mut self, publication: Publication) -> Result<Frame, Stop> {
        self.published_bytes +=
            size_of::<Publication>() + publication.channel.len() + publication.payload.len();
        if self.published_bytes > self.published_bytes_max {
            return Err(Stop::Published(self.published_bytes_max));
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
}

/// Redis has two of these errors too, and words them differently for scripts.
fn lookup_failed(error: ErrorReply) -> Called {
    match error.class {
        class if class.is_unknown_command() => Called::Replied(Frame::error_of(class, UNKNOWN_COMMAND)),
        ErrorClass::Arity => Called::Replied(Frame::error_of(ErrorClass::Arity, WRONG_ARITY)),
        _ => Called::Missing(error),
    }
}

fn missing_in_script(spec: &Spec) -> ErrorReply {
    let name = spec.name().replace('|', " ").to_ascii_uppercase();
    let text = format!("ERR {name} is not supported in scripts; send it outside the script");
    ErrorReply { text: text.into(), class: ErrorClass::Unsupported }
}
