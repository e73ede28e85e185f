//! The basis of I-2: a replica that mints a dot has seen all earlier dots of the same instance for that key.
//! A dot in a context implies its predecessors, so a replica that lost data must continue under a new
//! instance ID.

use super::short_id;
use crate::oracle::{Mint, Oracle};

/// Checks one mint.
pub(crate) fn check(oracle: &Oracle, mint: &Mint) -> Result<(), String> {
    match mint.forgot {
        None => Ok(()),
        Some(before) => Err(format!(
            "{} was minted as {} by a replica that lacks {before}",
            short_id(&oracle.writes[mint.write].rid),
            mint.dot
        )),
    }
}
