//! Lets a move, Celery's records and results, or a block of RQ wait for room on nearly full disks.
//!
//! Invariant (I-422): a waiting move holds no lock, and has no effect. It gets no error for lack of space
//! while its client waits, since workers exit on one.

use crate::redis::session::Session;
use crate::store::StoreError;
use anser_model::backoff;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The range of the pause between attempts. Each of them logs its locks on the nearly full disks.
const PAUSE_MS_FIRST: u64 = 250;
const PAUSE_MS_MAX: u64 = 4_000;

/// The waits of one call for disk space.
pub(super) struct RoomWait<'a> {
    session: &'a Session,
    pauses: u32,
}

impl<'a> RoomWait<'a> {
    pub(super) fn new(session: &'a Session) -> RoomWait<'a> {
        RoomWait { session, pauses: 0 }
    }

    /// Pauses if a lack of room for moves explains `error`. Returns the latest start of another attempt.
    pub(super) async fn outwait(&mut self, error: &StoreError, may_run_late: bool) -> Option<Instant> {
        let session = self.session;
        // The calls of a refused batch run alone, and then contend for their keys. A call can thus run out
        // of time before it is refused itself.
        let is_timeout = error.may_stem_from_lock() || *error == StoreError::ReplicasNotReady;
        let may_repeat = may_run_late || self.pauses > 0 || session.is_known_waiting();
        let is_contended = is_timeout && may_repeat && session.store().do_moves_lack_room();
        if !(*error == StoreError::NoRoomForMove || is_contended) {
            return None;
        }
        self.pause().await
    }

    /// Pauses after a worker of Celery or Huey could not store the outcome of a task. Returns the latest
    /// start of another attempt.
    pub(super) async fn pause_for_outcome(&mut self) -> Option<Instant> {
        if self.session.is_linearizable() && self.session.is_known_waiting() {
            self.pause().await
        } else {
            None
        }
    }

    /// Pauses while the client is connected. Returns the latest start of another attempt.
    pub(super) async fn pause(&mut self) -> Option<Instant> {
        let session = self.session;
        let is_awaited = || session.is_known_connected() && !session.must_give_way();
        if !is_awaited() {
            return None;
        }
        let longest = Duration::from_millis(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, self.pauses));
        self.pauses = self.pauses.saturating_add(1);
        tokio::select! {
            biased;
            () = session.ending.cancelled() => return None,
            () = sleep(longest.mul_f64(session.store().jitter())) => {}
        }
        // After a stall of the process, the connection learns only later that its client has left.
        session.store().outwait_stall().await;
        if !is_awaited() {
            return None;
        }
        session.waits.restart();
        Some(session.waits.start_by(Instant::now()))
    }
}
