//! Whether this process has withdrawn from the cluster because it duplicates a running node.
//!
//! Invariant: the fence lasts until the process ends. A duplicate that kept dialling would take over at the
//! original's next restart; so would one that exited and was restarted by its supervisor.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// A process that got its first peer this long ago is the original: a peer that refuses it has met the
/// duplicate first.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(5);

/// Set once, by the first refusal that reaches a process before it is established.
#[derive(Default)]
pub(crate) struct DuplicateFence {
    first_connected: OnceLock<Instant>,
    reported_by: OnceLock<SocketAddr>,
}

impl DuplicateFence {
    /// Notes a connection to a peer.
    pub fn note_connected(&self) {
        self.first_connected.get_or_init(Instant::now);
    }

    /// Notes that `peer` refused this process as a duplicate. Returns whether that fences it now.
    pub fn note_refused(&self, peer: SocketAddr) -> bool {
        let is_established = self.first_connected.get().is_some_and(|at| at.elapsed() >= ESTABLISHED_AFTER);
        !is_established && self.reported_by.set(peer).is_ok()
    }

    /// The peer whose refusal fenced this process.
    pub fn reported_by(&self) -> Option<SocketAddr> {
        self.reported_by.get().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_established_process_is_never_fenced() {
        let [original, isolated, recent] = [(); 3].map(|()| DuplicateFence::default());
        original.note_connected();
        tokio::time::advance(ESTABLISHED_AFTER).await;
        recent.note_connected();
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        assert_eq!([original, isolated, recent].map(|fence| fence.note_refused(peer)), [false, true, true]);
    }
}
