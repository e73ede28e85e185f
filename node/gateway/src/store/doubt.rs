//! Finds the delays that leave a linearizable write in doubt although its replicas are healthy: a brief stall
//! of this node, and the lock of a large transaction. Redis answers such a write late.
//!
//! Invariant: the write is repeated under its request ID, and only while its client is connected.

use super::Store;
use super::delivery::StoreDelivery;
use anser_proto::client::ClientRequest;
use anser_proto::drivers::retry::OpError;
use std::time::Duration;

/// The longest wait of one command for long locks. A large batch gets no further time after 120 s.
pub(crate) const LONG_LOCK_WAIT_MAX: Duration = Duration::from_secs(150);
/// The first peek needs this much of the write's usual time. A later reply could make a library resend.
const PEEK_TIME_MIN: Duration = Duration::from_millis(500);

/// The delays that one request has met.
#[derive(Default)]
pub(super) struct Doubt {
    was_behind_long_lock: bool,
}

impl Doubt {
    /// Whether a delay has used up the time of a write in doubt, so that it deserves a further attempt.
    /// `elapsed` is the write's age, and `request` builds one of its attempts.
    pub(super) async fn is_explained(
        &mut self,
        store: &Store,
        delivery: &StoreDelivery<'_>,
        error: &OpError,
        elapsed: Duration,
        request: impl FnOnce() -> ClientRequest,
    ) -> bool {
        let Some(persistence) = delivery.persistence else { return false };
        let is_in_doubt = error.maybe_applied && delivery.is_write && delivery.keyspace.is_linearizable;
        if !is_in_doubt || !persistence.is_awaited() {
            return false;
        }
        if store.outwait_stall().await {
            return persistence.is_awaited();
        }
        let is_known_waiting = || persistence.is_known_waiting.is_some_and(|is_waiting| is_waiting());
        if !is_known_waiting() {
            return false;
        }
        if !self.was_behind_long_lock && delivery.persistence_time() < PEEK_TIME_MIN {
            return false;
        }
        let ClientRequest::Execute(execute) = request() else { return false };
        // A transaction restarts instead, since it may hold other locks.
        if execute.request.transaction().is_some() || elapsed >= LONG_LOCK_WAIT_MAX {
            return false;
        }
        let is_behind_long_lock = store.has_long_lock(delivery.caller, delivery.keyspace, &execute.key).await;
        // The lock may have ended just after the last attempt.
        let was_behind_long_lock = std::mem::replace(&mut self.was_behind_long_lock, is_behind_long_lock);
        (is_behind_long_lock || was_behind_long_lock) && is_known_waiting()
    }
}
