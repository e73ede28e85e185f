//! I-3: an acknowledged version stays on some replica until it is superseded or expires, unless all its
//! holders lose their data. With durability `interval`, this holds once it is synced.
//!
//! Checks that an acknowledged write is present on some replica, or superseded by a write that is.
//!
//! A write acknowledged by less than a majority is exempt if every replica that held it durably at the
//! acknowledgement has lost its data since. With durability `interval`, a write is exempt if each holder lost
//! its data or crashed before the sync.

use super::short_id;
use crate::oracle::{Oracle, WriteOutcome};
use anser_model::KeyState;

/// The memoized search result for a write.
#[derive(Clone, Copy)]
enum Survival {
    Nothing,
    Survives,
    Lost,
}

/// Checks one key, given the merged durable states of its replicas.
pub(crate) fn check(oracle: &Oracle, slot: usize, merged: &KeyState) -> Result<(), String> {
    let mut known = vec![Survival::Nothing; oracle.writes.len()];
    for (rid, _) in merged.live() {
        if let Some(write) = oracle.write_of(rid) {
            known[write] = Survival::Survives;
        }
    }
    for number in (0..oracle.writes.len()).filter(|number| oracle.writes[*number].collected) {
        known[number] = Survival::Survives;
    }
    // Newest first, so that the results for superseding writes are already memoized.
    for number in oracle.slots[slot].writes.iter().rev().copied() {
        let write = &oracle.writes[number];
        if let WriteOutcome::Acked { at, .. } = write.outcome
            && !survives(oracle, number, &mut known)
            && !oracle.may_be_lost(number)
        {
            let rid = short_id(&write.rid);
            return Err(format!(
                "write {rid} (number {number}), acknowledged at {at} us, is lost; superseded by {:?}, seen by {:?}",
                write.superseded_by, write.seen_by
            ));
        }
    }
    Ok(())
}

/// Whether a write is live, or superseded by a write that survives.
fn survives(oracle: &Oracle, write: usize, known: &mut [Survival]) -> bool {
    let mut stack: Vec<usize> = oracle.blind_superseders(write).chain([write]).collect();
    let mut visited = Vec::new();
    while let Some(next) = stack.pop() {
        match known[next] {
            Survival::Survives => {
                // The other visited writes are undecided again: not all of them lead here.
                visited.into_iter().for_each(|visited: usize| known[visited] = Survival::Nothing);
                known[write] = Survival::Survives;
                return true;
            }
            Survival::Lost => continue,
            Survival::Nothing => {}
        }
        known[next] = Survival::Lost;
        visited.push(next);
        stack.extend(oracle.superseders(next));
    }
    false
}
