//! The transport layer: connections to nodes, the view of the cluster, the clock, and the background tasks
//! that maintain them.
//!
//! Deliberately absent: retries of reads and writes, which belong to `operations`.

pub(crate) mod attempt;
pub(crate) mod bootstrap;
pub(crate) mod clock;
pub(crate) mod monitor;
pub(crate) mod peer;
pub(crate) mod renewal;
pub(crate) mod routing;
pub(crate) mod shared;
pub(crate) mod throttle;
