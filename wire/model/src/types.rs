//! The data types beyond plain values: counters, sketches, collections and streams.
//!
//! [`operation`] has their commands, [`pages`] the storage of large collections, and [`sketch`] HyperLogLog.
//! A put or a get needs none of them. A key's state holds them as its cells or its register.

pub mod operation;
pub mod pages;
pub mod sketch;
