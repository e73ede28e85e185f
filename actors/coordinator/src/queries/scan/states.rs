//! Collects the key states of a page from its replicas, and merges them.

use super::form::ScanForm;
use alloc::vec::Vec;
use anser_model::state::BadState;
use anser_model::{Key, KeyState};
use anser_proto::queries::range::{Boundary, ListingWithResume, PageOrder, RangeEntry, RangeListing};
use anser_proto::queries::scan::{KeyFingerprint, KeyListing, ListedKey, ScannedKey};
use anser_proto::queries::snapshot::PinnedKey;
use anser_proto::replicate::FINGERPRINTS_MAX;
use bytes::Bytes;

/// The fingerprints that one replica has listed.
#[derive(Debug)]
pub(super) struct ReplicaListing {
    /// Sorted. Each has its key, which is empty if the page can end only between positions.
    fingerprints: Vec<(KeyFingerprint, Bytes)>,
    /// The end of the listing; `None` if it reached the end of the requested range.
    pub next: Option<Boundary>,
    /// The replica has only dead keys up to here; `None` if it has no others in the requested range.
    pub resume: Option<Boundary>,
    pub owner: u64,
}

impl ReplicaListing {
    fn contains(&self, fingerprint: &KeyFingerprint) -> bool {
        self.fingerprints.binary_search_by_key(fingerprint, |(listed, _)| *listed).is_ok()
    }
}

/// A state that a replica has sent.
#[derive(Debug)]
struct Received {
    fingerprint: KeyFingerprint,
    key: Key,
    state: KeyState,
}

/// The distinct states that the replicas have sent.
#[derive(Debug)]
pub(super) struct States {
    order: PageOrder,
    /// In the order of arrival, which is the page's order if the replicas agree.
    received: Vec<Received>,
    /// The sorted fingerprints of `received`.
    known: Vec<KeyFingerprint>,
}

impl States {
    pub fn new(order: PageOrder) -> States {
        States { order, received: Vec::new(), known: Vec::new() }
    }

    /// Keeps the states of a replica's reply, and returns the rest of it.
    pub fn add_keys(
        &mut self,
        KeyListing { entries, next, owner }: KeyListing,
    ) -> Result<ReplicaListing, BadState> {
        let entries = entries.into_iter().map(|listed| (listed, Bytes::new()));
        let next = next.map(Boundary::start_of);
        // A page that ends only between positions skips nothing.
        let resume = Some(Boundary::default());
        Ok(ReplicaListing { fingerprints: self.add(entries)?, next, resume, owner })
    }

    /// Like [`States::add_keys`], in a grouped keyspace.
    pub fn add_range(&mut self, listing: RangeListing) -> Result<ReplicaListing, BadState> {
        // A replica whose purge markers are compacted away has no dead keys to report. It must not keep the
        // others from skipping theirs.
        let resume = match listing.entries.first() {
            Some(first) => Some(self.order.end_before(first.fingerprint.position, &first.key)),
            None => listing.next.clone(),
        };
        self.add_with_resume(ListingWithResume { listing, resume })
    }

    /// Like [`States::add_range`], for a listing that starts with dead keys.
    pub fn add_with_resume(
        &mut self,
        ListingWithResume { listing, resume }: ListingWithResume,
    ) -> Result<ReplicaListing, BadState> {
        let RangeListing { entries, next, owner } = listing;
        let listed = |RangeEntry { fingerprint, key, state }| {
            (ListedKey { fingerprint, state: state.map(|state| (key.clone(), state)) }, key.into())
        };
        Ok(ReplicaListing { fingerprints: self.add(entries.into_iter().map(listed))?, next, resume, owner })
    }

