//! The membership actor: SWIM failure detection, and Paxos for the ring record.
//!
//! Gossip reports liveness and never moves data. Only the ring record, which the voters decide, assigns data
//! to nodes. [`Membership`] routes each event to components that keep their state private. Arrows point to
//! the components that a component borrows:
//!
//! ```text
//! membership                 routes events and passes results between the components
//!  |- consensus              Paxos; stores and distributes the ring record
//!  |    '-> topology, stale_directory, swim
//!  |- topology               rebalancing; admission, replacement and removal of members -> swim
//!  |- application            asks to join a cluster                         -> protocol_version
//!  |- stale_directory        detects a data directory restored from an old copy         -> swim
//!  |- protocol_version       negotiates the cluster protocol version                    -> swim
//!  |- peer_store             persists addresses and directory histories -> stale_directory, swim
//!  |- stutter                reports that this node is paused most of the time          -> swim
//!  |- clock_skew             compares wall clocks
//!  '- swim                   probes, suspicion, rumours, incarnation
//!
//! shared by all: context (time, outbox, adopted record), slots (disk formats), config
//! ```
//!
//! Invariants: a node's ring version never decreases (I-13), a ring version or incarnation is durable before
//! it is announced, and a removed node never becomes a member again (I-17).
//!
//! Deliberately absent: sockets, clocks and dialling. The node dials the seeds, and reports each connection
//! with `Fact::PeerSeen`.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod application;
mod clock_skew;
mod config;
mod consensus;
mod context;
mod membership;
mod peer_store;
mod protocol_version;
mod roll_call;
mod slots;
mod stale_directory;
mod stutter;
mod swim;
mod topology;

pub use config::{MemberConfig, Probing, RemoveAfter};
pub use membership::Membership;
pub use roll_call::RollCall;
pub use slots::saved_record;

#[cfg(test)]
mod tests;
