//! I-22 without tombstone GC: once a put whose context covers a version is acknowledged, no read with an
//! intersecting quorum returns that version. In particular, deleted data never returns.

use super::{Read, shown};
use crate::oracle::{Fate, Truth};

/// Checks one read.
pub(crate) fn check(truth: &Truth, read: &Read<'_>) -> Result<(), String> {
    let replicas = truth.slots[read.start.slot].sites.len();
    for old in &read.shown {
        if truth.may_be_forgotten(*old) {
            continue;
        }
        let written = &truth.writes[*old];
        for newer in &written.seen_by {
            let Fate::Acked { needed, at } = truth.writes[*newer].fate else { continue };
            if at <= read.start.at && needed + read.start.needed > replicas {
                return Err(format!(
                    "a read returned {}, although {} superseded it and was acknowledged at {at} us",
                    shown(&written.rid),
                    shown(&truth.writes[*newer].rid)
                ));
            }
        }
    }
    Ok(())
}
