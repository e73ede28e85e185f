//! I-8: with R + W > N and no fallback node in either quorum, a read reflects every write acknowledged before
//! it began. This implies read-your-writes.

use super::{Read, is_known, short_id};
use crate::oracle::{Oracle, WriteOutcome};

/// Checks one read.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    let start = read.start;
    let slot = &oracle.slots[start.slot];
    // Slow path: a context may lack the dot of a write that was minted twice, or superseded on a replica
    // outside this read.
    let doubtful = if read.context.covers(&start.acked) { &slot.acked_twice } else { &slot.writes };
    for write in doubtful.iter().copied() {
        let WriteOutcome::Acked { needed, at } = oracle.writes[write].outcome else { continue };
        let before = at <= start.at && needed + start.needed > slot.sites.len();
        if before && !is_known(oracle, read, write) {
            let rid = short_id(&oracle.writes[write].rid);
            return Err(format!(
                "a read that began at {} us returned {:?}, missing write {rid} (number {write}) acknowledged at {at} us",
                start.at, read.shown
            ));
        }
    }
    Ok(())
}
