//! I-320: once faults stop, with all members up, no register keeps a reply, even if its receiver is dead and
//! no client uses its key.

use crate::oracle::Oracle;
use anser_model::state::register::{Proposal, Register};

/// Checks all replicas of the registers under test.
pub(crate) fn check(oracle: &Oracle) -> Result<(), String> {
    for slot in oracle.register_slots() {
        for node in oracle.intact_replicas(slot) {
            let proposal = oracle.stores[node].durable(slot).register().and_then(Register::accepted);
            let count = proposal.map_or(0, Proposal::kept_replies);
            if count > 0 {
                return Err(format!("node {node} still keeps {count} replies for key {slot}"));
            }
        }
    }
    Ok(())
}
