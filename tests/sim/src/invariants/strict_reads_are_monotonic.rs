//! I-9: in a strict keyspace with 2R > N, once a read returns a version, every later read returns it or a
//! version that superseded it.

use super::{Read, is_known, shown};
use crate::oracle::Truth;

/// Checks a read of a strict keyspace.
pub(crate) fn check(truth: &Truth, read: &Read<'_>) -> Result<(), String> {
    if read.context.covers(&read.start.shown) {
        return Ok(());
    }
    for (write, at) in &truth.slots[read.start.slot].shown_writes {
        if *at <= read.start.at && !is_known(truth, read, *write) {
            let rid = shown(&truth.writes[*write].rid);
            return Err(format!(
                "a read that began at {} us misses {rid}, which an earlier read returned",
                read.start.at
            ));
        }
    }
    Ok(())
}
