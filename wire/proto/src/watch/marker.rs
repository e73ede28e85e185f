//! A watch's memory of the states that it has reported, with which each new read is compared.
//!
//! It has a digest for each key, so it detects a delete even after the tombstone is collected. The digest
//! covers dots, values and expiry times, since merging an older increment changes a counter but not its dot.
//!
//! Encoding: a version byte, the map from keys to digests in postcard, and the xxh3-64 of both.

use super::Selection;
use crate::scan::{KeyContent, ScannedKey};
use crate::shown_version::ShownVersion;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::group::GroupRange;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const VERSION: u8 = 1;

/// A key of a range whose state differs from the one last reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The key.
    pub key: Key,
    /// Its versions; none if it no longer exists.
    pub versions: Vec<ShownVersion>,
}

/// The digests of the reported states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker(BTreeMap<Key, u64>);

impl Marker {
    /// Forgets the keys that a watch does not select.
    pub fn restrict(&mut self, selection: &Selection) {
        self.0.retain(|key, _| selection.contains(key));
    }

    /// Records the state of a single watched key, which may be absent. Returns whether it is new.
    pub fn record_key(&mut self, key: &Key, versions: &[ShownVersion]) -> bool {
        let digest = digest(versions);
        self.0.insert(key.clone(), digest) != Some(digest)
    }

    /// The differences in an ascending page with values, which covers the keys `covered`. They are in key
    /// order, and are not recorded yet.
    pub(super) fn compare(&self, covered: &GroupRange, page: Vec<ScannedKey>) -> Vec<Difference> {
        let is_removed = |key: &&Key| {
            covered.contains(key.as_bytes()) && page.binary_search_by(|entry| entry.key.cmp(key)).is_err()
        };
        let removed = self.0.keys().filter(is_removed);
        let mut differences: Vec<Difference> =
            removed.map(|key| Difference { key: key.clone(), versions: Vec::new() }).collect();
        for ScannedKey { key, content, .. } in page {
            if let KeyContent::Values(versions) = content
                && self.0.get(&key) != Some(&digest(&versions))
            {
                differences.push(Difference { key, versions });
            }
        }
        differences.sort_by(|a, b| a.key.cmp(&b.key));
        differences
    }

    /// Records that a difference was reported.
    pub fn record(&mut self, Difference { key, versions }: &Difference) {
        if versions.is_empty() {
            self.0.remove(key);
        } else if let Ok(copy) = Key::new(key.as_bytes().to_vec()) {
            // A copy, since the key may share the buffer of its whole page.
            self.0.insert(copy, digest(versions));
        }
    }

    /// Encodes the marker.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_extend(&self.0, alloc::vec![VERSION])
            .unwrap_or_else(|error| unreachable!("failed to encode a marker: {error}"));
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes a marker; `None` if it is damaged, or has an unknown version.
    pub fn decode(bytes: &[u8]) -> Option<Marker> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let (digests, rest) = postcard::take_from_bytes(content.strip_prefix(&[VERSION])?).ok()?;
        (rest.is_empty() && xxh3_64(content).to_le_bytes() == *checksum).then_some(Marker(digests))
    }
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
        let mut marker = Marker::default();
        let expiring = ShownVersion { expires_at_ms: Some(9), ..version("2") };
        for state in [vec![], vec![version("1")], vec![version("2")], vec![expiring], vec![]] {
            assert!(marker.record_key(&key, &state), "{state:?}");
            assert!(!marker.record_key(&key, &state), "{state:?}");
        }
    }

    #[test]
    fn only_the_keys_that_a_page_covers_count_as_removed() {
        let mut covered = GroupRange::whole(KeyGroup::named(b"g").unwrap());
        let mut marker = Marker::default();
        let first = ["{g}a", "{g}b", "{g}c", "{g}d"].map(|key| entry(key, "1"));
        marker.compare(&covered, first.into()).iter().for_each(|difference| marker.record(difference));
        covered.end_before(b"d");
        let differences = marker.compare(&covered, vec![entry("{g}a", "2"), entry("{g}c", "1")]);
        let found: Vec<_> = differences.iter().map(|one| (one.key.to_string(), one.versions.len())).collect();
        assert_eq!(found, [("{g}a".to_owned(), 1), ("{g}b".to_owned(), 0)]);
    }

    #[test]
    fn encoding_is_golden_and_detects_damage() {
        let mut marker = Marker::default();
        marker.record_key(&Key::new("k").unwrap(), &[version("1")]);
        let bytes = marker.encode();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "0101016b9a86e7f4e1dda9d5d10186ba334a43206bcc");
        assert_eq!(Marker::decode(&bytes), Some(marker));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Marker::decode(&damaged), None);
            assert_eq!(Marker::decode(&bytes[..at]), None);
        }
    }
}
