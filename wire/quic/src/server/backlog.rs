//! Observes replication backlogs: those that wait on this node, and those that arrive from other data
//! centres.

use anser_model::NodeId;
use anser_proto::Tick;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// A relayed write that is this late, or takes this long to arrive, indicates a backlog.
const LATE_MS: u64 = 1000;
/// A backlog counts as arriving for this long after its last indication.
const QUIET_MS: u64 = 2000;

/// The asynchronous replication that waits for the link to a node in another data centre.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The relay that it is queued for.
    pub node: NodeId,
    /// The queued bytes.
    pub bytes: usize,
    /// The writes that were dropped and left to anti-entropy, since the process started.
    pub dropped: u64,
}

/// Tracks whether a peer's backlog is arriving.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    until: AtomicU64,
    was_arriving: AtomicBool,
}

impl Arrivals {
    /// Notes a relayed write that has been queued or in transit for `delay_us`.
    pub fn note(&self, delay_us: u64, now: Tick) {
        if delay_us > LATE_MS * 1000 {
            self.until.store(now.plus_ms(QUIET_MS).0, Relaxed);
        }
    }

    /// Whether a backlog is arriving, if that has changed since the last call.
    pub fn change(&self, now: Tick) -> Option<bool> {
        let is_arriving = now.0 < self.until.load(Relaxed);
        (self.was_arriving.swap(is_arriving, Relaxed) != is_arriving).then_some(is_arriving)
    }
}
