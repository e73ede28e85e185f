//! Collects the key states of a page from its replicas, and merges them.

use super::form::Form;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::state::BadState;
use anser_model::{Key, KeyState};
use anser_proto::replicate::FINGERPRINTS_MAX;
use anser_proto::scan::{KeyFingerprint, KeyListing, ListedKey, ScannedKey};

/// The fingerprints that one replica has listed.
#[derive(Debug)]
pub(super) struct Listing {
    fingerprints: Vec<KeyFingerprint>,
    /// The first position that is not listed; `None` if the listing reached the end of the requested range.
    pub next: Option<u32>,
}

impl Listing {
    fn contains(&self, fingerprint: &KeyFingerprint) -> bool {
        let start = self.fingerprints.partition_point(|listed| listed.position < fingerprint.position);
        let from_start = self.fingerprints.iter().skip(start);
        from_start
            .take_while(|listed| listed.position == fingerprint.position)
            .any(|listed| listed == fingerprint)
    }
}

/// The distinct states that the replicas have sent.
#[derive(Debug, Default)]
pub(super) struct States(BTreeMap<KeyFingerprint, (Key, KeyState)>);

impl States {
    /// Keeps the states of a replica's reply, and returns the rest of it.
    pub fn add(&mut self, KeyListing { entries, next, .. }: KeyListing) -> Result<Listing, BadState> {
        let mut fingerprints = Vec::with_capacity(entries.len());
        for ListedKey { fingerprint, state } in entries {
            fingerprints.push(fingerprint);
            if let Some((key, state)) = state {
                self.0.insert(fingerprint, (key, KeyState::decode_shared(&state)?));
            }
        }
        Ok(Listing { fingerprints, next })
    }

    /// Whether every listed key before `next` has a known state.
    pub fn cover(&self, listing: &Listing, next: Option<u32>) -> bool {
        let mut in_page = listing.fingerprints.iter().filter(|listed| is_before(listed.position, next));
        in_page.all(|listed| self.0.contains_key(listed))
    }

    /// The sorted fingerprints of states that a replica need not send.
    pub fn known(&self) -> Vec<KeyFingerprint> {
        self.0.keys().copied().take(FINGERPRINTS_MAX).collect()
    }

    /// The position and key of each key before `next`, in order, with its state if all `listings` have the
    /// same one.
    pub fn unanimous(self, listings: &[&Listing], next: Option<u32>) -> Vec<(u32, Key, Option<KeyState>)> {
        let mut keys = BTreeMap::new();
        for (listed, (key, state)) in
            self.0.into_iter().take_while(|(listed, _)| is_before(listed.position, next))
        {
            let state = listings.iter().all(|listing| listing.contains(&listed)).then_some(state);
            keys.entry((listed.position, key)).and_modify(|first| *first = None).or_insert(state);
        }
        keys.into_iter().map(|((position, key), state)| (position, key, state)).collect()
    }

    /// Merges the states of each key before `next`, and returns the keys that have a value at `now_ms`.
    pub fn merge(self, next: Option<u32>, form: Form, now_ms: u64) -> Vec<ScannedKey> {
        let in_page = self.0.into_iter().take_while(|(listed, _)| is_before(listed.position, next));
        let mut states: Vec<_> =
            in_page.map(|(listed, (key, state))| ((listed.position, key), state)).collect();
        states.sort_by(|(a, _), (b, _)| a.cmp(b));
        states.dedup_by(|(key, other), (kept_key, kept)| {
            let is_same_key = key == kept_key;
            if is_same_key {
                kept.merge(other);
            }
            is_same_key
        });
        let scanned = |((position, key), state): ((u32, Key), KeyState)| {
            Some(ScannedKey { position, key, content: form.of_state(&state, now_ms)? })
        };
        states.into_iter().filter_map(scanned).collect()
    }
}

fn is_before(position: u32, next: Option<u32>) -> bool {
    next.is_none_or(|next| position < next)
}
