//! The messages of scans, range queries, watches and snapshots.

pub mod pin;
pub mod range;
pub mod scan;
pub mod snapshot;
pub mod watch;
