//! The reported keys that expire next. An expiry changes nothing on a replica, so no journal names it.
//!
//! Invariant: no key of the marker expires before the last indexed one, unless it is indexed too. The index
//! is empty only if no key expires.
//!
//! Not an index of all keys, since that would double the memory of a watch.

use crate::drivers::watch::WatchMarker;
use alloc::collections::BTreeSet;
use anser_model::Key;

/// Most indexed keys. Refilling the index visits the whole marker, once for this many changes.
const INDEXED_MAX: usize = 1024;
/// The memory of an indexed key, whose bytes are the marker's.
const INDEXED_BYTES: usize = 112;

/// An index of the earliest expiry times in a marker.
#[derive(Clone, Debug, Default)]
pub(super) struct Expiries {
    earliest: BTreeSet<(u64, Key)>,
    /// Whether the marker may have later ones.
    has_more: bool,
}

impl Expiries {
    pub fn of(marker: &WatchMarker) -> Expiries {
        let mut expiries = Expiries::default();
        for (key, at_ms) in marker.expiries() {
            expiries.insert(key, at_ms);
        }
        expiries
    }

    /// The approximate size in memory, once this many further keys expire.
    pub fn memory_bytes_with(&self, added: usize) -> usize {
        (self.earliest.len() + added).min(INDEXED_MAX) * INDEXED_BYTES
    }

    pub fn earliest_ms(&self) -> Option<u64> {
        self.earliest.first().map(|(at_ms, _)| *at_ms)
    }

    /// The indexed keys that have expired.
    pub fn due(&self, now_ms: u64) -> impl Iterator<Item = Key> {
        self.earliest.iter().take_while(move |(at_ms, _)| *at_ms <= now_ms).map(|(_, key)| key.clone())
    }

    /// Follows a change of a key's expiry time, which the marker already has.
    pub fn replace(&mut self, key: &Key, previous_ms: Option<u64>, at_ms: Option<u64>, marker: &WatchMarker) {
        if let Some(previous_ms) = previous_ms {
            self.earliest.remove(&(previous_ms, key.clone()));
        }
        if self.earliest.is_empty() && self.has_more {
            *self = Expiries::of(marker);
        } else if let Some(at_ms) = at_ms
            // The marker's copy of the key does not share the buffer of a page.
            && let Some(key) = marker.own_key(key)
        {
            self.insert(key, at_ms);
        }
    }

    fn insert(&mut self, key: &Key, at_ms: u64) {
        let is_later = self.earliest.last().is_some_and(|(last_ms, last)| (at_ms, key) > (*last_ms, last));
        if self.has_more && is_later {
            return;
        }
        self.earliest.insert((at_ms, key.clone()));
        if self.earliest.len() > INDEXED_MAX {
            self.earliest.pop_last();
            self.has_more = true;
        }
    }
}
