//! The state that a shard keeps for queries: the [`pins`] of snapshots, the [`waiters`] of watches, and the
//! [`dead_spans`] of range queries.

pub(crate) mod dead_spans;
pub(crate) mod pins;
pub(crate) mod waiters;
