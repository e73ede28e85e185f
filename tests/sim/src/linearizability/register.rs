//! The sequential specification of one key: the effect of each command, and the replies that it allows.
//!
//! Deliberately absent: the choice of revisions, which the search assigns in increasing order.

use super::event::{CheckedCommand, CheckedReply, Condition};

/// A key's state. `None` is an absent key.
pub type State = Option<Entry>;

/// A stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub value: i64,
    /// `None` is a revision that appears nowhere in the history, so it equals no other.
    pub revision: Option<u64>,
    pub expires: bool,
}

fn holds(condition: Condition, state: State) -> bool {
    match condition {
        Condition::None => true,
        Condition::Absent => state.is_none(),
        Condition::Present => state.is_some(),
        Condition::Revision(revision) => state.is_some_and(|entry| entry.revision == Some(revision)),
    }
}

/// The state after a write that stores any value under `revision`, or `None` if the command does not write.
pub fn write(state: State, command: CheckedCommand, revision: Option<u64>) -> Option<State> {
    if !holds(command.condition(), state) {
        return None;
    }
    match command {
        CheckedCommand::Get => None,
        CheckedCommand::Put { value, expires, .. } => Some(Some(Entry { value, revision, expires })),
        CheckedCommand::Delete { .. } => Some(None),
        CheckedCommand::Increment { by, expires } => {
            let (value, expires) = state.map_or((0, expires), |entry| (entry.value, entry.expires));
            Some(Some(Entry { value: value.checked_add(by)?, revision, expires }))
        }
    }
}

/// The state after a command that got this reply, or `None` if the reply is impossible in `state`.
pub fn step(state: State, command: CheckedCommand, reply: CheckedReply) -> Option<State> {
    let unchanged_if = |possible: bool| possible.then_some(state);
    let has = |revision| holds(Condition::Revision(revision), state);
    let has_value = |state: State, value| state.is_some_and(|entry| entry.value == value);
    let fails = !holds(command.condition(), state);
    match (command, reply) {
        (CheckedCommand::Get, CheckedReply::Absent) => unchanged_if(state.is_none()),
        (CheckedCommand::Get, CheckedReply::Value { value, revision }) => {
            unchanged_if(has(revision) && has_value(state, value))
        }
        (CheckedCommand::Put { .. }, CheckedReply::Written { revision }) => {
            write(state, command, Some(revision))
        }
        (CheckedCommand::Increment { .. }, CheckedReply::Value { value, revision }) => {
            write(state, command, Some(revision)).filter(|after| has_value(*after, value))
        }
        (CheckedCommand::Delete { .. }, CheckedReply::Deleted { existed }) => {
            let is_possible = existed.is_none_or(|existed| existed == state.is_some());
            if is_possible { write(state, command, None) } else { None }
        }
        (_, CheckedReply::ConditionFailed { current }) => {
            unchanged_if(fails && current.map_or(state.is_none(), has))
        }
        (_, CheckedReply::Mismatch) => unchanged_if(fails),
        (
            _,
            CheckedReply::Absent
            | CheckedReply::Value { .. }
            | CheckedReply::Written { .. }
            | CheckedReply::Deleted { .. },
        ) => None,
    }
}
