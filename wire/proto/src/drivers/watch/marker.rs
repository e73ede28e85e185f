//! A watch's memory of the states that it has reported, with which each new read is compared.
//!
//! It has a digest for each key, so it detects a delete even after the tombstone is collected. The digest
//! covers dots, values and expiry times, since merging an older increment changes a counter but not its dot.
//!
//! Encoding: a version byte, the map from keys to digests in postcard, and the xxh3-64 of both.

use crate::queries::scan::{KeyContent, ScannedKey};
use crate::queries::watch::WatchSelection;
use crate::quorum::shown_version::ShownVersion;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::group::GroupRange;
use anser_model::key::KEY_BYTES_MAX;
use core::num::NonZeroU64;
use core::ops::Bound;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const VERSION: u8 = 1;
/// The memory of a key beyond its bytes, with the unused half of the map's nodes and the allocator's share.
const KEY_OVERHEAD_BYTES: usize = 128;

/// The approximate memory of a key in a map or a set.
pub(super) fn key_memory_bytes(key: &Key) -> usize {
    key.as_bytes().len() + KEY_OVERHEAD_BYTES
}

/// A key of a range whose state differs from the one last reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDifference {
    /// The key.
    pub key: Key,
    /// Its versions; none if it no longer exists.
    pub versions: Vec<ShownVersion>,
}

/// The digests of the reported states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchMarker {
    states: BTreeMap<Key, Reported>,
    key_bytes: usize,
}

/// A reported state.
#[derive(Clone, Copy, Debug, Eq, Serialize, Deserialize)]
struct Reported {
    digest: u64,
    /// The earliest expiry time. It is not saved, since a resumed watch reads every key.
    #[serde(skip)]
    expires_at_ms: Option<NonZeroU64>,
}

impl PartialEq for Reported {
    fn eq(&self, other: &Reported) -> bool {
        self.digest == other.digest
    }
}

impl Reported {
    fn of(versions: &[ShownVersion]) -> Reported {
        let expires_at_ms = earliest_expiry_ms(versions).and_then(NonZeroU64::new);
        Reported { digest: digest(versions), expires_at_ms }
    }

    fn expiry_ms(&self) -> Option<u64> {
        self.expires_at_ms.map(NonZeroU64::get)
    }
}

impl WatchMarker {
    fn of(states: BTreeMap<Key, Reported>) -> WatchMarker {
        let key_bytes = states.keys().map(|key| key.as_bytes().len()).sum();
        WatchMarker { states, key_bytes }
    }

    /// The approximate size in memory.
    pub fn memory_bytes(&self) -> usize {
        self.key_bytes + self.states.len() * KEY_OVERHEAD_BYTES
    }

    /// Forgets the keys that a watch does not select.
    pub fn restrict(&mut self, selection: &WatchSelection) {
        self.states.retain(|key, _| selection.contains(key));
        *self = WatchMarker::of(core::mem::take(&mut self.states));
    }

    /// Records the state of a single watched key, which may be absent. Returns whether it is new.
    pub fn record_key(&mut self, key: &Key, versions: &[ShownVersion]) -> bool {
        let state = Reported::of(versions);
        self.insert(key.clone(), state) != Some(state)
    }

    fn insert(&mut self, key: Key, state: Reported) -> Option<Reported> {
        let bytes = key.as_bytes().len();
        let previous = self.states.insert(key, state);
        if previous.is_none() {
            self.key_bytes += bytes;
        }
        previous
    }

    /// The keys of a range, in order.
    fn keys_in(&self, range: &GroupRange) -> impl Iterator<Item = &Key> {
        let from = range.lower_bound();
        let to = range.upper_bound();
        // A bound may be longer than any key.
        let start =
            Key::new(from.slice(..from.len().min(KEY_BYTES_MAX))).map_or(Bound::Unbounded, Bound::Included);
        let keys = self.states.range((start, Bound::Unbounded)).map(|(key, _)| key);
        keys.skip_while(move |key| *key.as_bytes() < from).take_while(move |key| *key.as_bytes() < to)
    }

    /// The keys after `first` and before `last`, which must be greater.
    pub(super) fn keys_between(&self, first: &Key, last: &Key) -> impl Iterator<Item = &Key> {
        self.states.range::<Key, _>((Bound::Excluded(first), Bound::Excluded(last))).map(|(key, _)| key)
    }

    /// The marker's copy of a key.
    pub(super) fn own_key(&self, key: &Key) -> Option<&Key> {
        self.states.get_key_value(key).map(|(key, _)| key)
    }

    /// The keys that expire, with their earliest expiry times.
    pub(super) fn expiries(&self) -> impl Iterator<Item = (&Key, u64)> {
        self.states.iter().filter_map(|(key, state)| Some((key, state.expiry_ms()?)))
    }

    /// The earliest expiry time of a key.
    pub(super) fn expiry_ms(&self, key: &Key) -> Option<u64> {
        self.states.get(key)?.expiry_ms()
    }

    /// Sets the expiry time of a known key, and returns the previous one.
    pub(super) fn set_expiry(&mut self, key: &Key, at_ms: Option<u64>) -> Option<u64> {
        let state = self.states.get_mut(key)?;
        let previous_ms = state.expiry_ms();
        state.expires_at_ms = at_ms.and_then(NonZeroU64::new);
        previous_ms
    }

