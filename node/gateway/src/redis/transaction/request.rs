//! Sends commands on one key as one request, which a limit undoes as a whole.
//!
//! Invariant (I-64): a refused request has had no effect.

use super::failure::Failure;
use super::plan::{ItemAnswer, Plan, Verdict};
use crate::redis::session::unexpected_reply;
use crate::store::{KeepReply, Persistence};
use anser_model::Key;
use anser_model::state::register::hands_over_data;
use anser_model::types::operation::{
    Command, Expiry, KeyCommand, Rejection, Reply, ReplySize, Revision, Value,
};
use bytes::Bytes;

/// Runs commands that fit one request. `required` is the revision, or absence, that the key must have.
pub(super) async fn send(
    plan: &Plan<'_>,
    key: &Key,
    required: Option<Option<Revision>>,
    commands: Vec<Command>,
) -> Result<Verdict, Failure> {
    let keeps_reply = plan.keeps_verdict || hands_over_data(&commands);
    send_guarded(plan, key, required, commands, keeps_reply).await
}

/// Sends commands as a trial: a request that meets the same limits, outages and full disks as theirs, but has
/// no effect. They must fit one request beside a further command.
pub(super) async fn try_out(plan: &Plan<'_>, key: &Key, commands: &[Command]) -> Result<(), Failure> {
    // It meets a limit on every value, which no other command meets. That undoes the request on the nodes of
    // every release.
    let undoing = Command::Restore {
        value: Value::Bytes(Bytes::new()),
        expiry: Expiry::Never,
        above: Revision(u64::MAX),
    };
    let trial = commands.iter().cloned().chain([undoing]).collect();
    match send_guarded(plan, key, None, trial, false).await {
        Err(failure) if failure == Rejection::RevisionTooLarge.into() => Ok(()),
        Err(failure) => Err(failure),
        Ok(_) => Err(unexpected_reply().into()),
    }
}

/// `keeps_reply` tells whether a linearizable key keeps the reply to a write (I-320).
async fn send_guarded(
    plan: &Plan<'_>,
    key: &Key,
    required: Option<Option<Revision>>,
    commands: Vec<Command>,
    keeps_reply: bool,
) -> Result<Verdict, Failure> {
    let Plan { session, start_by, .. } = *plan;
    let count = commands.len();
    let has_written = !commands.iter().all(Command::is_read);
    // The guard also marks the request as a block, whose verdict can be kept.
    let is_kept = keeps_reply && session.is_linearizable();
    let returns_data = |command: &Command| command.reply_size() != ReplySize::Small;
    let needs_undo = has_written && (is_kept || count > 1 || commands.iter().any(returns_data));
    let undo = KeyCommand::AllOrNothing { reply_bytes_max: plan.reply_bytes_max as u64 };
    let guards = needs_undo.then_some(undo).into_iter().chain(required.map(KeyCommand::Require));
    let request = guards.map(Command::Key).chain(commands).collect();
    let has_client = || !plan.give_up().is_cancelled();
    let persistence = Persistence {
        abandoned: plan.give_up,
        // Otherwise the session decides, since the burial of a job outlasts its client.
        has_client: plan.give_up.is_some().then_some(&has_client),
        keep_reply: if keeps_reply { KeepReply::IfNeeded } else { KeepReply::Never },
        is_patient: plan.give_up.is_some() && !keeps_reply,
        ..Persistence::after(start_by)
    };
    let replies = session.execute_persistently(key.clone(), request, start_by, persistence).await?;
    for reply in &replies {
        match reply {
            Reply::ConditionFailed { .. } => return Ok(Verdict::WatchFailed),
            Reply::Rejected(why) if why.is_limit() => return Err((*why).into()),
            _ => {}
        }
    }
    let guard_count = replies.len().saturating_sub(count);
    let answers = replies.into_iter().skip(guard_count).map(ItemAnswer::Reply).collect();
    Ok(Verdict::Committed { answers, has_written })
}
