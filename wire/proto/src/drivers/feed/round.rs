//! An unfinished round of a feed, and the checkpoints that its end will adopt.
//!
//! Invariant (I-300): a pending checkpoint is from the round's first poll, and covers no change that the
//! round has passed without reading it. A later poll's checkpoint could cover a write behind its position.

use crate::checkpoint::Checkpoint;
use crate::checkpoint::ShardId;
use crate::feed::read::{FeedPosition, PolledShard};
use alloc::collections::BTreeMap;
use anser_model::PartitionId;
use core::time::Duration;
use serde::{Deserialize, Serialize};

/// The progress of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FeedRound {
    /// The start of the next page.
    pub next: FeedPosition,
    pub pending: BTreeMap<ShardId, PendingCheckpoint>,
    /// The Unix time of the first poll.
    pub started_ms: u64,
}

/// A shard's answer to the first poll of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingCheckpoint {
    pub checkpoint: Checkpoint,
    /// Whether the shard's old checkpoint still applied to any replica.
    pub has_continuous: bool,
}

impl FeedRound {
    pub fn begin(shards: &[PolledShard], polled_at: Duration) -> FeedRound {
        let pending = shards.iter().map(|shard| {
            let PolledShard { id, checkpoint, has_continuous, .. } = *shard;
            (id, PendingCheckpoint { checkpoint, has_continuous })
        });
        let started_ms = u64::try_from(polled_at.as_millis()).unwrap_or(u64::MAX);
        FeedRound { next: FeedPosition::default(), pending: pending.collect(), started_ms }
    }

    /// Records that a shard may have unread changes in a partition.
    pub fn miss(&mut self, shard: ShardId, partition: PartitionId) {
        let Some(pending) = self.pending.get_mut(&shard) else { return };
        if pending.has_continuous {
            // The shard keeps its old checkpoint, so the next round finds these changes again.
            self.pending.remove(&shard);
        } else {
            // Without the new checkpoint, the next round would compare all the shard's replicas again.
            pending.checkpoint.miss(partition);
        }
    }

    /// Ends the round.
    pub fn adopt(self, checkpoints: &mut BTreeMap<ShardId, Checkpoint>) {
        // A node may have been rebuilt with another number of shards.
        let counts: BTreeMap<_, _> = self.pending.keys().map(|shard| (shard.node, shard.count)).collect();
        checkpoints.retain(|shard, _| counts.get(&shard.node).is_none_or(|count| *count == shard.count));
        checkpoints.extend(self.pending.into_iter().map(|(shard, pending)| (shard, pending.checkpoint)));
    }
}
