//! Finds the large collections that dominate the uploads, since each round saves a changed one whole.

use crate::output;
use anser_client::{Key, KeyspaceName};
use indicatif::HumanBytes;
use std::collections::BTreeMap;

/// A smaller collection is never named.
const LARGE_BYTES: u64 = 1 << 20;
/// A collection of this size is named whatever its share.
const HUGE_BYTES: u64 = 32 << 20;
/// Most collections whose saves are counted.
const COLLECTIONS_MAX: usize = 100;

/// The sizes of the changes that follow the first copies.
pub(super) struct CostlyCollections {
    /// A collection is named only after this many saves.
    saves_min: u64,
    total_bytes: u64,
    /// `total_bytes` at the start of the round.
    earlier_bytes: u64,
    collections: BTreeMap<(KeyspaceName, Key), SavedCollection>,
}

#[derive(Default)]
struct SavedCollection {
    saves: u64,
    size_bytes: u64,
    saved_bytes: u64,
    /// The size of all changes before the round that first saved it.
    earlier_bytes: u64,
    is_named: bool,
}

impl CostlyCollections {
    pub fn new(saves_min: u64) -> CostlyCollections {
        CostlyCollections { saves_min, total_bytes: 0, earlier_bytes: 0, collections: BTreeMap::new() }
    }

    /// Counts a changed key.
    pub fn add(&mut self, keyspace: &KeyspaceName, key: &Key, bytes: u64, is_collection: bool) {
        self.total_bytes += bytes;
        if !is_collection || bytes < LARGE_BYTES {
            return;
        }
        let new = SavedCollection { earlier_bytes: self.earlier_bytes, ..SavedCollection::default() };
        let saved = self.collections.entry((keyspace.clone(), key.clone())).or_insert(new);
        saved.saves += 1;
        saved.size_bytes = bytes;
        saved.saved_bytes += bytes;
        if self.collections.len() > COLLECTIONS_MAX
            && let Some((cheapest, _)) = self.collections.iter().min_by_key(|(_, saved)| saved.saved_bytes)
        {
            self.collections.remove(&cheapest.clone());
        }
    }

    /// Ends a round. Returns a warning for each collection that has newly become costly.
    pub fn end_round(&mut self) -> Vec<String> {
        self.earlier_bytes = self.total_bytes;
        let mut warnings = Vec::new();
        for ((keyspace, key), saved) in &mut self.collections {
            let percent = saved.saved_bytes * 100 / (self.total_bytes - saved.earlier_bytes);
            let is_costly = percent >= 50 || saved.size_bytes >= HUGE_BYTES;
            if is_costly && saved.saves >= self.saves_min && !saved.is_named {
                saved.is_named = true;
                warnings.push(format!(
                    "warning: the large collection {keyspace}/{} ({}) is saved whole in every round that \
                     changes it, and makes up {percent} % of the changes; split or trim it, or back up less often",
                    output::key(key),
                    HumanBytes(saved.size_bytes)
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collection_is_named_once_if_it_is_huge_or_dominates() {
        for (collection_kib, others_kib, is_named) in
            [(6000, 10, true), (6000, 9000, false), (500, 0, false), (40_000, 90_000, true)]
        {
            let mut costly = CostlyCollections::new(3);
            let keyspace = KeyspaceName::default();
            costly.add(&keyspace, &Key::new("long ago").unwrap(), 1 << 40, false);
            costly.end_round();
            for round in 1..=5 {
                costly.add(&keyspace, &Key::new("events").unwrap(), collection_kib << 10, true);
                costly.add(&keyspace, &Key::new("string").unwrap(), others_kib << 10, false);
                let warnings = costly.end_round();
                assert_eq!(
                    warnings.len(),
                    usize::from(is_named && round == 3),
                    "{collection_kib}: {warnings:?}"
                );
                assert!(warnings.iter().all(|warning| warning.contains("default/events")));
            }
        }
    }
}