    fn add(
        &mut self,
        entries: impl ExactSizeIterator<Item = (ListedKey, Bytes)>,
    ) -> Result<Vec<(KeyFingerprint, Bytes)>, BadState> {
        let mut fingerprints = Vec::with_capacity(entries.len());
        let mut added = Vec::new();
        let count = entries.len();
        for (ListedKey { fingerprint, state }, listed_key) in entries {
            fingerprints.push((fingerprint, listed_key));
            if let Some((key, state)) = state
                && !self.has(&fingerprint)
            {
                // Only one replica sends states, unless they disagree.
                added.reserve_exact(count - added.len());
                added.push(Received { fingerprint, key, state: KeyState::decode_shared(&state)? });
            }
        }
        self.known.extend(added.iter().map(|added| added.fingerprint));
        self.known.sort_unstable();
        if self.received.is_empty() {
            self.received = added;
        } else {
            self.received.append(&mut added);
        }
        fingerprints.sort_unstable_by_key(|(fingerprint, _)| *fingerprint);
        Ok(fingerprints)
    }

    fn has(&self, fingerprint: &KeyFingerprint) -> bool {
        self.known.binary_search(fingerprint).is_ok()
    }

    /// Whether every listed key up to `end` has a known state.
    pub fn cover(&self, listing: &ReplicaListing, end: Option<&Boundary>) -> bool {
        listing
            .fingerprints
            .iter()
            .all(|(listed, key)| self.has(listed) || !self.order.includes(end, listed.position, key))
    }

    /// The sorted fingerprints of states that a replica need not send.
    pub fn known(&self) -> Vec<KeyFingerprint> {
        self.known.iter().copied().take(FINGERPRINTS_MAX).collect()
    }

    /// Removes all states, and returns those up to `end`, in the page's order.
    fn take_page(&mut self, end: Option<&Boundary>) -> Vec<Received> {
        let States { order, mut received, .. } = core::mem::replace(self, States::new(self.order));
        received.retain(|one| order.includes(end, one.fingerprint.position, one.key.as_bytes()));
        received.sort_by(|a, b| {
            order.compare((a.fingerprint.position, &a.key), (b.fingerprint.position, &b.key))
        });
        received
    }

    /// Takes the position and key of each key up to `end`, in order, with its state if all `listings` have
    /// the same one.
    pub fn unanimous(
        &mut self,
        listings: &[&ReplicaListing],
        end: Option<&Boundary>,
    ) -> Vec<(u32, Key, Option<KeyState>)> {
        let mut keys: Vec<(u32, Key, Option<KeyState>)> = Vec::new();
        for Received { fingerprint, key, state } in self.take_page(end) {
            let state = listings.iter().all(|listing| listing.contains(&fingerprint)).then_some(state);
            match keys.last_mut() {
                Some((_, previous, first)) if *previous == key => *first = None,
                Some(_) | None => keys.push((fingerprint.position, key, state)),
            }
        }
        keys
    }

    /// Takes and merges the states of each key up to `end`.
    fn take_merged(&mut self, end: Option<&Boundary>) -> Vec<Received> {
        let mut states = self.take_page(end);
        states.dedup_by(|other, kept| {
            let is_same_key = other.key == kept.key;
            if is_same_key {
                kept.state.merge(&other.state);
            }
            is_same_key
        });
        states
    }

    /// Takes each key up to `end` with its highest proposal, which merging its registers yields.
    pub fn highest_proposals(&mut self, end: Option<&Boundary>) -> Vec<PinnedKey> {
        let pinned = |Received { fingerprint, key, state }| {
            PinnedKey::of(fingerprint.position, key, state.register()?)
        };
        self.take_merged(end).into_iter().filter_map(pinned).collect()
    }

    /// Takes and merges the states of each key up to `end`. Returns the keys that have a value at `now_ms`.
    pub fn merge(&mut self, end: Option<&Boundary>, form: ScanForm, now_ms: u64) -> Vec<ScannedKey> {
        let states = self.take_merged(end);
        let scanned = |Received { fingerprint, key, state }| {
            Some(ScannedKey { position: fingerprint.position, key, content: form.of_state(&state, now_ms)? })
        };
        let mut keys = Vec::with_capacity(states.len());
        keys.extend(states.into_iter().filter_map(scanned));
        keys
    }
}
