//! The progress of a change feed's consumer in one shard's commit log.
//!
//! Only the shard that issued a checkpoint can interpret it. A replica is *continuous* with a checkpoint if
//! each later change has left an entry with a higher LSN. Every other replica is *new*.

use anser_model::{InstanceId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// Identifies one shard of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShardId {
    /// The node.
    pub node: NodeId,
    /// The shard's number, which is also its first partition.
    pub index: u16,
    /// The node's number of shards.
    pub count: u16,
}

/// A shard's log position at the time of a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Identifies the start of the shard in which the poll was answered.
    pub instance: InstanceId,
    /// The last synced LSN.
    pub lsn: u64,
    /// The highest replica number that the shard had assigned.
    pub counter: u64,
    /// The partitions that the consumer did not read from this shard. Only the consumer sets it.
    pub missed: Option<PartitionSpan>,
}

/// Consecutive partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSpan {
    /// The lowest partition.
    pub first: PartitionId,
    /// The highest partition, inclusive.
    pub last: PartitionId,
}

impl Checkpoint {
    /// Whether the shard's replica of a partition stays new, because the consumer did not read it.
    pub fn has_missed(&self, partition: PartitionId) -> bool {
        self.missed.is_some_and(|span| (span.first..=span.last).contains(&partition))
    }

    /// Extends the missed partitions to include `partition`.
    pub fn miss(&mut self, partition: PartitionId) {
        let span = self.missed.get_or_insert(PartitionSpan { first: partition, last: partition });
        span.first = span.first.min(partition);
        span.last = span.last.max(partition);
    }
}
