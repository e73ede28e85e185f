//! Executes one command on a plain value, and the commands of a request in order.

use super::edit::Edit;
use super::{Command, Entry, Environment, KeyCommand, Rejection, Reply, Revision, StringCommand, apply};
use alloc::vec::Vec;

/// Once the replies of a request exceed this size, its further reads are rejected, so that the replies fit
/// into one message.
pub const REQUEST_REPLY_BYTES_MAX: usize = 16 << 20;

/// Executes a command on a plain value. Returns its reply, and the revision of its change if it made one.
pub fn execute(
    command: &Command,
    entry: &mut Option<Entry>,
    environment: &Environment,
) -> (Reply, Option<Revision>) {
    entry.take_if(|entry| entry.is_expired(environment.now_ms));
    let (reply, edits) = apply(command, entry.as_ref(), environment);
    let revision = match reply {
        Reply::Written { revision } => revision,
        _ => environment.next_revision,
    };
    let changed = (!edits.is_empty()).then_some(revision);
    if changed.is_some() {
        Edit::perform_all(edits, entry, revision, environment);
    }
    entry.take_if(|entry| entry.is_expired(environment.now_ms));
    (reply, changed)
}

/// Runs the commands of one request in order, and skips those after a failed
/// [`Require`](KeyCommand::Require) or [`RequireSuccess`](KeyCommand::RequireSuccess). See also
/// [`REQUEST_REPLY_BYTES_MAX`].
pub fn run_request(commands: &[Command], mut run: impl FnMut(&Command) -> Reply) -> Vec<Reply> {
    let mut is_aborted = false;
    let mut has_rejection = false;
    let mut reply_bytes = 0;
    let run_one = |command: &Command| {
        is_aborted |= has_rejection && matches!(command, Command::Key(KeyCommand::RequireSuccess));
        if is_aborted {
            return Reply::Skipped;
        }
        if reply_bytes > REQUEST_REPLY_BYTES_MAX && is_refusable(command) {
            has_rejection = true;
            return Reply::Rejected(Rejection::ReplyTooLarge);
        }
        let reply = run(command);
        has_rejection |= matches!(reply, Reply::Rejected(_));
        reply_bytes += reply.payload_bytes();
        is_aborted = matches!(
            (command, &reply),
            (Command::Key(KeyCommand::Require(_)), Reply::ConditionFailed { .. })
        );
        reply
    };
    commands.iter().map(run_one).collect()
}

/// Reads, and writes that return a whole string. Pops return only as much as was stored. Never a `Require`,
/// since the commands after it would run unchecked.
fn is_refusable(command: &Command) -> bool {
    use StringCommand::{GetAndDelete, GetAndExpire, Set};
    matches!(command, Command::String(GetAndDelete | GetAndExpire(_) | Set { returns_old: true, .. }))
        || (command.is_read()
            && !matches!(command, Command::Key(KeyCommand::Require(_) | KeyCommand::RequireSuccess)))
}
