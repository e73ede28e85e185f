//! The state that a shard keeps for queries: the [`pins`] of snapshots, and the [`waiters`] of watches.

pub(crate) mod pins;
pub(crate) mod waiters;
