//! I-63: once faults stop, with all members up, contending transactions commit, and no intent or record
//! remains even if no client uses its key. Those with future times, from a skewed clock, wait for a client.

use crate::oracle::Oracle;
use anser_model::state::register::{Pending, Register};
use anser_proto::drivers::retry::OpError;
use anser_proto::drivers::transaction::RunEnding;

/// Checks the last run of a transaction on a healed cluster.
pub(crate) fn check_ending(ending: &RunEnding<OpError>) -> Result<(), String> {
    if *ending == RunEnding::Committed { Ok(()) } else { Err(format!("a transaction ended with {ending:?}")) }
}

/// Checks that no replica has an intent or a record from up to `until_ms`.
pub(crate) fn check_replicas(oracle: &Oracle, until_ms: u64) -> Result<(), String> {
    let is_due = |pending: &&Pending| {
        pending.intent.iter().any(|intent| intent.time_ms <= until_ms)
            || pending.records.iter().any(|record| record.time_ms <= until_ms)
    };
    for slot in oracle.register_slots() {
        for node in oracle.intact_replicas(slot) {
            let register = oracle.stores[node].durable(slot).register();
            if let Some(pending) = register.and_then(Register::pending).filter(is_due) {
                return Err(format!("node {node} still holds {pending:?} for key {slot}"));
            }
        }
    }
    Ok(())
}
