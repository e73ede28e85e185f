//! Decides whether a `DEL`, `UNLINK` or `MSET` with more keys than the largest window outwaits an outage.
//!
//! Once it has written a key, a failure would leave it half done. Invariant: a part runs again only after a
//! failure without effect, and never once the client is known to have left, since it could undo a later
//! write. A part in doubt is only asked for under its request ID, which needs a linearizable keyspace.

use crate::redis::session::Session;
use crate::store::StoreError;
use anser_model::backoff;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A long write stops waiting once none of its parts has succeeded for this long.
const OUTAGE_MAX: Duration = Duration::from_secs(300);
/// The most repetitions of a part while unread input would hide the client's departure.
const UNWATCHED_RETRIES_MAX: u8 = 4;
/// The range of the pauses before the repetitions of a part.
const PAUSE_MS_FIRST: u64 = 50;
const PAUSE_MS_MAX: u64 = 1000;

/// The progress of a long write.
#[derive(Default)]
pub(super) struct LongWrite {
    last_success: Cell<Option<Instant>>,
    /// Whether a part has failed for good.
    has_failed: Cell<bool>,
}

impl LongWrite {
    /// Records the final result of a part.
    pub(super) fn record(&self, has_succeeded: bool) {
        if !has_succeeded {
            self.has_failed.set(true);
        } else if self.last_success.get().is_none() || self.is_under_way() {
            // Not after the wait has ended. If only some keys are unavailable, each success would start
            // another wait for them.
            self.last_success.set(Some(Instant::now()));
        }
    }

    /// Whether the write has begun, and its client certainly waits for the rest.
    pub(super) fn is_awaited(&self, session: &Session) -> bool {
        self.is_under_way() && session.is_known_connected()
    }

    /// Whether a part runs again after `error`, if it has had this many `retries`.
    pub(super) fn may_retry(&self, session: &Session, error: &StoreError, retries: u8) -> bool {
        let has_left = session.parted.is_cancelled() || session.ending.is_cancelled();
        // Retries for one key after another would outlast a client that has left unnoticed.
        let may_retry_unwatched = !has_left && !self.has_failed.get() && retries < UNWATCHED_RETRIES_MAX;
        let has_client = session.is_known_connected() || may_retry_unwatched;
        error.is_temporary() && self.is_under_way() && has_client
    }

    /// Waits before a part runs again, if it may.
    pub(super) async fn pause(&self, session: &Session, error: &StoreError, retries: u8) {
        if self.may_retry(session, error, retries) {
            let longest = Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, retries.into()));
            // The parts of a whole window fail together.
            sleep(longest.mul_f64(f64::midpoint(1.0, session.store().jitter()))).await;
        }
    }

    fn is_under_way(&self) -> bool {
        self.last_success.get().is_some_and(|success| success.elapsed() < OUTAGE_MAX)
    }
}
