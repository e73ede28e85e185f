//! I-22: once a write that superseded a version is acknowledged, no read returns that version, under the
//! conditions of I-8.
//!
//! I-22 without tombstone GC: once a put whose context covers a version is acknowledged, no read with an
//! intersecting quorum of real replicas returns that version. In particular, deleted data never returns.

use super::{Read, short_id};
use crate::oracle::{Oracle, WriteOutcome};

/// Checks one read.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    let replicas = oracle.slots[read.start.slot].sites.len();
    for old in &read.shown {
        if oracle.may_be_forgotten(*old) {
            continue;
        }
        let written = &oracle.writes[*old];
        for newer in written.seen_by.iter().filter(|newer| oracle.token_covers(**newer, *old)) {
            let WriteOutcome::Acked { needed, at } = oracle.writes[*newer].outcome else { continue };
            if at <= read.start.at && needed + read.start.needed > replicas {
                return Err(format!(
                    "a read returned {}, although {} superseded it and was acknowledged at {at} us",
                    short_id(&written.rid),
                    short_id(&oracle.writes[*newer].rid)
                ));
            }
        }
    }
    Ok(())
}
