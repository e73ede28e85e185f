//! Checks the acknowledgements of puts and of batches of typed commands, and records their guarantees.

use super::World;
use crate::invariants::{acks_are_durable, acks_survive_replica_loss, receipts_are_accurate};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use anser_model::Level;
use anser_proto::client::PutReceipt;

impl World {
    /// Checks a receipt against the nodes that have held the write.
    pub(super) fn verify_receipt(&mut self, write: usize, level: Level, receipt: &PutReceipt) {
        if receipt.fallbacks > 0 {
            self.coverage.sometimes(Situation::FallbackWrite);
        }
        self.verify(Invariant::AcksAreDurable, acks_are_durable::check(&self.oracle, write, receipt));
        let result = receipts_are_accurate::check_put(&self.oracle, write, level, receipt);
        self.verify(Invariant::ReceiptsAreAccurate, result);
    }

    /// Checks an acknowledgement that has reached its client, and records its guarantee.
    pub(super) fn acknowledge(&mut self, write: usize, level: Level, receipt: &PutReceipt) {
        self.verify_receipt(write, level, receipt);
        let slot = self.oracle.writes[write].slot;
        let fallbacks = usize::from(receipt.fallbacks);
        let held_by = self.oracle.acknowledgers(slot, write);
        let guarantee = self.oracle.guarantee(slot, level, receipt.step, fallbacks, held_by.len());
        let result = acks_survive_replica_loss::check(&self.oracle, write, guarantee.needed);
        self.verify(Invariant::AcksSurviveReplicaLoss, result);
        self.oracle.acknowledge(write, guarantee, self.now(), held_by);
        if fallbacks > 0 {
            self.oracle.record_hints(write);
        }
    }
}
