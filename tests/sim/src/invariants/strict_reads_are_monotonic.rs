//! I-9: in a strict keyspace with 2R > N, once a read returns a version, every later read returns it or a
//! version that superseded it.

use super::{Read, is_known, short_id};
use crate::oracle::Oracle;

/// Checks a read of a strict keyspace.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    if read.context.covers(&read.start.shown) {
        return Ok(());
    }
    for (write, at) in &oracle.slots[read.start.slot].shown_writes {
        if *at <= read.start.at && !is_known(oracle, read, *write) {
            let rid = short_id(&oracle.writes[*write].rid);
            return Err(format!(
                "a read that began at {} us misses {rid}, which an earlier read returned",
                read.start.at
            ));
        }
    }
    Ok(())
}
