//! The replica's side of scans, range queries and snapshots.
//!
//! A scan gets a [`listing`] of keys, at the pace of its [`throttle`]. A snapshot creates and reads [`pins`].
//! While it holds a keyspace, the writes of that keyspace are [`held`]. A range query also learns where to
//! [`resume`] behind dead keys.

pub(crate) mod held;
pub(crate) mod listing;
pub(crate) mod pins;
pub(crate) mod resume;
pub(crate) mod throttle;
