//! The consequences of losing stored data to a hole.

use crate::shard::Shard;
use anser_machine::{Outbox, PinEnd};
use anser_model::PartitionId;
use anser_proto::Refusal;

/// More records than a log can hold.
const LOST_END_RECORDS: u64 = 1 << 32;

impl Shard {
    /// The log length that peers remember. A lost end counts as more records than it can have had. The peers
    /// would otherwise take the data directory for an older copy, and have it quarantined.
    ///
    /// Peers remember only the sum of all shards. No loss of a single shard may therefore count like this, or
    /// it would conceal that the others are stale.
    pub fn reported_log_length(&self) -> u64 {
        self.log.synced_records().saturating_add(u64::from(self.status.lost_log_ends) * LOST_END_RECORDS)
    }

    /// Saves and publishes a loss that the status has just recorded, ahead of any write that no longer builds
    /// on the lost data.
    pub fn announce_loss(&mut self, is_affected: impl Fn(PartitionId) -> bool, out: &mut Outbox) {
        self.end_all_pins(PinEnd::Corruption, out);
        self.minter.renew();
        // Whether the writes that await a sync have survived is unknown.
        let ring_version = self.ring_version();
        self.log.refuse(|requester| is_affected(requester.partition), Refusal::Crashed, ring_version, out);
        self.status.save(out);
        if let Some(ring) = &self.assignment {
            self.reports.loss(self.status.summary(ring), out);
        }
    }
}
