//! Conformance checks that every disk implementation runs in its tests: the node's sled backend and the
//! simulator's disk. They panic at the first violation.
//!
//! [`trees`] checks the ordered trees beneath a store, [`disk`] the replies to disk requests, and [`model`] a
//! complete shard against a map.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "test code, exported for use by other crates"
)]

pub mod disk;
pub mod model;
pub mod shard;
pub mod trees;
mod under_test;
