//! I-1: a dot is never assigned to two requests.

use crate::oracle::{Mint, Truth};

/// Checks one mint.
pub(crate) fn check(truth: &Truth, mint: &Mint) -> Result<(), String> {
    match mint.reused {
        None => Ok(()),
        Some(other) => {
            let (dot, rid, before) = (mint.dot, truth.writes[mint.write].rid, truth.writes[other].rid);
            Err(format!("dot {dot} was assigned to {before:?} and then to {rid:?}"))
        }
    }
}
