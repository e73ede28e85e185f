//! Checks the acknowledgements of puts and of batches of typed commands, and records their guarantees.

use super::env::Env;
use crate::invariants::{acks_are_durable, acks_survive_replica_loss, receipts_are_accurate};
use crate::recorder::{Invariant, Situation};
use anser_model::Level;
use anser_proto::client::PutReceipt;

/// Checks a receipt against the nodes that have held the write.
pub(super) fn verify_receipt(env: &mut Env<'_>, write: usize, level: Level, receipt: &PutReceipt) {
    env.recorder.sometimes_if(Situation::FallbackWrite, receipt.fallbacks > 0);
    env.recorder.verify(Invariant::AcksAreDurable, acks_are_durable::check(env.oracle, write, receipt));
    let result = receipts_are_accurate::check_put(env.oracle, write, level, receipt);
    env.recorder.verify(Invariant::ReceiptsAreAccurate, result);
}

/// Checks an acknowledgement that has reached its client, and records its guarantee.
pub(super) fn acknowledge(env: &mut Env<'_>, write: usize, level: Level, receipt: &PutReceipt) {
    verify_receipt(env, write, level, receipt);
    let slot = env.oracle.writes[write].slot;
    let fallbacks = usize::from(receipt.fallbacks);
    let held_by = env.oracle.acknowledgers(slot, write);
    let guarantee = env.oracle.guarantee(slot, level, receipt.step, fallbacks, held_by.len());
    let result = acks_survive_replica_loss::check(env.oracle, write, guarantee.needed);
    env.recorder.verify(Invariant::AcksSurviveReplicaLoss, result);
    env.oracle.acknowledge(write, guarantee, env.recorder.now(), held_by);
    env.oracle.writes[write].has_quorum = !matches!(level, Level::Count(_) | Level::LocalOne);
    if fallbacks > 0 {
        env.oracle.record_hints(write);
    }
}
