//! The transport layer: connections to nodes, the view of the cluster, the clock, and the background tasks
//! that maintain them.
//!
//! Deliberately absent: retries of reads and writes, which belong to `operations`.

mod addresses;
pub(crate) mod attempt;
pub(crate) mod bootstrap;
pub(crate) mod clock;
pub(crate) mod confirmations;
mod distance;
mod home;
pub(crate) mod listing;
pub(crate) mod modes;
pub(crate) mod monitor;
pub(crate) mod peer;
pub(crate) mod probes;
mod redial;
pub(crate) mod renewal;
pub(crate) mod routing;
#[cfg(feature = "blocking")]
pub(crate) mod runtime;
mod runtime_watch;
pub(crate) mod settings;
pub(crate) mod shared;
pub(crate) mod sites;
pub(crate) mod slots;
pub(crate) mod throttle;
pub(crate) mod witnesses;

use std::time::Duration;

/// How long `close` waits: enough to send the close frames, without waiting for their acknowledgement.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(5);
