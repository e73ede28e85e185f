//! The keys that a gateway has scanned for the `KEYS` and `SCAN` of a call's scripts.
//!
//! A listing is not isolated, which is the exception to I-65: no lock covers the names that match a pattern.

use anser_model::operation::Kind;
use anser_resp::Pattern;
use bytes::Bytes;
use std::collections::BTreeMap;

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

    pub(crate) fn covers(&self, pattern: &Pattern) -> bool {
        self.patterns.contains(pattern)
    }

    pub(crate) fn matches(&self, pattern: &Pattern) -> BTreeMap<Bytes, Kind> {
        let prefix = pattern.prefix();
        let candidates = self.keys.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        candidates.filter(|(key, _)| pattern.matches(key)).map(|(key, kind)| (key.clone(), *kind)).collect()
    }
}
