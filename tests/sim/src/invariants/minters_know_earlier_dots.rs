//! The basis of I-2: a replica that mints a dot has seen all earlier dots of the same instance for that key.
//! A dot in a context implies its predecessors, so a replica that lost data must continue under a new
//! instance ID.

use super::shown;
use crate::oracle::{Mint, Truth};

/// Checks one mint.
pub(crate) fn check(truth: &Truth, mint: &Mint) -> Result<(), String> {
    match mint.forgot {
        None => Ok(()),
        Some(before) => Err(format!(
            "{} was minted as {} by a replica that lacks {before}",
            shown(&truth.writes[mint.write].rid),
            mint.dot
        )),
    }
}
