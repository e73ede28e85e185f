//! I-36: tombstone GC removes only clean tombstones that are older than the GC floor. A value, even an
//! expired one, a kept reply and a promise above the proposal's ballot are never removed.

use super::short_proposal;
use anser_model::Hlc;
use anser_model::state::register::Register;

/// Checks the last state of a register that node `n` collects. No shard has reported a floor above `floor`.
pub(crate) fn check(n: usize, register: &Register, floor: Hlc) -> Result<(), String> {
    let id = register.accepted_id();
    let flaw = if register.entry().is_some() {
        "has a value"
    } else if register.pending().is_some() {
        "has an intent or a record"
    } else if register.accepted().is_some_and(|proposal| proposal.kept_requests() > 0) {
        "keeps a reply"
    } else if register.promised() != id.ballot {
        "has promised a higher ballot"
    } else if register.newest() > floor {
        "is newer than the GC floor"
    } else {
        return Ok(());
    };
    Err(format!("node {n} collects proposal {} from a register that {flaw}", short_proposal(id)))
}
