//! I-41: one client that awaits each reply, with R + W > N and no fallback node, gets the replies of a plain
//! value. Clocks affect only the moment of expiry. An *unknown* update counts as a concurrent writer. A plain
//! `SET` in timestamp order has only I-336.
//!
//! Every batch is also checked on its own, whatever ran concurrently: it follows the updates that it must
//! have read, and its replies and its result are those of a plain value.
//!
//! I-249: an unread put is sent only if the coordinator's replica and the executor meet the read level. The
//! executor mints it only above all timestamps of a key without cells. Also checked by
//! `unread_put_is_minted_only_above_all_stamps_of_a_key_without_cells`.

use crate::oracle::{Oracle, Replay, TypedRequest, comparable, comparable_replies};
use anser_model::types::operation::{Command, Entry, Expiry, KeyCommand, Reply, StringCommand};
use anser_model::{Hlc, KeyState};

/// The most by which a command's time may be ahead of its executor's clock.
const AHEAD_MS_MAX: u64 = 1000;

/// The time of a command with this timestamp, on an executor whose clock reads `wall_ms`.
pub(crate) fn time_of(stamp: Hlc, wall_ms: u64) -> u64 {
    if stamp.ms() > wall_ms + AHEAD_MS_MAX { wall_ms } else { stamp.ms() }
}

/// The absolute expiry time that a command sets.
fn deadline_of(command: &Command) -> Option<u64> {
    match command {
        Command::Key(KeyCommand::Expire { expiry: Expiry::AtMs(at_ms), .. })
        | Command::String(StringCommand::Set { expiry: Some(Expiry::AtMs(at_ms)), .. }) => Some(*at_ms),
        _ => None,
    }
}

/// Checks a request of a key's only client, which ran between two times on one of the values `before`.
/// Returns the values that the key may hold now.
pub(crate) fn check_sequential(
    before: &[Option<Entry>],
    commands: &[Command],
    replies: &[Reply],
    earliest_ms: u64,
    latest_ms: u64,
) -> Result<Vec<Option<Entry>>, String> {
    let mut after = Vec::new();
    let got = comparable_replies(replies);
    for entry in before {
        let deadlines =
            commands.iter().filter_map(deadline_of).chain(entry.as_ref().and_then(|it| it.expires_at_ms));
        let times = deadlines.filter(|at_ms| (earliest_ms..=latest_ms).contains(at_ms)).chain([earliest_ms]);
        for now_ms in times {
            let mut replay = Replay::of_value(entry.clone(), Hlc::from_ms(now_ms), None);
            let is_known = |entry: &Option<Entry>| {
                after.iter().cloned().map(comparable).any(|it| it == comparable(entry.clone()))
            };
            if comparable_replies(&replay.run(commands)) == got && !is_known(&replay.entry) {
                after.push(replay.entry);
            }
        }
    }
    if after.is_empty() {
        let window = format!("between {earliest_ms} and {latest_ms} ms");
        return Err(format!("{commands:?} got {replies:?} {window}, but the key held one of {before:?}"));
    }
    Ok(after)
}

/// Checks the replies to a request against those of the plain value on which its batch ran.
pub(crate) fn check_replies(commands: &[Command], replies: &[Reply], plain: &[Reply]) -> Result<(), String> {
    if comparable_replies(replies) == comparable_replies(plain) {
        return Ok(());
    }
    Err(format!("{commands:?} got {replies:?}, but a plain value gives {plain:?}"))
}

/// Checks the state that a batch has left, at the batch's time.
pub(crate) fn check_result(after: &KeyState, replay: &Replay<'_>, now_ms: u64) -> Result<(), String> {
    let view = comparable(after.view(now_ms));
    let plain = comparable(replay.visible().cloned());
    if view == plain {
        return Ok(());
    }
    Err(format!("{:?} left {view:?} at {now_ms} ms, but a plain value is {plain:?}", replay.steps))
}

/// Checks that a batch's last timestamp exceeds each of the named bounds.
pub(crate) fn check_stamp(stamp: Hlc, bounds: &[(&str, Hlc)]) -> Result<(), String> {
    match bounds.iter().find(|(_, bound)| stamp <= *bound) {
        None => Ok(()),
        Some((name, bound)) => Err(format!("a batch has the timestamp {stamp:?}, but {name} is {bound:?}")),
    }
}

/// Checks that the state on which a request ran had the writes that its quorum must return.
pub(crate) fn check_read_first(oracle: &Oracle, before: &KeyState, writes: &[usize]) -> Result<(), String> {
    match writes.iter().find(|write| !oracle.knows(before, **write)) {
        None => Ok(()),
        Some(write) => {
            Err(format!("a request ran without write {write}, which was acknowledged before it began"))
        }
    }
}

/// Checks that the coordinator of a node, which has sent `reads` reads of the key, sent one of them after a
/// request of its batch arrived. An earlier read may lack a write that the request's client knew of.
/// A read that was forwarded with the request counts too.
pub(crate) fn check_read_began(request: &TypedRequest, node: usize, reads: u64) -> Result<(), String> {
    let has_read = request.arrivals.iter().any(|arrival| arrival.0 == node && arrival.1 < reads);
    if has_read || request.read_for.contains(&node) {
        return Ok(());
    }
    Err(format!("{:?} joined a batch of node {node} after its read", request.commands))
}

/// Checks that a `Set` which was minted as the blind write `set` supersedes the writes that its quorum must
/// return.
pub(crate) fn check_blind_set(oracle: &Oracle, set: usize, writes: &[usize]) -> Result<(), String> {
    let is_later = |write: &&usize| {
        !oracle.writes[**write].collected && oracle.writes[**write].issued >= oracle.writes[set].issued
    };
    match writes.iter().find(is_later) {
        None => Ok(()),
        Some(write) => {
            Err(format!("the set {set} is older than write {write}, which was acknowledged before"))
        }
    }
}
