//! The identity and resource limits of a shard.

use anser_machine::Separation;
use anser_model::types::pages::PageSizes;
use anser_model::{InstanceId, Member, PartitionId};
use core::num::NonZeroU64;

/// The configuration of a [`crate::Replica`].
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// The node and its data directory.
    pub member: Member,
    /// The shard number. It serves the partitions `p` with `p % shards == shard`.
    pub shard: u32,
    /// The number of shards on the node, at least 1.
    pub shards: u32,
    /// The actor generation, which increases with each restart of the actor. Replies to earlier ones are
    /// ignored.
    pub generation: u32,
    /// The first replica instance ID. It must be drawn at random for each shard, at every process start *and*
    /// every actor restart: dots are unique only because no two machines share an ID.
    pub instance_id: InstanceId,
    /// A secret that makes the tokens of pins unguessable. They also depend on the instance ID, so they never
    /// repeat.
    pub token_key: [u8; 32],
    /// Memory and time limits.
    pub limits: ShardLimits,
}

impl ReplicaConfig {
    /// Whether a partition maps to this shard.
    pub(crate) fn owns(&self, partition: PartitionId) -> bool {
        u32::from(partition.0) % self.shards.max(1) == self.shard
    }
}

/// The memory and time limits of one shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardLimits {
    /// Maximum number of requests that wait for a log sync or a block read.
    pub pending_max: usize,
    /// Maximum total size of those requests and their replies.
    pub pending_bytes_max: usize,
    /// How far a write's timestamp may be ahead of this node's clock.
    pub max_drift_ms: u64,
    /// The largest size that a command may grow a string to.
    pub value_bytes_max: usize,
    /// How long a client may retry a write. Tombstone GC never erases younger writes.
    pub retry_window_ms: u64,
    /// The size at which a page of a transfer ends.
    pub page_bytes: usize,
    /// Maximum rate at which transfers read pages from other data centres. `None` for no limit.
    pub wan_bytes_per_second: Option<NonZeroU64>,
    /// The rate of rebalancing while the shard serves requests. It also scales that of rebuilds.
    pub rebalance_bytes_per_second: NonZeroU64,
    /// Limits of the memtables and the block cache.
    pub engine: anser_storage::EngineLimits,
    /// Which states go to value tables.
    pub separation: Separation,
    /// When collections are paged.
    pub paging: PageSizes,
    /// Whether dots have timed counters, and contexts forget authors. Only the simulator turns it off, for
    /// the nodes of release 0.6.0.
    pub forgets_authors: bool,
    /// Tombstone GC trims a context that has more old entries of authors without a live version.
    pub stale_authors_max: usize,
}

impl Default for ShardLimits {
    fn default() -> ShardLimits {
        ShardLimits {
            pending_max: 16 * 1024,
            pending_bytes_max: 64 << 20,
            max_drift_ms: 1000,
            value_bytes_max: 16 << 20,
            retry_window_ms: 5 * 60_000,
            page_bytes: 128 << 10,
            wan_bytes_per_second: None,
            rebalance_bytes_per_second: const { NonZeroU64::new(16_000_000).expect("a rate") },
            engine: anser_storage::EngineLimits::default(),
            separation: Separation::default(),
            paging: PageSizes::default(),
            forgets_authors: true,
            // Nine replicas that take turns need no trim.
            stale_authors_max: 8,
        }
    }
}
