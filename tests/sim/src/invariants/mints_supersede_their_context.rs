//! I-4 at minting: no version covered by a write's context remains live on the replica that mints the write.
//! This holds while the key has had fewer writes than a replica remembers request IDs.

use super::shown;
use crate::oracle::{Mint, Truth};

/// Checks one mint.
pub(crate) fn check(truth: &Truth, mint: &Mint) -> Result<(), String> {
    let seen = |beside: &&usize| {
        let written = &truth.writes[**beside];
        // A token does not list a write that was superseded by timestamp, and may cover only one of its two
        // mints.
        let by_age = written.dots.len() > 1 && truth.sweepers(**beside).next().is_some();
        written.seen_by.binary_search(&mint.write).is_ok() && !truth.may_be_forgotten(**beside) && !by_age
    };
    match mint.beside.iter().find(seen) {
        None => Ok(()),
        Some(old) => Err(format!(
            "{}, minted as {}, did not supersede {}, which its context covers",
            shown(&truth.writes[mint.write].rid),
            mint.dot,
            shown(&truth.writes[*old].rid)
        )),
    }
}
