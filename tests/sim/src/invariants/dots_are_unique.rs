//! I-1: a dot is never assigned to two requests.

use crate::oracle::{Mint, Oracle};

/// Checks one mint.
pub(crate) fn check(oracle: &Oracle, mint: &Mint) -> Result<(), String> {
    match mint.reused {
        None => Ok(()),
        Some(other) => {
            let dot = mint.dot;
            let rid = oracle.writes[mint.write].rid;
            let before = oracle.writes[other].rid;
            Err(format!("dot {dot} was assigned to {before:?} and then to {rid:?}"))
        }
    }
}
