//! The protocol between nodes, clients and operators: addresses, envelopes, frames, and one module of
//! messages per sub-protocol.
//!
//! Messages are encoded with postcard, which is positional: fields and variants must never be reordered, and
//! new variants are appended under a new [`Version`].
//!
//! Invariant: any input decodes to a value or an error, in memory bounded by its length. Deliberately absent:
//! sockets, certificates and clocks.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

pub mod access;
pub mod address;
pub mod admin;
pub mod batch;
pub mod certificate;
pub mod checkpoint;
pub mod client;
pub mod consensus;
pub mod damage;
pub mod drivers;
pub mod envelope;
pub mod feed;
pub mod frame;
pub mod gateway;
pub mod hello;
pub mod indirect;
pub mod keep_alive;
pub mod keyspace_limit;
pub mod objection;
mod op_id;
pub mod pubsub;
pub mod queries;
pub mod quorum;
pub mod replace;
pub mod replicate;
mod reply;
pub mod risk;
pub mod sample;
#[cfg(test)]
mod tests;
mod traffic_class;
pub mod types;
pub mod usage;
mod version;

pub use address::{Address, Role};
pub use envelope::{Body, Envelope, Refusal, Tick, take_messages};
pub use op_id::OpId;
pub use traffic_class::TrafficClass;
pub use version::{Capability, Version};
