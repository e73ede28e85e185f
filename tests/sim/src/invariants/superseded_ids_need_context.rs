//! Where blind writes supersede by timestamp, a replica records a request ID as superseded only if some
//! context covered it. A write recorded for any other reason would count as applied on replicas that never
//! received its successor, and be lost.
//!
//! Exempt are keys with more writes than a token can list, and writes that a mint superseded other than by
//! timestamp.

use super::with_timestamp;
use crate::oracle::Oracle;
use anser_model::KeyState;
use anser_model::state::SUPERSEDED_MAX;

/// Checks two consecutive states of a key on one replica.
pub(crate) fn check(oracle: &Oracle, before: &KeyState, after: &KeyState) -> Result<(), String> {
    if after.watermark().is_none() {
        return Ok(());
    }
    let known = |hash: u64| before.superseded().binary_search_by_key(&hash, |(known, _)| *known).is_ok();
    let new = after.superseded().iter().filter(|(hash, _)| !known(*hash));
    let writes = new.filter_map(|(hash, _)| oracle.write_of_hash(*hash));
    let unseen = |write: &usize| {
        let written = &oracle.writes[*write];
        let may_have_overflowed = oracle.slots[written.slot].writes.len() >= SUPERSEDED_MAX;
        !may_have_overflowed && !written.superseded_by_context && written.seen_by.is_empty()
    };
    match writes.into_iter().find(unseen) {
        None => Ok(()),
        Some(write) => Err(format!(
            "{} is marked superseded, but no context covered it",
            with_timestamp(&oracle.writes[write])
        )),
    }
}
