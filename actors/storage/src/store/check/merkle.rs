//! Verifies the stored Merkle deltas: each group's deltas must sum to the fingerprints of its keys, and each
//! log record must name the fingerprint that it really replaces.

use super::{Finding, Location, Reporter};
use crate::merkle_deltas::{MerkleDeltas, tree_of};
use crate::store::chunks::ChunkSource;
use crate::store::manifest::{Manifest, TableEntry};
use crate::store::merge_iterator::{MergeIterator, MergedEntry};
use crate::store::tree_store::StoreError;
use crate::store_key::{group_of_key, position_prefix};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use anser_machine::PartitionGroup;
use anser_model::merkle::{Fingerprint, HashSum};
use bytes::Bytes;

/// The fingerprint change made by one log record.
#[derive(Debug)]
pub(super) struct FingerprintChange {
    pub key: Bytes,
    /// The previous fingerprint, according to the record.
    pub replaces: Fingerprint,
    pub fingerprint: Fingerprint,
}

/// Follows the fingerprints of the unflushed records, by shard and key.
#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// The fingerprint that each key's first record replaces, which must match the SSTables.
    first: BTreeMap<(u32, Bytes), Fingerprint>,
    /// The fingerprint of each key's latest record.
    last: BTreeMap<(u32, Bytes), Fingerprint>,
}

impl Replaced {
    /// Checks a shard's next record against the previous one for the same key.
    pub fn follow(&mut self, shard: u32, change: FingerprintChange, report: &mut Reporter<'_>) {
        let FingerprintChange { key, replaces, fingerprint } = change;
        let key = (shard, key);
        match self.last.insert(key.clone(), fingerprint) {
            Some(before) if before != replaces => {
                let group = group_of_key(&key.1).unwrap_or_default();
                let description =
                    "a log record's previous fingerprint differs from the preceding record".to_string();
                report(Finding::Corruption { place: Location::MerkleDeltas { shard, group }, description });
            }
            Some(_) => {}
            None => {
                self.first.insert(key, replaces);
            }
        }
    }

    fn of_group(&self, shard: u32, group: PartitionGroup) -> BTreeMap<&[u8], Fingerprint> {
        let first =
            self.first.iter().filter(|((of, key), _)| *of == shard && group_of_key(key) == Some(group));
        first.map(|((_, key), replaces)| (key.as_ref(), *replaces)).collect()
    }
}

/// Finds the longest run of keys at one hash position.
#[derive(Default)]
struct KeyGroups {
    current: KeyGroupSize,
    largest: KeyGroupSize,
}

#[derive(Default)]
struct KeyGroupSize {
    first: Vec<u8>,
    keys: u64,
}

impl KeyGroups {
    fn push(&mut self, key: &[u8]) {
        if position_prefix(key) != position_prefix(&self.current.first) {
            self.end_run();
            key.clone_into(&mut self.current.first);
        }
        self.current.keys += 1;
    }

    fn end_run(&mut self) {
        if self.current.keys > self.largest.keys {
            core::mem::swap(&mut self.current, &mut self.largest);
        }
        self.current.keys = 0;
    }

    fn report(mut self, report: &mut Reporter<'_>) {
        self.end_run();
        let KeyGroupSize { first, keys } = self.largest;
        if keys > 1 {
            report(Finding::LargestKeyGroup { first: first.into(), keys });
        }
    }
}

/// Checks every group that has SSTables. In other groups nothing is replaced, whatever the log says.
/// Unreadable SSTables are reported elsewhere.
pub(super) fn check(
    store: &impl ChunkSource,
    manifest: &Manifest,
    replaced: &Replaced,
    report: &mut Reporter<'_>,
) {
    let mut groups: BTreeMap<(u32, PartitionGroup), Vec<TableEntry>> = BTreeMap::new();
    for entry in &manifest.tables {
        groups.entry((entry.shard, entry.group)).or_default().push(entry.clone());
    }
    for ((shard, group), mut tables) in groups {
        tables.sort_by_key(|entry| core::cmp::Reverse(entry.age));
        let mut key_groups = KeyGroups::default();
        let found = of_group(store, manifest, &tables, replaced.of_group(shard, group), &mut key_groups);
        key_groups.report(report);
        if let Ok(Some(description)) = found {
            report(Finding::Corruption { place: Location::MerkleDeltas { shard, group }, description });
        }
    }
}

/// Describes a mismatch in a group's Merkle trees, if there is one.
fn of_group(
    store: &impl ChunkSource,
    manifest: &Manifest,
    tables: &[TableEntry],
    mut replaced: BTreeMap<&[u8], Fingerprint>,
    key_groups: &mut KeyGroups,
) -> Result<Option<String>, StoreError> {
    let (mut walk, stored) = MergeIterator::open(store, manifest, tables)?;
    let mut found = MerkleDeltas::default();
    let mut wrong = None;
    while let Some(MergedEntry { key, state, .. }) = walk.pop(store)? {
        let Some((tree, within)) = tree_of(&key) else { continue };
        let Ok(fingerprint) = state.fingerprint(&key) else { continue };
        if fingerprint != Fingerprint::NONE {
            key_groups.push(&key);
        }
        let depth = stored.of(tree).map_or(0, |delta| delta.depth());
        found.push(tree, depth, within, HashSum::of(fingerprint));
        if replaced.remove(key.as_slice()).is_some_and(|replaces| replaces != fingerprint) {
            wrong.get_or_insert("a log record's previous fingerprint differs from the SSTables");
        }
    }
    if replaced.values().any(|replaces| *replaces != Fingerprint::NONE) {
        wrong.get_or_insert("a log record replaces a key that is in no SSTable");
    }
    for (tree, delta) in found.iter() {
        let stored = stored.of(tree).map_or(&[][..], |delta| delta.leaves());
        if stored != delta.leaves() {
            let partition = tree.partition.0;
            let keyspace = tree.keyspace.0;
            return Ok(Some(format!(
                "the Merkle leaves of keyspace {keyspace} in partition {partition} do not match the keys"
            )));
        }
    }
    if stored.iter().any(|(tree, delta)| found.of(tree).is_none() && !delta.leaves().is_empty()) {
        wrong.get_or_insert("the SSTables have Merkle leaves for a keyspace without keys");
    }
    Ok(wrong.map(String::from))
}
