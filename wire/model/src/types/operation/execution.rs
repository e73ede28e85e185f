//! Executes one command on a plain value, and the commands of a request in order.

use super::collection::{ADDED_BYTES_MAX, EDITS_BYTES_MAX, element_bytes};
use super::edit::Edit;
use super::paged::{ElementChange, Paged, element_tuple};
use super::{
    Command, Edits, Entry, Environment, KeyCommand, Kind, Rejection, Reply, Revision, Value, apply,
    apply_over,
};
use crate::types::pages::{BaseLayers, VisibleTuples};
use alloc::vec;
use alloc::vec::Vec;

/// Once the replies of a request exceed this size, its further reads are rejected, so that the replies fit
/// into one message.
pub const REQUEST_REPLY_BYTES_MAX: usize = 16 << 20;

/// From protocol 7, a draft may exceed [`EDITS_BYTES_MAX`] by this much, less the size of the other two
/// layers. That fits the largest transaction on a sorted set, where a new member takes two edits.
pub(crate) const DRAFT_EXTRA_BYTES: usize = 220 << 20;
/// An upper bound on the size of an element's edits, relative to its own. A new score takes three.
const EDITS_PER_ELEMENT_MAX: usize = 4;

/// Executes a command on a plain value. Returns its reply, and the revision of its change if it made one.
pub fn execute(
    command: &Command,
    entry: &mut Option<Entry>,
    environment: &Environment,
) -> (Reply, Option<Revision>) {
    entry.take_if(|entry| entry.is_expired(environment.now_ms));
    let (reply, edits) = apply(command, entry.as_ref(), environment);
    perform(reply, edits, entry, environment)
}

/// Like [`execute`], on a value that may be paged over `base`. The result and the value are invalid if `base`
/// then has faults.
pub(crate) fn execute_over(
    command: &Command,
    entry: &mut Option<Entry>,
    base: &BaseLayers<'_>,
    environment: &Environment,
) -> (Reply, Option<Revision>) {
    entry.take_if(|entry| entry.is_expired(environment.now_ms));
    let (reply, edits) = apply_over(command, entry.as_ref(), base, environment);
    let edits_elements = !matches!(edits.first(), None | Some(Edit::Replace { .. } | Edit::Expire(_)));
    let (paged, revision) = match entry.as_mut() {
        Some(Entry { value: Value::Paged(paged), revision, .. }) if edits_elements => (paged, revision),
        _ => return perform(reply, edits, entry, environment),
    };
    if let Err(rejection) = edit_paged(paged, edits, base) {
        return (Reply::Rejected(rejection), None);
    }
    *revision = environment.next_revision;
    if paged.length == 0 {
        *entry = None;
    }
    (reply, Some(environment.next_revision))
}

fn edit_paged(paged: &mut Paged, edits: Edits, base: &BaseLayers<'_>) -> Result<(), Rejection> {
    let tuples = VisibleTuples::new(&paged.edits, base);
    let mut changes = Vec::with_capacity(edits.len());
    let mut ranges = Vec::new();
    let mut bytes = 0;
    for edit in edits {
        let (name, new) = match edit {
            Edit::Put { name, content, .. } | Edit::Count { name, content, .. } => (name, Some(content)),
            Edit::Remove { name, .. } => (name, None),
            Edit::RemoveRange(removed) => {
                ranges
                    .push((tuples.tombstone(removed.names.clone(), paged.kind == Kind::SortedSet), removed));
                continue;
            }
            Edit::Replace { .. } | Edit::Expire(_) => {
                unreachable!("a command on elements edits only elements")
            }
        };
        bytes += element_bytes(&name, new.as_deref().unwrap_or_default());
        changes.push(ElementChange { old: tuples.get(&element_tuple(paged.kind, &name)), name, new });
    }
    if bytes > ADDED_BYTES_MAX {
        return Err(Rejection::TooManyElements);
    }
    if base.has_faults() {
        return Ok(());
    }
    let bytes_max = EDITS_BYTES_MAX + base.extra_edits_bytes;
    // Only a command that may have to be undone pays for a copy of the layer's segments.
    let may_exceed = !ranges.is_empty() || paged.edits.bytes() + EDITS_PER_ELEMENT_MAX * bytes > bytes_max;
    let original = may_exceed.then(|| paged.clone());
    for (tombstone, removed) in ranges {
        paged.remove_range(&removed, tombstone);
    }
    paged.change(changes.into_iter());
    // An empty collection is deleted with its edits.
    if let Some(original) = original.filter(|_| paged.length > 0 && paged.edits.bytes() > bytes_max) {
        *paged = original;
        return Err(Rejection::TooManyElements);
    }
    Ok(())
}

fn perform(
    reply: Reply,
    edits: Edits,
    entry: &mut Option<Entry>,
    environment: &Environment,
) -> (Reply, Option<Revision>) {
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
/// [`REQUEST_REPLY_BYTES_MAX`]. The caller must undo a request whose
/// [`AllOrNothing`](KeyCommand::AllOrNothing) is rejected.
pub fn run_request(commands: &[Command], run: impl FnMut(&Command) -> Reply) -> Vec<Reply> {
    let [Command::Key(KeyCommand::AllOrNothing { reply_bytes_max }), guarded @ ..] = commands else {
        return run_in_order(commands, run).collect();
    };
    let mut replies = vec![Reply::Done];
    let mut reply_bytes = 0;
    for reply in run_in_order(guarded, run) {
        reply_bytes += reply.memory_bytes() as u64;
        let rejection = match reply {
            Reply::Rejected(rejection) if rejection.is_limit() => rejection,
            _ if reply_bytes > *reply_bytes_max => Rejection::ReplyTooLarge,
            reply => {
                replies.push(reply);
                continue;
            }
        };
        let skipped = guarded.iter().map(|_| Reply::Skipped);
        return [Reply::Rejected(rejection)].into_iter().chain(skipped).collect();
    }
    replies
}

/// The number of a request's commands that count towards [`COMMANDS_MAX`](super::COMMANDS_MAX).
pub fn count_commands(commands: &[Command]) -> usize {
    commands.len() - usize::from(is_all_or_nothing(commands))
}

pub(crate) fn is_all_or_nothing(commands: &[Command]) -> bool {
    matches!(commands.first(), Some(Command::Key(KeyCommand::AllOrNothing { .. })))
}

/// Whether a request with these replies must have no effect.
pub(crate) fn is_refused(commands: &[Command], replies: &[Reply]) -> bool {
    is_all_or_nothing(commands) && matches!(replies.first(), Some(Reply::Rejected(_)))
}

fn run_in_order(commands: &[Command], mut run: impl FnMut(&Command) -> Reply) -> impl Iterator<Item = Reply> {
    let mut is_aborted = false;
    let mut has_rejection = false;
    let mut reply_bytes = 0;
    let run_one = move |command: &Command| {
        is_aborted |= has_rejection && matches!(command, Command::Key(KeyCommand::RequireSuccess));
        if is_aborted {
            return Reply::Skipped;
        }
        if reply_bytes > REQUEST_REPLY_BYTES_MAX && command.is_refusable() {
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
    commands.iter().map(run_one)
}
