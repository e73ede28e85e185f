//! I-3: an acknowledged write is present on some replica, or superseded by a write that is.
//!
//! A write acknowledged by less than a majority is exempt if every replica that held it durably at the
//! acknowledgement has lost its data since. With durability `interval`, a write is exempt if each holder lost
//! its data or crashed before the sync.

use super::shown;
use crate::oracle::{Fate, Truth};
use anser_model::KeyState;

/// The memoized search result for a write.
#[derive(Clone, Copy)]
enum Known {
    Nothing,
    Survives,
    Lost,
}

/// Checks one key, given the merged durable states of its replicas.
pub(crate) fn check(truth: &Truth, slot: usize, merged: &KeyState) -> Result<(), String> {
    let mut known = vec![Known::Nothing; truth.writes.len()];
    for (rid, _) in merged.live() {
        if let Some(write) = truth.write_of(rid) {
            known[write] = Known::Survives;
        }
    }
    for number in (0..truth.writes.len()).filter(|number| truth.writes[*number].forgotten) {
        known[number] = Known::Survives;
    }
    // Newest first, so that the results for superseding writes are already memoized.
    for number in truth.slots[slot].writes.iter().rev().copied() {
        let write = &truth.writes[number];
        if let Fate::Acked { at, .. } = write.fate
            && !survives(truth, number, &mut known)
            && !(write.kept_by.is_empty() && write.kept_aside.is_empty())
        {
            let rid = shown(&write.rid);
            return Err(format!(
                "write {rid} (number {number}), acknowledged at {at} us, is lost; superseded by {:?}, seen by {:?}",
                write.settled_by, write.seen_by
            ));
        }
    }
    Ok(())
}

/// Whether a write is live, or superseded by a write that survives.
fn survives(truth: &Truth, write: usize, known: &mut [Known]) -> bool {
    let mut stack: Vec<usize> = truth.sweepers(write).chain([write]).collect();
    let mut visited = Vec::new();
    while let Some(next) = stack.pop() {
        match known[next] {
            Known::Survives => {
                // The other visited writes are undecided again: not all of them lead here.
                visited.into_iter().for_each(|visited: usize| known[visited] = Known::Nothing);
                known[write] = Known::Survives;
                return true;
            }
            Known::Lost => continue,
            Known::Nothing => {}
        }
        known[next] = Known::Lost;
        visited.push(next);
        stack.extend(truth.settlers(next));
    }
    false
}
