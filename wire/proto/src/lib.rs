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
pub mod catch_up;
pub mod certificate;
pub mod changes;
pub mod channel;
pub mod checkpoint;
pub mod client;
pub mod client_clock;
pub mod cut;
pub mod damage;
pub mod envelope;
pub mod feed_driver;
pub mod feed_read;
pub mod frame;
pub mod gateway;
pub mod gossip;
pub mod hello;
pub mod indirect;
pub mod join;
pub mod keep_alive;
mod key_location;
mod key_set;
pub mod mismatch;
pub mod objection;
mod op_id;
pub mod overload;
pub mod pin;
pub mod prefetch;
pub mod range;
pub mod register;
pub mod relay;
pub mod replace;
pub mod replicate;
mod reply;
pub mod retry;
pub mod risk;
pub mod scan;
mod shown_version;
pub mod site;
pub mod snapshot;
pub mod sync;
#[cfg(test)]
mod tests;
mod traffic_class;
pub mod transaction;
pub mod update;
mod version;
pub mod watch;

pub use address::{Address, Role};
pub use envelope::{Body, Envelope, Refusal, Tick};
pub use op_id::OpId;
pub use traffic_class::TrafficClass;
pub use version::{Capability, Version};
