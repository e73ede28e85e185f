//! A link to a peer for one purpose: a send queue, and at most one active connection that drains it.
//!
//! Invariant: when two nodes dial each other simultaneously, both keep the connection that the node with the
//! lower ID dialled.

use crate::stream::queue::SendQueue;
use crate::stream::writer::WriterState;
use anser_model::{NodeId, backoff};
use anser_proto::hello::Purpose;
use quinn::Connection;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The backoff after a failed dial doubles from the first value up to the second.
pub(crate) const BACKOFF_MIN_MS: u64 = 50;
const BACKOFF_MAX_MS: u64 = 2000;

/// A connection of this age is no longer considered part of a simultaneous dial.
const ESTABLISHED_AFTER_MS: u64 = 2000;

/// The send queue, active connection and dial state for one peer and purpose.
pub(crate) struct Link {
    pub purpose: Purpose,
    pub queue: Arc<SendQueue>,
    state: Mutex<LinkState>,
    connected: AtomicBool,
    /// Whether a dial task is running.
    pub dialling: AtomicBool,
    /// Whether to connect even though the queue is empty.
    pub wanted: AtomicBool,
    /// Notified when a connection is installed or the backoff is reset.
    pub changed: Notify,
}

#[derive(Default)]
struct LinkState {
    active: Option<ActiveConnection>,
    failures: u32,
    not_before: Option<Instant>,
}

/// The connection that a link sends on.
#[derive(Clone)]
pub(crate) struct ActiveConnection {
    pub connection: Connection,
    pub writer_state: Arc<WriterState>,
    pub dialled_by: NodeId,
    pub boot: u64,
    pub since: Instant,
}

/// The result of offering a new connection to a link.
pub(crate) enum Installed {
    /// The new connection is now the active one.
    Active {
        /// The connection that it replaced.
        before: Option<ActiveConnection>,
        /// Whether the replaced connection was with another process of the peer.
        restarted: bool,
    },
    /// The existing connection stays active. The new one is only read, and closed soon.
    Redundant,
}

/// The properties that decide between two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Candidate {
    by_lower_id: bool,
    boot: u64,
    is_established: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Newer,
    NewerOfOtherProcess,
    Older,
}

/// Chooses between two connections with the same peer and purpose.
///
/// After a simultaneous dial, the connection dialled by the lower node ID wins. Otherwise the newer one wins:
/// a node dials only when it needs a new connection, for example after losing the old one or restarting.
fn choose(older: Candidate, newer: Candidate) -> Choice {
    if older.boot != newer.boot {
        Choice::NewerOfOtherProcess
    } else if older.by_lower_id && !newer.by_lower_id && !older.is_established {
        Choice::Older
    } else {
        Choice::Newer
    }
}

impl Link {
    pub fn new(purpose: Purpose, messages_max: usize, bytes_max: usize) -> Link {
        Link {
            purpose,
            queue: Arc::new(SendQueue::new(messages_max, bytes_max)),
            state: Mutex::default(),
            connected: AtomicBool::new(false),
            dialling: AtomicBool::new(false),
            wanted: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_connected(&self) -> bool {
        self.connected.load(Ordering::Acquire)
    }

    /// Whether the link has no connection, and its last dial failed.
    pub fn is_failing(&self) -> bool {
        !self.is_connected() && self.lock().failures > 0
    }

    /// The connection that messages are sent on.
    pub fn active(&self) -> Option<ActiveConnection> {
        self.lock().active.clone()
    }

    /// Makes a new connection the active one, unless the existing one wins.
    pub fn install(&self, new: ActiveConnection, me: NodeId, peer: NodeId) -> Installed {
        let candidate = |active: &ActiveConnection| Candidate {
            by_lower_id: active.dialled_by == me.min(peer),
            boot: active.boot,
            is_established: active.since.elapsed() >= Duration::from_millis(ESTABLISHED_AFTER_MS),
        };
        let mut state = self.lock();
        let open = state.active.as_ref().filter(|active| active.connection.close_reason().is_none());
        let choice = open.map_or(Choice::Newer, |active| choose(candidate(active), candidate(&new)));
        let restarted = match choice {
            Choice::Older => return Installed::Redundant,
            Choice::Newer => false,
            Choice::NewerOfOtherProcess => true,
        };
        let before = state.active.replace(new);
        state.failures = 0;
        // Avoids a tight dial loop if the connection closes immediately.
        state.not_before = Some(Instant::now() + Duration::from_millis(BACKOFF_MIN_MS));
        self.connected.store(true, Ordering::Release);
        drop(state);
        self.changed.notify_waiters();
        Installed::Active { before, restarted }
    }

    /// Removes a closed connection and stops its writers. Returns whether it was the active one.
    pub fn uninstall(&self, connection: &Connection) -> bool {
        let mut state = self.lock();
        let is_same = |active: &mut ActiveConnection| active.connection.stable_id() == connection.stable_id();
        let Some(active) = state.active.take_if(is_same) else { return false };
        active.writer_state.stop();
        self.connected.store(false, Ordering::Release);
        true
    }

    /// Records a failed dial, and backs off with jitter.
    pub fn note_failure(&self) {
        let mut state = self.lock();
        let wait_ms = backoff_ms(state.failures);
        let jitter_ms = fastrand::u64(0..=wait_ms / 2);
        state.failures = state.failures.saturating_add(1);
        state.not_before = Some(Instant::now() + Duration::from_millis(wait_ms - jitter_ms));
    }

    /// The time until the next dial is allowed.
    pub fn wait(&self) -> Duration {
        let not_before = self.lock().not_before;
        not_before.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }

    /// Waits up to `timeout` for a connection to be installed or the backoff to be reset.
    pub async fn changed_or(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.changed.notified()).await;
    }

    /// Allows an immediate dial, and wakes the dial task.
    pub fn reset_backoff(&self) {
        let mut state = self.lock();
        state.failures = 0;
        state.not_before = None;
        drop(state);
        self.changed.notify_waiters();
    }
}

fn backoff_ms(failures: u32) -> u64 {
    backoff(BACKOFF_MIN_MS, BACKOFF_MAX_MS, failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_of_a_simultaneous_dial_keep_the_lower_nodes_connection() {
        let candidate = |by_lower_id, boot, is_established| Candidate { by_lower_id, boot, is_established };
        let new = |by_lower_id| candidate(by_lower_id, 1, false);
        let cases = [
            (candidate(true, 1, false), new(false), Choice::Older),
            (candidate(false, 1, false), new(true), Choice::Newer),
            (candidate(true, 1, false), new(true), Choice::Newer),
            (candidate(false, 1, false), new(false), Choice::Newer),
            (candidate(true, 1, true), new(false), Choice::Newer),
            (candidate(false, 1, true), new(true), Choice::Newer),
            (candidate(true, 7, false), new(false), Choice::NewerOfOtherProcess),
            (candidate(true, 7, true), new(true), Choice::NewerOfOtherProcess),
        ];
        for (older, newer, expected) in cases {
            assert_eq!(choose(older, newer), expected, "{older:?} {newer:?}");
        }
    }

    #[test]
    fn backoff_doubles_up_to_its_limit() {
        let waits: Vec<u64> = (0..8).map(backoff_ms).collect();
        assert_eq!(waits, [50, 100, 200, 400, 800, 1600, 2000, 2000]);
        assert_eq!(backoff_ms(u32::MAX), 2000);
    }
}
