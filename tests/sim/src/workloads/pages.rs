//! The parts that scans, range queries and watches share: the attempts of a read, and the check of its keys.

use super::env::Env;
use super::history;
use crate::clients::{DeliveryPlan, Workload};
use crate::invariants::scans_are_complete::{self, PageContents, Requested};
use crate::kernel::MS;
use anser_proto::drivers::retry::RetryKind;

/// The minimum and maximum timeout of a page.
const TIMEOUT_MS: (u64, u64) = (200, 1200);

/// Plans the request for a page.
pub(super) fn plan(env: &mut Env<'_>, workload: Workload) -> DeliveryPlan {
    DeliveryPlan {
        workload,
        kind: RetryKind::Page,
        bytes: 0,
        timeout_us: env.client.rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1) * MS,
        candidates: candidates(env),
        delay_us: 0,
    }
}

/// The coordinators to try.
pub(super) fn candidates(env: &mut Env<'_>) -> Vec<usize> {
    if let Some(node) = env.client.watch.as_ref().and_then(|watch| watch.pinned_to) {
        return vec![node];
    }
    let mut members = env.oracle.members();
    env.client.rng.shuffle(&mut members);
    members
}

/// Checks each key as the result of a get. A register goes to the linearizability checker instead.
pub(super) fn check_keys(
    env: &mut Env<'_>,
    contents: PageContents,
    requested: Requested,
) -> Result<(), String> {
    for (slot, versions) in contents {
        if env.oracle.slots[slot].is_register {
            history::record_scanned(env.oracle, env.recorder, slot, &versions, requested.at);
        } else {
            scans_are_complete::check_key(env.oracle, slot, versions, requested)
                .map_err(|why| format!("for key {slot}, {why}"))?;
        }
    }
    Ok(())
}
