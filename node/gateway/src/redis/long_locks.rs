//! Repeats the commands that the lock of a large transaction has made fail. Redis answers them late, and a
//! worker may exit on an error.
//!
//! Invariant (I-362): only a command without effect is repeated, and only while its client is known to wait.
//! It waits with reads, so that a client that gives up meanwhile leaves no pop or other write behind.
//!
//! Invariant (I-412): a transaction of a series waits only with requests for locks. A read wounds nobody, so
//! two series that each hold a key of the other would both wait. They still do, until one fails, if both keys
//! are primaries of their next transactions.

use super::session::Session;
use crate::store::{DELAY_WAIT_MAX, StoreError};
use anser_model::Key;
use anser_model::types::operation::{Command, KeyCommand};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Most keys of a command that are searched for a lock.
const SUSPECTS_MAX: usize = 32;
/// The least time between the reads of a waiting command.
const READ_INTERVAL: Duration = Duration::from_millis(100);
/// A long lock explains the failures of a connection's other commands for this long. A pipeline has up to a
/// thousand of them, so some always fail just before their own keys are released.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The waits of one command for long locks.
pub(super) struct LongLockWait<'a> {
    session: &'a Session,
    /// Set once the command has met such a lock.
    ends_at: Option<Instant>,
}

impl<'a> LongLockWait<'a> {
    pub(super) fn new(session: &'a Session) -> LongLockWait<'a> {
        LongLockWait { session, ends_at: None }
    }

    /// After a failure without effect, waits for the end of a long lock on one of the keys. Returns the
    /// latest start of another attempt, if there was such a lock.
    pub(super) async fn outwait(&mut self, keys: &[Key]) -> Option<Instant> {
        self.wait(find_locked(self.session, keys), await_release).await
    }

    /// Like [`Self::outwait`], for an attempt that has `started` to run scripts, which may use any key.
    pub(super) async fn outwait_any(&mut self, keys: &[Key], started: Instant) -> Option<Instant> {
        let session = self.session;
        let search = async {
            let sightings = session.store().sighted_locks(&session.keyspace().ok()?);
            let sighted = Vec::from_iter(sightings.iter().map(|(key, _)| key.clone()));
            let (declared, other) = tokio::join!(find_locked(session, keys), find_locked(session, &sighted));
            // A lock that has just ended may still have used up the time of the attempt.
            let ended = sightings.into_iter().find_map(|(key, time)| (time >= started).then_some(key));
            declared.or(other).or(ended)
        };
        self.wait(search, await_release).await
    }

    /// Like [`Self::outwait`], for a transaction of a series. Its next attempt does the waiting.
    pub(super) async fn outwait_in_series(&mut self, keys: &[Key]) -> Option<Instant> {
        let pause = async |_: &Session, _: &Key| {
            sleep(READ_INTERVAL).await;
            true
        };
        self.wait(find_locked(self.session, keys), pause).await
    }

    async fn wait(
        &mut self,
        search: impl Future<Output = Option<Key>>,
        await_release: impl AsyncFnOnce(&Session, &Key) -> bool,
    ) -> Option<Instant> {
        let session = self.session;
        if !session.is_known_waiting() {
            return None;
        }
        let detector = session.store().sockets().detector();
        let stall_end = detector.last_end();
        let key = search.await;
        if key.is_none() && session.met_long_lock_at.get().is_none_or(|time| time.elapsed() >= AFTERMATH) {
            return None;
        }
        let release = async {
            let Some(key) = &key else {
                sleep(READ_INTERVAL).await;
                return true;
            };
            await_release(session, key).await
        };
        let ends_at = *self.ends_at.get_or_insert_with(|| Instant::now() + DELAY_WAIT_MAX);
        let is_released = tokio::select! {
            biased;
            () = session.ending.cancelled() => false,
            () = sleep_until(ends_at) => false,
            is_released = release => is_released,
        };
        if !is_released || !session.is_known_connected() {
            return None;
        }
        if detector.last_end() != stall_end {
            return session.restart_after_stall().await;
        }
        session.waits.restart();
        Some(session.waits.start_by(Instant::now()))
    }
}

impl Session {
    /// Like [`Session::repeat_after_stall`], but a long lock on one of the keys explains an error too.
    pub(crate) async fn repeat_after_delay<T>(
        &self,
        keys: &[Key],
        mut result: Result<T, StoreError>,
        mut attempt: impl AsyncFnMut(Instant) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut wait = LongLockWait::new(self);
        loop {
            result = self.repeat_after_stall(result, &mut attempt).await;
            if !result.as_ref().is_err_and(StoreError::may_stem_from_lock) {
                return result;
            }
            let Some(start_by) = wait.outwait(keys).await else { return result };
            result = attempt(start_by).await;
        }
    }
}

async fn find_locked(session: &Session, keys: &[Key]) -> Option<Key> {
    let caller = session.caller().ok()?;
    let keyspace = session.keyspace().ok()?;
    let suspects = keys.iter().take(SUSPECTS_MAX);
    let locks = join_all(suspects.map(|key| session.store().has_long_lock(&caller, &keyspace, key))).await;
    keys.iter().zip(locks).find_map(|(key, is_locked)| is_locked.then(|| key.clone()))
}

/// Returns false if the key has failed for another reason. Not peeks alone: only a waiting request ends the
/// lock of a transaction whose node has died.
async fn await_release(session: &Session, key: &Key) -> bool {
    let (Ok(caller), Ok(keyspace)) = (session.caller(), session.keyspace()) else { return false };
    let store = session.store();
    loop {
        let started = Instant::now();
        session.met_long_lock_at.set(Some(started));
        let read = vec![Command::Key(KeyCommand::Observe)];
        let start_by = started + store.config().wait_max;
        let result = store.execute(&caller, &keyspace, key.clone(), read, start_by).await;
        // Even after a success, since the nearest replica may show a lock that has ended.
        sleep_until(started + READ_INTERVAL).await;
        match result {
            Ok(_) => return true,
            Err(error) if !error.may_stem_from_lock() || !session.is_known_connected() => return false,
            Err(_) if !store.has_long_lock(&caller, &keyspace, key).await => return true,
            Err(_) => {}
        }
    }
}
