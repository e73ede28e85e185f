//! Keeps the change feeds of the status slot in step with the ring record and the clock, and passes their
//! horizons to the engine.
//!
//! A consumer's *checkpoint* is a position (LSN) in this shard's commit log. A replica is *continuous* with
//! it if every later change has left an entry with a higher LSN. Two values in the status slot decide that:
//!
//! - A feed's *horizon* trails the log by the feed's retention. Compaction drops the markers of erased keys
//!   only up to the horizon, so a checkpoint below it may have missed a delete.
//! - A replica's *number* is discarded before the replica loses data. Its next number is higher than the
//!   counter of every earlier checkpoint.
//!
//! A replica that is not continuous is *new*, and the consumer reads all its keys.
//!
//! The engine never takes feeds from the record directly, since a flush can precede the first record.

use super::status::HORIZON_STEPS;
use super::{Shard, ShardPhase};
use anser_machine::{AcceptedLoss, Lsn, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_proto::Tick;
use anser_proto::checkpoint::Checkpoint;

/// Bounds on the interval at which the horizons are checked.
const CHECK_MS_MIN: u64 = 100;
const CHECK_MS_MAX: u64 = 60_000;

impl Shard {
    /// The LSN above which a replica's entries are changed; `None` if the replica is new.
    ///
    /// The result also holds for a pin that was taken after the checkpoint, since continuity never returns
    /// once it is lost.
    pub fn continuous_after(&self, tree: TreeId, checkpoint: Option<&Checkpoint>) -> Option<Lsn> {
        let checkpoint = checkpoint?;
        self.status.feeds.is_continuous(tree, checkpoint, self.log.last()).then_some(Lsn(checkpoint.lsn))
    }

    /// Adopts the feeds of the ring record, and discards the numbers of the replicas that have moved away.
    pub fn follow_feeds(&mut self, now: Now, out: &mut Outbox) {
        let Some(ring) = &self.assignment else { return };
        if !self.is_serving() {
            return;
        }
        let feeds = &mut self.status.feeds;
        feeds.disable(|keyspace| !ring.feeds().contains_key(&keyspace));
        // A replica that has moved away is dropped without markers. If it returns, it must count as new.
        feeds.discard(|tree| !ring.is_current_replica(tree.keyspace, tree.partition));
        ring.feeds().keys().for_each(|keyspace| feeds.enable(*keyspace, self.log.last()));
        // A retention may have changed.
        self.horizons_check_at = now.tick;
        self.status.save_feeds(out);
        self.apply_horizons(out);
    }

    /// After an accepted loss, even an intact replica may be older than the states that consumers have.
    pub fn discard_numbers_after(&mut self, loss: &AcceptedLoss, out: &mut Outbox) {
        self.status
            .feeds
            .discard(|tree| loss.whole.contains_key(&tree.partition) || loss.gone.contains(&tree));
        self.status.save_feeds(out);
    }

    /// When the horizons are checked next. The check waits for a pending save, so that polls get a turn on a
    /// slow disk.
    pub fn horizons_due_at(&self) -> Option<Tick> {
        let feeds = &self.status.feeds;
        (!feeds.is_empty() && feeds.is_saved() && !self.log.is_closed()).then_some(self.horizons_check_at)
    }

    pub fn advance_horizons_if_due(&mut self, now: Now, out: &mut Outbox) {
        if self.horizons_due_at().is_none_or(|at| now.tick < at) {
            return;
        }
        let mut interval_ms = CHECK_MS_MAX;
        for (&keyspace, &retention_ms) in self.assignment.iter().flat_map(|ring| ring.feeds()) {
            // Only a synced position is sampled, since a power failure lets the shard reuse later ones.
            self.status.feeds.advance_horizon(keyspace, retention_ms, now.wall_ms, self.log.last_synced());
            interval_ms = interval_ms.min(retention_ms / HORIZON_STEPS);
        }
        self.horizons_check_at = now.tick.plus_ms(interval_ms.max(CHECK_MS_MIN));
        self.status.save_feeds(out);
    }

    /// Passes the horizons to the engine and the compactor. Until the log is replayed they may be too high,
    /// and compaction keeps all markers.
    pub fn apply_horizons(&mut self, out: &mut Outbox) {
        if matches!(self.phase, ShardPhase::Recovered | ShardPhase::Serving) {
            let generation = self.engine.generation();
            // The engine gets the saved horizons. A crash could undo a newer one after its markers are gone.
            self.engine.set_feeds(self.status.feeds.usable_horizons());
            if self.engine.generation() != generation {
                self.reports.storage(&self.engine, out);
            }
        }
    }
}
