//! Passes operators' requests for a renewal to the renewal task, and its results back.
//!
//! Invariant (I-214): after a request, the state is pending until an attempt that began later has ended. An
//! earlier attempt may have reached the issuer before the operator changed its CAs. An attempt succeeds only
//! once its certificate is in use.

use anser_proto::certificate::RenewalState;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The state of this node's renewals. Requests that wait for the same attempt count as one.
#[derive(Default)]
pub(crate) struct Renewals {
    progress: Mutex<RenewalProgress>,
    requested: Notify,
}

#[derive(Default)]
struct RenewalProgress {
    /// Whether a request waits for an attempt to begin.
    is_requested: bool,
    /// Whether the running attempt serves a request.
    is_serving_request: bool,
    latest: RenewalState,
}

impl Renewals {
    /// Asks for a renewal now.
    pub(crate) fn request(&self) {
        self.lock().is_requested = true;
        self.requested.notify_one();
    }

    /// Completes when a request may be waiting.
    pub(crate) async fn requested(&self) {
        self.requested.notified().await;
    }

    /// Returns whether a request is waiting. If so, the caller must make an attempt, and call `finish`.
    pub(crate) fn take_request(&self) -> bool {
        let mut progress = self.lock();
        let is_requested = std::mem::take(&mut progress.is_requested);
        progress.is_serving_request = is_requested;
        is_requested
    }

    /// Records the result of an attempt, or that this node makes none.
    pub(crate) fn finish(&self, result: RenewalState) {
        let mut progress = self.lock();
        progress.is_serving_request = false;
        progress.latest = result;
    }

    /// The state that operators see.
    pub(crate) fn state(&self) -> RenewalState {
        let progress = self.lock();
        let is_pending = progress.is_requested || progress.is_serving_request;
        if is_pending && progress.latest != RenewalState::NoIssuer {
            RenewalState::Pending
        } else {
            progress.latest.clone()
        }
    }

    fn lock(&self) -> MutexGuard<'_, RenewalProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_answered_only_by_a_later_attempt() {
        let renewals = Renewals::default();
        assert!(!renewals.take_request());
        renewals.request();
        renewals.finish(RenewalState::Renewed);
        assert_eq!(renewals.state(), RenewalState::Pending);
        assert!(renewals.take_request());
        assert_eq!(renewals.state(), RenewalState::Pending);
        renewals.finish(RenewalState::Renewed);
        assert_eq!(renewals.state(), RenewalState::Renewed);
    }

    #[test]
    fn node_without_an_issuer_is_never_pending() {
        let renewals = Renewals::default();
        renewals.finish(RenewalState::NoIssuer);
        renewals.request();
        assert_eq!(renewals.state(), RenewalState::NoIssuer);
    }
}
