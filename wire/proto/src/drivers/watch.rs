//! The client's side of a [watch](crate::queries::watch), for one key or a range.

mod marker;
mod range;
mod watcher;

use core::time::Duration;
pub use marker::{KeyDifference, WatchMarker, earliest_expiry_ms};
pub use range::{ComparedPage, RangeWatcher, ReadBy};
pub use watcher::{WatchStep, WatchSteps, Watcher};

/// The time for a node to arm a ticket and reply.
const ARMING_TIMEOUT: Duration = Duration::from_secs(1);
