//! I-4 for retries: a write never supersedes a write that superseded it. A retry whose request ID a replica
//! no longer remembers may reappear as a sibling, but never removes a later write.

use super::short_id;
use crate::oracle::{Mint, Oracle};
use std::collections::BTreeSet;

/// Checks one mint.
pub(crate) fn check(oracle: &Oracle, mint: &Mint) -> Result<(), String> {
    // A write that is minted for the first time cannot have been superseded.
    if mint.removed.is_empty() || oracle.writes[mint.write].dots.len() < 2 {
        return Ok(());
    }
    let successors = successors_of(oracle, mint.write);
    match mint.removed.iter().find(|gone| successors.contains(gone)) {
        None => Ok(()),
        Some(successor) => Err(format!(
            "{}, minted again as {}, removed {}, which had superseded it",
            short_id(&oracle.writes[mint.write].rid),
            mint.dot,
            short_id(&oracle.writes[*successor].rid)
        )),
    }
}

/// All writes that superseded `write`, directly or transitively.
fn successors_of(oracle: &Oracle, write: usize) -> BTreeSet<usize> {
    let mut successors = BTreeSet::new();
    let mut stack = vec![write];
    while let Some(next) = stack.pop() {
        for successor in oracle.superseders(next) {
            if successors.insert(successor) {
                stack.push(successor);
            }
        }
    }
    successors
}
