//! I-45: a writer's timestamp leaves its replica only once it is durable there. Otherwise the writer could
//! forget a change in a crash, and its next one would cover a cell that it has never seen.

use crate::oracle::{ChangeFate, TypedHistory};
use anser_model::KeyState;

/// Checks a state in a message, or one that the node `stored_at` appends to its log.
pub(crate) fn check(
    history: &TypedHistory,
    state: &KeyState,
    stored_at: Option<usize>,
) -> Result<(), String> {
    let mut changes = state.seen().iter().filter_map(|(writer, stamp)| history.change_at(*writer, *stamp));
    match changes.find(|change| change.fate != ChangeFate::Durable && Some(change.node) != stored_at) {
        None => Ok(()),
        Some(change) => {
            Err(format!("the batch {:?} has left node {} before its sync", change.last, change.node))
        }
    }
}
