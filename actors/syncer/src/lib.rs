//! The syncer actor: schedules anti-entropy, coordinates tombstone GC, and exchanges the members' conditions.
//!
//! [`Syncer`] routes events to three independent components. They only coordinate: the replica actors read,
//! merge and remove the keys.
//!
//! ```text
//! syncer              routes events
//!  |- anti_entropy    compares Merkle roots with each peer, and starts repairs
//!  |- conditions      reports this node's problems to the members, and collects theirs
//!  '- tombstone_gc    runs the GC protocol, and fences this node for other members' runs
//!
//! shared by all: context (time, outbox, adopted record)
//! ```
//!
//! The syncer has no persistent state. After a restart it compares all trees again.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod anti_entropy;
mod conditions;
mod context;
mod syncer;
mod tombstone_gc;

pub use anti_entropy::partners;
pub use syncer::{Syncer, SyncerConfig};
pub use tombstone_gc::GcSchedule;

#[cfg(test)]
mod tests;
