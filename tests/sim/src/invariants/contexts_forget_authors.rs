//! I-620: restarts add no lasting entry to the context of a key without cells.
//!
//! A node of this release mints with a counter that bounds the write's timestamp, and keeps no entry below
//! the watermark but those of live dots.

use crate::oracle::contexts::is_below_watermark;
use crate::oracle::{Mint, Oracle};
use anser_model::{Dot, KeyState};

/// Checks a mint on a node of this release, and the resulting state.
pub(crate) fn check_mint(oracle: &Oracle, mint: &Mint, after: &KeyState) -> Result<(), String> {
    let issued = oracle.writes[mint.write].issued;
    if mint.dot.counter < issued.0 {
        return Err(format!("the counter of {} is below its timestamp {issued:?}", mint.dot));
    }
    let live_dots = || after.live().iter().flat_map(|(_, version)| &version.dots);
    let is_redundant =
        |last: &Dot| is_below_watermark(after, last) && live_dots().all(|dot| dot.actor != last.actor);
    let mut dots = after.context().entries().iter().map(|&(actor, counter)| Dot { actor, counter });
    match dots.find(is_redundant).filter(|_| !after.has_cells()) {
        None => Ok(()),
        Some(last) => Err(format!("a context keeps {last} below the watermark {:?}", after.watermark())),
    }
}
