//! Observes the writes to registers that have failed, and checks that no proposal has applied them.

use crate::invariants::requests_apply_once;
use crate::oracle::Oracle;
use crate::recorder::{Invariant, Recorder};
use anser_model::RequestId;

/// Observes that the sender of a request takes it as not applied.
pub(crate) fn observe_failure(oracle: &mut Oracle, recorder: &mut Recorder, rid: RequestId) {
    // A proposal can no longer take effect once a higher one is decided without it.
    let is_superseded = oracle
        .registers
        .request(rid)
        .proposed_in
        .is_some_and(|(slot, id)| oracle.registers.lineage(slot).decided.last() > Some(&id));
    let request = oracle.registers.request(rid);
    if is_superseded && request.result.is_none() {
        request.proposed_in = None;
    }
    request.is_failed = true;
    recorder.verify(Invariant::RequestsApplyOnce, requests_apply_once::check_failure(&rid, request));
}
