//! The writes of an evaluation, in the form in which replicas get them.
//!
//! Invariant (I-163): the writes turn each loaded value into its final copy, whatever the replica's clock
//! shows. If that copy has expired by then, they leave the key absent. Three rules ensure this:
//!
//! 1. A write contains no random choice, and no expiry time that is relative or past ([`replayable`]).
//! 2. Only the last write of a key sets an expiry time ([`postpone_expiry`]).
//! 3. The caller's condition, a guess or a revision, fails if the loaded value has expired at the replica.
//!
//! Not the evaluation's time in the request, since replicas of earlier releases could not use it; only the
//! commands on streams carry it. Not a write of the final copy, since that would cost as much as the whole
//! collection.

use anser_model::Key;
use anser_model::types::operation::{
    Collection, Command, Comparison, ELEMENT_OVERHEAD_BYTES, Entry, Expiry, KeyCommand, Kind, ListCommand,
    MapCommand, Presence, Reply, Score, SetCommand, SortedSetCommand,
};
use bytes::Bytes;

pub(crate) const DELETE: Command = Command::Key(KeyCommand::Delete);
/// The limits of a joined push, which keep it far below those of a command.
const JOINED_ITEMS_MAX: usize = 4096;
const JOINED_BYTES_MAX: usize = 1 << 20;

/// The result of an evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkspaceChanges {
    /// The commands to apply. Those of one key fit one request, unless its value is too large for that.
    pub writes: Vec<(Key, Command)>,
    /// Whether a step has written. If not, `writes` only delete keys that the evaluation saw as expired.
    pub has_written: bool,
}

/// What a command has done to the copy of its key.
pub(crate) struct CommandEffect<'a> {
    pub reply: &'a Reply,
    /// The time of the evaluation.
    pub now_ms: u64,
    /// The key's expiry time before the command, if it had one.
    pub old_expiry_ms: Option<u64>,
    /// The key's content after the command.
    pub entry: Option<&'a Entry>,
}

/// The writes that repeat the effect of a command, without its random choices and its readings of the clock.
pub(crate) fn replayable(
    command: Command,
    effect: &CommandEffect<'_>,
) -> impl Iterator<Item = Command> + use<> {
    let new_expiry_ms = effect.entry.and_then(|entry| entry.expires_at_ms);
    let mut write = if command.is_replayable() { command } else { resolve(command, effect) };
    let mut default_expiry = None;
    match write.expiry_mut() {
        // The time has passed here, but it may not have at the replica.
        Some(_) if effect.entry.is_none() => write = DELETE,
        Some(expiry) => *expiry = absolute(new_expiry_ms),
        // The command has created the key with the keyspace's TTL, which the replica would count anew.
        None if new_expiry_ms != effect.old_expiry_ms => default_expiry = new_expiry_ms.map(Expiry::AtMs),
        None => {}
    }
    [write].into_iter().chain(default_expiry.map(expire))
}

/// Replaces the choices of a command that depend on chance or on the clock with their results.
fn resolve(command: Command, effect: &CommandEffect<'_>) -> Command {
    match (command, effect.reply) {
        (Command::Set(SetCommand::Pop(_)), Reply::Items(members)) => {
            Command::Set(SetCommand::Remove(members.clone()))
        }
        // Its condition has held here. At the replica, it would see a key whose expiry time is postponed.
        (Command::Key(KeyCommand::Expire { expiry, .. }), _) => expire(expiry),
        // The stream and the time determine every ID, delivery, claim and trim (I-263).
        (Command::Stream { command, at_ms }, _) => {
            Command::Stream { command, at_ms: at_ms.or(Some(effect.now_ms)) }
        }
        _ => unreachable!("every command that is not replayable has a rule here"),
    }
}

