//! The replica actor: stores one shard's partitions and serves reads and writes of them.
//!
//! A replica mints versions, merges the key states that other replicas send, and keeps them in the commit
//! log, memtables and SSTables. It is a sans-I/O state machine: time, messages and disk results arrive as
//! events, and leave as effects.
//!
//! [`Replica`] only dispatches events. Each part has private state and borrows the shard core. A module
//! imports only modules below it:
//!
//! ```text
//! replica         dispatches events, replies (by `OpTag`) and the shard's notices
//! transfer        rebuild, holes, rebalancing, anti-entropy repair and hinted handoff: fetches from peers
//! tombstone_gc    finds tombstones and erases them from all replicas
//! request         dispatches requests; looks up keys, and reads pages of keys
//! recovery        startup
//! types, consensus, feed, queries, damage
//!                 the features: updates; registers; change feeds; scans and snapshots; corruption
//! quorum          a put and a get: admission, minting, merging and reading; hints; Merkle tree nodes
//! shard           the shared state: storage engine, commit log, ring assignment, replica status, GC fence
//! config, ids, requester, span
//! ```
//!
//! A lower module that must inform a higher one queues a `shard::ShardNotice`, which the dispatcher delivers
//! before the step ends.
//!
//! Deliberately absent: quorums (coordinator), the timing of anti-entropy and tombstone GC (syncer), the
//! timing of hinted handoff (hints), and compaction (compactor).
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod config;
mod consensus;
mod damage;
mod feed;
mod ids;
mod queries;
mod quorum;
mod recovery;
mod replica;
mod request;
mod requester;
mod shard;
mod span;
#[cfg(test)]
mod tests;
mod tombstone_gc;
mod transfer;
mod types;

pub use anser_storage::EngineLimits;
pub use config::{ReplicaConfig, ShardLimits};
pub use replica::Replica;
pub use shard::incomplete_partitions;
