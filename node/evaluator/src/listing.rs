//! The keys that a gateway has scanned for the `KEYS` and `SCAN` of a call's scripts.
//!
//! A listing is not isolated, which is the exception to I-65: no lock covers the names that match a pattern.

use anser_model::types::operation::Kind;
use anser_resp::Pattern;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The memory of a key besides its bytes: its entry in a half-full node of the map, and its allocation.
const KEY_OVERHEAD_BYTES: usize = 96;

/// The keys that match any of some patterns, with their types.
#[derive(Clone, Debug, Default)]
pub struct PatternMatches {
    patterns: Vec<Pattern>,
    keys: BTreeMap<Bytes, Kind>,
    key_bytes: usize,
}

impl PatternMatches {
    /// Adds a key that a scan has found.
    pub fn add_key(&mut self, key: &[u8], kind: Kind) {
        // A copy, which does not keep the key's whole page in memory.
        if self.keys.insert(Bytes::copy_from_slice(key), kind).is_none() {
            self.key_bytes += key.len();
        }
    }

    /// Records that all matches of these patterns have been added.
    pub fn complete(&mut self, patterns: &[Pattern]) {
        self.patterns.extend_from_slice(patterns);
    }

    /// The number of keys.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The size of the keys.
    pub fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    /// The memory of the keys and the patterns.
    pub fn memory_bytes(&self) -> usize {
        let pattern_bytes: usize = self.patterns.iter().map(Pattern::memory_bytes).sum();
        self.key_bytes + self.keys.len() * KEY_OVERHEAD_BYTES + pattern_bytes
    }

    pub(crate) fn covers(&self, pattern: &Pattern) -> bool {
        self.patterns.contains(pattern)
    }

    /// The keys with the prefix of a pattern.
    pub(crate) fn candidates(&self, pattern: &Pattern) -> impl Iterator<Item = (&Bytes, &Kind)> {
        let prefix = pattern.prefix();
        self.keys.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_keys_and_patterns_without_matches_count_as_memory() {
        let mut listing = PatternMatches::default();
        listing.add_key(b"a", Kind::String);
        assert!(listing.memory_bytes() > size_of::<Bytes>());
        let pattern = Pattern::new(&[b'?'; 1000]).unwrap();
        listing.complete(std::slice::from_ref(&pattern));
        assert!(!pattern.matches(b"a"));
        assert!((1000..2000).contains(&listing.memory_bytes()));
        assert!(pattern.memory_bytes() > 32 << 10);
    }
}
