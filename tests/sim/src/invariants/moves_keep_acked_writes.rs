//! The purpose of I-15: after a replica set changes, the serving replicas that lack a majority-acknowledged
//! write are too few to form a read quorum.

use super::acks_survive_replica_loss;
use crate::oracle::Truth;

/// Checks a key whose replica set has just changed.
pub(crate) fn check(truth: &Truth, slot: usize) -> Result<(), String> {
    let writes = truth.slots[slot].writes.iter();
    writes
        .copied()
        .try_for_each(|write| acks_survive_replica_loss::check(truth, write, truth.outlasts(write)))
}
