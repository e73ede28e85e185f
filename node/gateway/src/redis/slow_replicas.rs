//! Repeats the calls that slow replicas have made fail. The store itself gives a single request more time.
//!
//! Invariant (I-400): only a command without effect is repeated, and only while its client is connected.
//! Unless that is known to wait, the command must be one that
//! [may run late](crate::store::may_run_late) (I-403).

use super::session::Session;
use crate::store::{DELAY_WAIT_MAX, SLOW_WRITE_MIN, StoreError, slow_attempt_time};
use anser_model::Key;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Most keys of a call whose replicas are checked.
const CHECKED_KEYS_MAX: usize = 32;
/// The pause before a call runs again with more time.
const SLOW_PAUSE: Duration = Duration::from_millis(20);

/// The waits of one call for slow replicas.
#[derive(Default)]
pub(super) struct SlowReplicaWait {
    /// Set once the call has met them.
    ends_at: Option<Instant>,
    /// The further time of its last attempt.
    time: Duration,
}

impl SlowReplicaWait {
    /// Returns the latest start of another attempt, if slow replicas explain the error of the last. Their
    /// locks last longer too, so contention is no other cause.
    pub(super) async fn outwait(
        &mut self,
        session: &Session,
        error: &StoreError,
        keys: &[Key],
        may_run_late: bool,
    ) -> Option<Instant> {
        let store = session.store();
        let keyspace = session.keyspace().ok()?;
        // A coordinator also says so if it has no time left for another proposer.
        let is_timeout = error.may_stem_from_lock() || *error == StoreError::ReplicasNotReady;
        if !is_timeout
            || !session.outwaits_slow_replicas(may_run_late)
            || !keys.iter().take(CHECKED_KEYS_MAX).all(|key| store.reaches_majority(&keyspace, key))
        {
            return None;
        }
        sleep(SLOW_PAUSE).await;
        let now = Instant::now();
        let ends_at = *self.ends_at.get_or_insert(now + DELAY_WAIT_MAX);
        self.time = slow_attempt_time(self.time, store.config().request_timeout);
        (now < ends_at && session.is_known_connected()).then(|| ends_at.min(now + self.time))
    }
}

impl Session {
    fn outwaits_slow_replicas(&self, may_run_late: bool) -> bool {
        let is_awaited = if may_run_late { self.is_known_connected() } else { self.is_known_waiting() };
        is_awaited && self.is_linearizable() && self.store().is_slow_without_overload()
    }

    /// Keeps the commands behind a success from failing because slow replicas or a lock have made it take
    /// `time`. An overloaded node must still shed load.
    pub(crate) fn excuse_slow_success(&self, time: Duration) {
        // They may be of any kind.
        let is_awaited = || self.is_known_waiting() && self.is_linearizable();
        if time >= SLOW_WRITE_MIN && is_awaited() && !self.store().has_admission_queue() {
            self.waits.restart();
        }
    }
}
