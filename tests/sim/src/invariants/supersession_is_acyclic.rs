//! I-4 for retries: a write never supersedes a write that superseded it. A retry whose request ID a replica
//! no longer remembers may reappear as a sibling, but never removes a later write.

use super::shown;
use crate::oracle::{Mint, Truth};
use std::collections::BTreeSet;

/// Checks one mint.
pub(crate) fn check(truth: &Truth, mint: &Mint) -> Result<(), String> {
    // A write that is minted for the first time cannot have been superseded.
    if mint.took_off.is_empty() || truth.writes[mint.write].dots.len() < 2 {
        return Ok(());
    }
    let heirs = heirs_of(truth, mint.write);
    match mint.took_off.iter().find(|gone| heirs.contains(gone)) {
        None => Ok(()),
        Some(heir) => Err(format!(
            "{}, minted again as {}, removed {}, which had superseded it",
            shown(&truth.writes[mint.write].rid),
            mint.dot,
            shown(&truth.writes[*heir].rid)
        )),
    }
}

/// All writes that superseded `write`, directly or transitively.
fn heirs_of(truth: &Truth, write: usize) -> BTreeSet<usize> {
    let mut heirs = BTreeSet::new();
    let mut stack = vec![write];
    while let Some(next) = stack.pop() {
        for heir in truth.settlers(next) {
            if heirs.insert(heir) {
                stack.push(heir);
            }
        }
    }
    heirs
}
