//! A script with its arguments, and the commands on the script cache.

use super::failure::Failure;
use super::lending::Handover;
use crate::redis::session::Session;
use crate::redis::session::libraries::may_be_schedule;
use crate::redis::session::pubsub::HeldMessages;
use crate::store::StoreError;
use anser_evaluator::Workspace;
use anser_model::Key;
use anser_model::ring::Permission;
use anser_model::types::operation::Score;
use anser_resp::{Frame, ScriptAction, ScriptSource};
use anser_script::{Invocation, Script, ScriptLoadError, Stop};
use bytes::Bytes;
use futures_util::FutureExt;
use std::sync::Arc;

/// A script with its arguments.
#[derive(Clone)]
pub(crate) struct ScriptCall {
    script: Script,
    /// The script's `KEYS`.
    names: Vec<Bytes>,
    arguments: Vec<Bytes>,
    is_read_only: bool,
    /// The messages of its latest run. Clones share them.
    pub(super) publications: HeldMessages,
}

/// A command on scripts, after its use of the cache.
pub(super) enum Prepared {
    Call(ScriptCall),
    Reply(Frame),
}

/// The keys among a script's `KEYS`. Libraries also pass other values there, such as an empty prefix.
pub(super) fn valid_keys(names: &[Bytes]) -> impl Iterator<Item = Key> {
    names.iter().filter_map(|name| Key::new(name.clone()).ok())
}

impl ScriptCall {
    /// The keys that the call declares.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        valid_keys(&self.names)
    }

    /// The only key that the script may use outside a transaction across keys.
    pub(super) fn key(&self) -> Option<Key> {
        self.keys().next()
    }

    /// The key and the time, if the call may be that with which a scheduler takes the jobs due by that time.
    pub(super) fn schedule(&self) -> Option<(Key, Score)> {
        let ([_], [time], false) = (&self.names[..], &self.arguments[..], self.is_read_only) else {
            return None;
        };
        let key = self.key().filter(may_be_schedule)?;
        Some((key, Score::new(str::from_utf8(time).ok()?.parse().ok()?)?))
    }

    pub(super) fn names(&self) -> &[Bytes] {
        &self.names
    }

    pub(super) fn arguments(&self) -> &[Bytes] {
        &self.arguments
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// The memory of the arguments.
    pub(crate) fn bytes(&self) -> usize {
        self.names.iter().chain(&self.arguments).map(|bytes| size_of::<Bytes>() + bytes.len()).sum()
    }

    /// Runs the script in a fork of a workspace, which joins it unless the script is stopped.
    pub(super) async fn invoke(
        &self,
        session: &Session,
        workspace: &mut Workspace,
        handover: Handover,
    ) -> Result<Frame, Stop> {
        let _turn = session.script_turn.lock().await;
        let invocation = Invocation {
            script: self.script.clone(),
            keys: self.names.clone(),
            arguments: self.arguments.clone(),
            workspace: match handover {
                Handover::Copy => workspace.fork(),
                Handover::Lend => workspace.lend(),
            },
            is_read_only: self.is_read_only,
            permission: permission(session).unwrap_or(Permission::None),
            server: Arc::new(session.script_server()),
        };
        let outcome = match handover {
            Handover::Copy => session.service.scripts.run(invocation).await?,
            Handover::Lend => session.service.scripts.run_once(invocation).await?,
        };
        self.publications.replace(outcome.publications);
        if let Some(error) = &outcome.caught {
            session.report_refusal(error);
        }
        workspace.join(outcome.workspace);
        Ok(outcome.reply)
    }
}

/// The call and its key, if the action runs a cached script on a key. Otherwise returns the action.
pub(crate) fn cached_call(
    session: &Session,
    action: ScriptAction,
) -> Result<(Key, ScriptCall), ScriptAction> {
    let ScriptAction::Eval { source, keys, .. } = &action else { return Err(action) };
    let found =
        valid_keys(keys).next().and_then(|key| Some((key, find(session, source).now_or_never()?.ok()?)));
    match (found, action) {
        (Some((key, script)), ScriptAction::Eval { keys: names, arguments, is_read_only, .. }) => Ok((
            key,
            ScriptCall { script, names, arguments, is_read_only, publications: HeldMessages::default() },
        )),
        (_, action) => Err(action),
    }
}

/// Performs the part of an action that concerns the cache.
pub(super) async fn prepare(session: &Session, action: ScriptAction) -> Result<Prepared, Failure> {
    let scripts = &session.service.scripts;
    let prepared = match action {
        ScriptAction::Eval { source, keys: names, arguments, is_read_only } => {
            let call = |script| ScriptCall {
                script,
                names,
                arguments,
                is_read_only,
                publications: HeldMessages::default(),
            };
            find(session, &source).await.map(call).map(Prepared::Call)
        }
        ScriptAction::Load(text) => {
            scripts.load(text).await.map(|script| Prepared::Reply(Frame::Bulk(script.sha())))
        }
        ScriptAction::Exists(names) => {
            let flags = names.iter().map(|name| Frame::Integer(scripts.exists(name).into()));
            Ok(Prepared::Reply(Frame::Array(flags.collect())))
        }
        ScriptAction::Flush => {
            scripts.flush();
            Ok(Prepared::Reply(Frame::OK))
        }
    };
    prepared.or_else(|error| match error {
        ScriptLoadError::Invalid(reply) => Ok(Prepared::Reply(reply)),
        ScriptLoadError::Stopped(stop) => Err(Failure::Stopped(stop)),
    })
}

async fn find(session: &Session, source: &ScriptSource) -> Result<Script, ScriptLoadError> {
    match source {
        ScriptSource::Text(text) => session.service.scripts.compile(text.clone()).await,
        ScriptSource::Sha(sha) => session.service.scripts.get(sha).map_err(ScriptLoadError::Invalid),
    }
}

/// The client's grant for its keyspace.
fn permission(session: &Session) -> Result<Permission, StoreError> {
    session.store().permission(&session.caller()?, &session.keyspace()?.name)
}
