//! I-28: if a single client writes a key sequentially without contexts, no read returns two versions. No read
//! with an intersecting quorum returns a version older than the last acknowledged write or delete.
//!
//! This applies to writes made after all members support superseding by timestamp, and only while clock skew
//! is within the nodes' tolerance: a client that is given a wrong time writes into the past.

use super::{Read, with_timestamp};
use crate::oracle::Oracle;

/// Checks a read of a single-writer key.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    let slot = &oracle.slots[read.start.slot];
    // Below a majority, the quorums of two writes need not intersect.
    let replicas = slot.nodes.len();
    if !oracle.clocks_agree || 2 * read.start.needed <= replicas {
        return Ok(());
    }
    if let [one, other, ..] = read.shown.as_slice() {
        let [one, other] = [one, other].map(|write| with_timestamp(&oracle.writes[*write]));
        return Err(format!("a single-writer key has the siblings {one} and {other}"));
    }
    let acked = slot.writes.iter().rev().find(|write| read.must_see(oracle, **write));
    match (acked, read.shown.first()) {
        (Some(acked), Some(shown_one)) if shown_one < acked => Err(format!(
            "a single-writer key returned {} after {} was acknowledged",
            with_timestamp(&oracle.writes[*shown_one]),
            with_timestamp(&oracle.writes[*acked])
        )),
        (_, _) => Ok(()),
    }
}
