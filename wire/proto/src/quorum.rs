//! The messages of the Dynamo core between nodes: membership, anti-entropy, hinted handoff, and replication
//! between data centres.
//!
//! The requests of a put and a get are in [`client`](crate::client) and [`replicate`](crate::replicate),
//! whose enums also list those of the features.

pub mod catch_up;
pub mod cut;
pub mod gossip;
pub mod join;
pub(crate) mod key_location;
pub(crate) mod key_set;
pub mod majority;
pub mod relay;
pub(crate) mod shown_version;
pub mod sync;
