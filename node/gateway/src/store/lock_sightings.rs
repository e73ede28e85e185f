//! The long locks that the batches of a node have met most recently.
//!
//! A script may have waited for a key that it does not declare, or behind a batch that has. Only these
//! sightings can then name that key. They are not kept by call, since a queued call has used no key yet.

use super::{Executed, Keyspace, Store};
use anser_model::types::operation::Reply;
use anser_model::{Key, KeyspaceId};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Most sightings that are kept.
const SIGHTINGS_MAX: usize = 32;
/// An older one explains no failure.
const AGE_MAX: Duration = Duration::from_secs(60);

struct Sighting {
    keyspace: KeyspaceId,
    key: Key,
    time: Instant,
}

/// The newest comes first.
#[derive(Default)]
pub(super) struct LockSightings(Mutex<VecDeque<Sighting>>);

impl Store {
    /// Records the long lock that a peek has found, if any.
    pub(super) fn record_peek(&self, keyspace: &Keyspace, key: &Key, executed: &Executed) {
        if matches!(executed.replies.as_slice(), [Reply::Image(image)] if image.is_long_lock) {
            let mut sightings = self.lock_sightings();
            sightings.retain(|sighting| sighting.keyspace != keyspace.id || sighting.key != *key);
            sightings.push_front(Sighting { keyspace: keyspace.id, key: key.clone(), time: Instant::now() });
            sightings.truncate(SIGHTINGS_MAX);
        }
    }

    /// The keys that were seen with a long lock, and the time of each sighting. The newest comes first.
    pub(crate) fn sighted_locks(&self, keyspace: &Keyspace) -> Vec<(Key, Instant)> {
        let sightings = self.lock_sightings();
        let recent = sightings.iter().take_while(|sighting| sighting.time.elapsed() < AGE_MAX);
        let own = recent.filter(|sighting| sighting.keyspace == keyspace.id);
        own.map(|sighting| (sighting.key.clone(), sighting.time)).collect()
    }

    fn lock_sightings(&self) -> MutexGuard<'_, VecDeque<Sighting>> {
        self.node_wide().lock_sightings.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