    /// The known keys of a page whose expiry time differs from the recorded one, with the page's time.
    pub(super) fn unknown_expiries(&self, page: &[ScannedKey]) -> Vec<(Key, Option<u64>)> {
        let unknown = |entry: &ScannedKey| {
            let at_ms = match &entry.content {
                KeyContent::Values(versions) => earliest_expiry_ms(versions),
                KeyContent::Large(summary) => summary.expires_at_ms,
                _ => None,
            };
            (self.states.get(&entry.key)?.expiry_ms() != at_ms).then(|| (entry.key.clone(), at_ms))
        };
        page.iter().filter_map(unknown).collect()
    }

    /// The differences in an ascending page with values, which covers the keys `covered`. They are in key
    /// order, and are not recorded yet.
    pub(super) fn compare(&self, covered: &GroupRange, page: Vec<ScannedKey>) -> Vec<KeyDifference> {
        let is_removed = |key: &&Key| page.binary_search_by(|entry| entry.key.cmp(key)).is_err();
        let removed = self.keys_in(covered).filter(is_removed);
        let mut differences: Vec<KeyDifference> =
            removed.map(|key| KeyDifference { key: key.clone(), versions: Vec::new() }).collect();
        for ScannedKey { key, content, .. } in page {
            if let KeyContent::Values(versions) = content
                && self.states.get(&key) != Some(&Reported::of(&versions))
            {
                differences.push(KeyDifference { key, versions });
            }
        }
        differences.sort_by(|a, b| a.key.cmp(&b.key));
        differences
    }

    /// Records that a difference was reported.
    pub fn record(&mut self, KeyDifference { key, versions }: &KeyDifference) {
        if versions.is_empty() {
            if self.states.remove(key).is_some() {
                self.key_bytes -= key.as_bytes().len();
            }
        } else if let Ok(copy) = Key::new(key.as_bytes().to_vec()) {
            // A copy, since the key may share the buffer of its whole page.
            self.insert(copy, Reported::of(versions));
        }
    }

    /// Encodes the marker.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_extend(&self.states, alloc::vec![VERSION])
            .unwrap_or_else(|error| unreachable!("failed to encode a marker: {error}"));
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes a marker; `None` if it is damaged, or has an unknown version.
    pub fn decode(bytes: &[u8]) -> Option<WatchMarker> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let (digests, rest) = postcard::take_from_bytes(content.strip_prefix(&[VERSION])?).ok()?;
        (rest.is_empty() && xxh3_64(content).to_le_bytes() == *checksum).then(|| WatchMarker::of(digests))
    }
}

/// The earliest expiry time among a key's versions.
pub fn earliest_expiry_ms(versions: &[ShownVersion]) -> Option<u64> {
    versions.iter().filter_map(|version| version.expires_at_ms).min()
}

/// A sum, so that it does not depend on the order of the siblings.
fn digest(versions: &[ShownVersion]) -> u64 {
    let of_version = |ShownVersion { value, dot, expires_at_ms, .. }: &ShownVersion| {
        let numbers = [dot.actor.life.0, dot.counter, expires_at_ms.unwrap_or(0)].map(u64::to_le_bytes);
        let parts = [&dot.actor.node.0[..], numbers.as_flattened(), value];
        parts.iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed))
    };
    versions.iter().map(of_version).fold(0, u64::wrapping_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::group::KeyGroup;
    use anser_model::{Dot, DotAuthor, InstanceId, NodeId};

    fn version(value: &'static str) -> ShownVersion {
        let dot = Dot { actor: DotAuthor { node: NodeId([1; 16]), life: InstanceId(2) }, counter: 3 };
        ShownVersion { value: value.into(), dot, written_at_ms: 4, expires_at_ms: None }
    }

    fn entry(key: &'static str, value: &'static str) -> ScannedKey {
        ScannedKey {
            position: 0,
            key: Key::new(key).unwrap(),
            content: KeyContent::Values(vec![version(value)]),
        }
    }

    #[test]
    fn value_and_expiry_count_although_the_dot_is_the_same() {
        let key = Key::new("k").unwrap();
        let mut marker = WatchMarker::default();
        let expiring = ShownVersion { expires_at_ms: Some(9), ..version("2") };
        for state in [vec![], vec![version("1")], vec![version("2")], vec![expiring], vec![]] {
            assert!(marker.record_key(&key, &state), "{state:?}");
            assert!(!marker.record_key(&key, &state), "{state:?}");
        }
    }

    #[test]
    fn only_the_keys_that_a_page_covers_count_as_removed() {
        let mut covered = GroupRange::whole(KeyGroup::named(b"g").unwrap());
        let mut marker = WatchMarker::default();
        let first = ["{g}a", "{g}b", "{g}c", "{g}d"].map(|key| entry(key, "1"));
        marker.compare(&covered, first.into()).iter().for_each(|difference| marker.record(difference));
        covered.end_before(b"d");
        let differences = marker.compare(&covered, vec![entry("{g}a", "2"), entry("{g}c", "1")]);
        let found: Vec<_> = differences.iter().map(|one| (one.key.to_string(), one.versions.len())).collect();
        assert_eq!(found, [("{g}a".to_owned(), 1), ("{g}b".to_owned(), 0)]);
    }

    #[test]
    fn encoding_is_golden_and_detects_damage() {
        let mut marker = WatchMarker::default();
        marker.record_key(&Key::new("k").unwrap(), &[version("1")]);
        let bytes = marker.encode();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "0101016b9a86e7f4e1dda9d5d10186ba334a43206bcc");
        assert_eq!(WatchMarker::decode(&bytes), Some(marker));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(WatchMarker::decode(&damaged), None);
            assert_eq!(WatchMarker::decode(&bytes[..at]), None);
        }
    }
}
