//! I-4 at minting: no version covered by a write's context remains live on the replica that mints the write.
//! This holds while the key has had fewer writes than a replica remembers request IDs.

use super::short_id;
use crate::oracle::{Mint, Oracle};

/// Checks one mint.
pub(crate) fn check(oracle: &Oracle, mint: &Mint) -> Result<(), String> {
    let seen = |beside: &&usize| {
        let written = &oracle.writes[**beside];
        // A token does not list a write that was superseded by timestamp, and may cover only one of its two
        // mints.
        let by_timestamp = written.dots.len() > 1 && oracle.blind_superseders(**beside).next().is_some();
        written.seen_by.binary_search(&mint.write).is_ok()
            && !oracle.may_be_forgotten(**beside)
            && !by_timestamp
    };
    match mint.beside.iter().find(seen) {
        None => Ok(()),
        Some(old) => Err(format!(
            "{}, minted as {}, did not supersede {}, which its context covers",
            short_id(&oracle.writes[mint.write].rid),
            mint.dot,
            short_id(&oracle.writes[*old].rid)
        )),
    }
}
