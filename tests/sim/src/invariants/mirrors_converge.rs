//! Once the replicas have converged, each mirror of a change feed comes to equal its keyspace, and its rounds
//! have no more events.

use crate::kernel::true_wall_ms;
use crate::oracle::Oracle;
use crate::oracle::feeds::MirroredKey;
use anser_model::KeyState;
use bytes::Bytes;
use std::collections::BTreeSet;

/// The values of a key, with their expiry times.
type Values = BTreeSet<(Bytes, Option<u64>)>;

/// Checks one key at the virtual time `now`.
pub(crate) fn check(oracle: &Oracle, slot: usize, mirrored: &MirroredKey, now: u64) -> Result<(), String> {
    let state = oracle.merged(slot);
    let reported: Values =
        mirrored.versions.iter().map(|version| (version.value.clone(), version.expires_at_ms)).collect();
    // A value that has expired since its report is reported again only when it is erased.
    let is_equal =
        [now, mirrored.reported_at].into_iter().any(|at| values(&state, true_wall_ms(at)) == reported);
    if is_equal || predates_consumer(oracle, &state, mirrored) {
        return Ok(());
    }
    Err(format!("the mirror has {reported:?} instead of {:?}", values(&state, true_wall_ms(now))))
}

fn values(state: &KeyState, now_ms: u64) -> Values {
    match state.register() {
        Some(register) => {
            register.entry().map(|entry| (entry.value.render(), entry.expires_at_ms)).into_iter().collect()
        }
        None => state.shown(now_ms).into_iter().map(|shown| (shown.value, shown.expires_at_ms)).collect(),
    }
}

/// Whether the key exists, and had its last write before the consumer started from the present.
fn predates_consumer(oracle: &Oracle, state: &KeyState, mirrored: &MirroredKey) -> bool {
    if let Some(register) = state.register() {
        return register.entry().is_some_and(|entry| !mirrored.covers(entry.revision.0));
    }
    let mut live = state.live().iter().filter_map(|(rid, _)| oracle.write_of(rid));
    mirrored.covered_from.is_some() && state.has_value() && !live.any(|write| mirrored.covers(write as u64))
}
