//! One shard's copies: they mint versions, merge what other copies send, keep it in log, memtable and tables, and answer
//! reads; those that have lost what they held are refilled from the others. A pure state machine; time, messages and the disk come in
//! as events, and go out as effects.
//!
//! The machine, `replica`, gives its parts what they need of each other; none of them knows it. Arrows between modules point from left
//! to right only, and all may name `operation`, and `pending` for the bound of what waits:
//!
//! ```text
//! replica -> shard -> mint, merge, room           what operations do to a key's state
//!         |        -> tail -> pending, acks       the log's tail: who is answered when it is synced
//!         |        -> copies -> holdings          which copies may be trusted
//!         -> admit -> fences, holdings            whether a request may be handled
//!         -> fetches, pages, doubts -> tickets    what waits for blocks of tables
//!         -> refill -> holdings                   lost copies: from whom, page by page
//!         -> catching_up                          what copies lack that answer, by hash trees
//!         -> arrivals -> holdings                 copies that come to this node
//!         -> hinted                               what is held for other nodes
//!         -> reports                              what the node is told
//! ```
//!
//! Deliberately absent: quorums (a coordinator's business), when copies are compared or hints handed over, and compaction.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod config;
mod ids;
mod recovery;
mod replica;
mod request;
mod shard;
#[cfg(test)]
mod tests;
mod tombstone_gc;
mod transfer;

pub use anser_storage::Limits as EngineLimits;
pub use config::{Limits, ReplicaConfig};
pub use replica::Replica;
