//! The keys whose reads have failed in a client's current pipeline.
//!
//! The `LTRIM` behind a failed `LRANGE` must not run. A connection may get to that command only after the
//! failure, since it takes a long pipeline in parts.

use anser_model::Key;
use foldhash::HashSet;
use std::hash::BuildHasher;

/// The most keys that are remembered. From then on, every key counts as failed.
const KEYS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct FailedReads {
    hashes: HashSet<u64>,
}

impl FailedReads {
    pub(super) fn add(&mut self, key: &Key) {
        if self.hashes.len() < KEYS_MAX {
            self.hashes.insert(self.hash(key));
        }
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        !self.hashes.is_empty() && (self.hashes.len() >= KEYS_MAX || self.hashes.contains(&self.hash(key)))
    }

    /// The pipeline has ended, so the client knows of the failures before it sends further commands.
    pub(super) fn clear(&mut self) {
        if !self.hashes.is_empty() {
            self.hashes = HashSet::default();
        }
    }

    fn hash(&self, key: &Key) -> u64 {
        self.hashes.hasher().hash_one(key)
    }
}
