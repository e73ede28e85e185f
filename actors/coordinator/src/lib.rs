//! The coordinator: runs puts, gets, deletes, updates and scans against a quorum of replicas.
//!
//! [`Coordinator`] is a sans-I/O state machine. Any node's coordinator accepts any request. It implements
//! consistency levels, sloppy quorums, hedged reads, read repair and the relay between data centres. In
//! linearizable keyspaces it is the proposer of each key's consensus register. A node may run a
//! [`CoordinatorPool`] of coordinators, which divide the keys among them.
//!
//! Invariants:
//!
//! - I-7: a write that any replica holds or will hold is never reported as *failed*.
//! - I-8: with strict quorums and R + W > N, a read sees every write that was acknowledged before it.
//! - I-10: an acknowledged write is durable on as many nodes as its consistency level requires.
//! - I-11: a receipt counts only replicas that acknowledged.
//! - I-33: a request to a linearizable keyspace takes effect at most once, and never if it *failed*.
//! - I-35: every quorum of a register is durable, of one epoch, and includes the proposer's replica.
//! - I-43: an update in an available keyspace is executed at most once, and never if it *failed*.
//! - I-160: every pin that a cut counts equals its replica's state at one instant.
//!
//! Minting and storage belong to the replica actor, failure detection to membership, and hinted handoff to
//! the hint store.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod config;
mod consensus;
mod coordinator;
mod feed;
mod group;
mod indirect;
mod page_cache;
mod pubsub;
mod queries;
mod quorum;
mod space;
mod types;

pub use config::ChannelLimits;
pub use config::{Config, FOLLOW_UP_RESERVE};
pub use coordinator::Coordinator;
pub use group::CoordinatorPool;
pub use queries::scan::form::typed_content;