/// Lets only the last of a key's [`replayable`] writes set an expiry time. `entry` is their result.
///
/// An earlier time could pass before the replica runs the writes. The replica would then delete the key
/// between two of them, and the remaining ones would create another value without that expiry time.
pub(crate) fn postpone_expiry(writes: &mut Vec<Command>, entry: Option<&Entry>) {
    let Some((last, earlier)) = writes.split_last_mut() else { return };
    let mut is_postponed = false;
    for expiry in earlier.iter_mut().filter_map(Command::expiry_mut) {
        is_postponed = *expiry != Expiry::Never;
        *expiry = Expiry::Never;
    }
    if is_postponed
        && last.expiry_mut().is_none()
        && let Some(expires_at_ms) = entry.and_then(|entry| entry.expires_at_ms)
    {
        writes.push(expire(Expiry::AtMs(expires_at_ms)));
    }
}

/// Joins consecutive pushes to one end of a list into commands of at most `bytes_max`. A request holds few
/// commands, and each further request replicates the key's whole draft again.
pub(crate) fn join_pushes(writes: Vec<Command>, bytes_max: usize) -> Vec<Command> {
    let bytes_max = bytes_max.min(JOINED_BYTES_MAX);
    let mut joined: Vec<Command> = Vec::new();
    let mut last_bytes = 0;
    for mut write in writes {
        let bytes = write.payload_bytes();
        // Each write has changed the key, so the condition of a push that needs the key has held.
        if let Some(Command::List(ListCommand::Push { end, items, .. })) = joined.last_mut()
            && let Command::List(ListCommand::Push { end: next_end, items: further, .. }) = &mut write
            && end == next_end
            && items.len() + further.len() <= JOINED_ITEMS_MAX
            && last_bytes + bytes <= bytes_max
        {
            items.append(further);
            last_bytes += bytes;
        } else {
            joined.push(write);
            last_bytes = bytes;
        }
    }
    joined
}

/// The commands of at most about `bytes_max` that give a key this map, set or sorted set. A replica rebuilds
/// an unpaged collection for each command, so the original ones could take it quadratic time.
pub(crate) fn refill(collection: &Collection, expires_at_ms: Option<u64>, bytes_max: usize) -> Vec<Command> {
    let bytes_max = bytes_max.min(JOINED_BYTES_MAX);
    let mut writes = vec![DELETE];
    let mut piece = Vec::new();
    let mut piece_bytes = 0;
    for (name, content) in collection.iter() {
        let bytes = name.len() + content.len() + ELEMENT_OVERHEAD_BYTES;
        if piece_bytes + bytes > bytes_max && !piece.is_empty() {
            writes.push(addition(collection.kind(), std::mem::take(&mut piece)));
            piece_bytes = 0;
        }
        piece.push((name.clone(), content.clone()));
        piece_bytes += bytes;
    }
    writes.push(addition(collection.kind(), piece));
    // The first addition has set the keyspace's TTL.
    writes.push(expire(absolute(expires_at_ms)));
    writes
}

fn addition(kind: Kind, elements: Vec<(Bytes, Bytes)>) -> Command {
    let scored = |(member, score): (Bytes, Bytes)| (member, Score::from_bytes(&score).unwrap_or_default());
    match kind {
        Kind::Map => Command::Map(MapCommand::Set(elements)),
        Kind::Set => Command::Set(SetCommand::Add(elements.into_iter().map(|(member, _)| member).collect())),
        Kind::SortedSet => Command::SortedSet(SortedSetCommand::Add {
            members: elements.into_iter().map(scored).collect(),
            presence: Presence::Any,
            comparison: Comparison::Any,
            counts_changed: false,
        }),
        Kind::String | Kind::List | Kind::Stream => unreachable!("only scattered elements are written again"),
    }
}

/// The command that gives a key this content.
pub(crate) fn overwrite(entry: Option<&Entry>) -> Command {
    Command::Key(entry.map_or(KeyCommand::Delete, |entry| KeyCommand::Write {
        value: entry.value.clone(),
        expiry: absolute(entry.expires_at_ms),
    }))
}

fn expire(expiry: Expiry) -> Command {
    Command::Key(KeyCommand::Expire { expiry, presence: Presence::Any, comparison: Comparison::Any })
}

fn absolute(expires_at_ms: Option<u64>) -> Expiry {
    expires_at_ms.map_or(Expiry::Never, Expiry::AtMs)
}

#[cfg(test)]
mod tests;
