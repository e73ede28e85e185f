//! Sends commands on one key as one request, which a limit undoes as a whole.
//!
//! Invariant (I-64): a refused request has had no effect.

use super::failure::Failure;
use super::plan::{ItemAnswer, Plan, Verdict};
use anser_model::Key;
use anser_model::types::operation::{Command, KeyCommand, Reply, ReplySize, Revision};

/// Runs commands that fit one request. `required` is the revision, or absence, that the key must have.
pub(super) async fn send(
    plan: &Plan<'_>,
    key: &Key,
    required: Option<Option<Revision>>,
    commands: Vec<Command>,
) -> Result<Verdict, Failure> {
    let count = commands.len();
    let has_written = !commands.iter().all(Command::is_read);
    // The guard also marks the request as a block, whose verdict a linearizable key keeps (I-320).
    let keeps_verdict = plan.keeps_verdict && plan.session.is_linearizable();
    let returns_data = |command: &Command| command.reply_size() != ReplySize::Small;
    let needs_undo = has_written && (keeps_verdict || count > 1 || commands.iter().any(returns_data));
    let undo = KeyCommand::AllOrNothing { reply_bytes_max: plan.reply_bytes_max as u64 };
    let guards = needs_undo.then_some(undo).into_iter().chain(required.map(KeyCommand::Require));
    let request = guards.map(Command::Key).chain(commands).collect();
    let replies = plan.session.execute(key.clone(), request, plan.start_by).await?;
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
