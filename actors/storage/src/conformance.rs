//! Conformance checks that every disk implementation runs in its tests: the node's sled backend and the
//! simulator's disk. They panic at the first violation.
//!
//! [`trees`] checks the ordered trees beneath a store, [`disk`] the replies to disk requests, and [`model`] a
//! complete shard against a map. [`table_store`] stands in for a disk in the tests of other crates, and
//! [`records`] checks the decoders of the catalogue. [`damage`] checks index copies and lost volumes.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "test code, exported for use by other crates"
)]

pub mod damage;
pub mod disk;
pub mod model;
pub mod records;
pub mod shard;
pub mod table_store;
pub mod trees;
mod under_test;
