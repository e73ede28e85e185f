//! Violations that two replies prove by their revisions alone, whatever the unknown writes did.
//!
//! The search would find them too, but might exhaust its budget first, and could not name the pair.

use super::event::{CheckedCommand, CheckedReply, Event};
use super::key_history::{CheckedOperation, Role};

/// The first contradiction in revision order: its description and the two operations.
pub fn contradiction(operations: &[CheckedOperation]) -> Option<(&'static str, [Event; 2])> {
    let mut placed: Vec<((u64, bool), &CheckedOperation)> =
        operations.iter().filter_map(|operation| Some((place(operation)?, operation))).collect();
    // The sort is stable, so the operations of one place stay in invocation order.
    placed.sort_by_key(|(place, _)| *place);
    let mut last_invoked = placed.first()?.1;
    let mut last_valued: Option<(u64, i64, &CheckedOperation)> = None;
    for ((revision, _), operation) in placed {
        if operation.returned < last_invoked.event.invoked {
            let reason = "the second began after the first ended, but its revision places it earlier";
            return Some((reason, [operation.event, last_invoked.event]));
        }
        if operation.event.invoked > last_invoked.event.invoked {
            last_invoked = operation;
        }
        let Some(value) = value(operation) else { continue };
        if let Some((_, other_value, other)) = last_valued.filter(|(other, ..)| *other == revision) {
            if operation.role == Role::Creates(revision) {
                return Some(("two writes created one revision", [other.event, operation.event]));
            }
            if value != other_value {
                return Some(("one revision has two values", [other.event, operation.event]));
            }
        }
        last_valued = Some((revision, value, operation));
    }
    None
}

/// An operation's place in every linearization: a revision, and whether it follows that revision's creation.
fn place(operation: &CheckedOperation) -> Option<(u64, bool)> {
    match operation.role {
        Role::Creates(revision) => Some((revision, false)),
        Role::Reads | Role::Deletes => Some((operation.needs?, true)),
    }
}

/// The value that an operation stored or returned.
fn value(operation: &CheckedOperation) -> Option<i64> {
    match (operation.event.command, operation.reply) {
        (_, CheckedReply::Value { value, .. })
        | (CheckedCommand::Put { value, .. }, CheckedReply::Written { .. }) => Some(value),
        _ => None,
    }
}
