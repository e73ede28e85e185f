//! I-15: a move completes only after its target has reported, under the current ring record, that it holds
//! all required data.
//!
//! The purpose of I-15: after a replica set changes, the serving replicas that lack a majority-acknowledged
//! write are too few to form a read quorum.

use super::acks_survive_replica_loss;
use crate::oracle::Oracle;

/// Checks a key whose replica set has just changed.
pub(crate) fn check(oracle: &Oracle, slot: usize) -> Result<(), String> {
    let writes = oracle.slots[slot].writes.iter();
    writes.copied().try_for_each(|write| {
        acks_survive_replica_loss::check(oracle, write, oracle.holders_after_move(write))
    })
}
