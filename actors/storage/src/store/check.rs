//! Offline, read-only verification of a store: the slots, every log record, every SSTable
//! block, every index copy and every referenced block of a value table.
//!
//! The check continues after corruption, and skips only the data that it makes unreachable.
//!
//! Invariant: all data that a reader of the store could receive is verified, and every skip is reported.
//!
//! Deliberately absent: the catalogues, the data directory's identity and witness, and repair.

mod merkle;
mod table;

#[cfg(test)]
mod tests;

use super::cell::DurableCell;
use super::chunks::ChunkSource;
use super::log;
use super::manifest::{Manifest, TableEntry};
use super::tree_store::{StoreError, TreeName, TreeStore};
use crate::StoreKey;
use crate::record::{self, LossRecord};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use anser_machine::{Lsn, PartitionGroup, ValueReference};
use anser_model::merkle::Fingerprint;
use anser_model::{KeyState, PartitionId};
use bytes::Bytes;
use core::fmt;
use core::ops::ControlFlow;
use merkle::{FingerprintChange, Replaced};

/// The location of corruption in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// The manifest.
    Manifest,
    /// One slot, by its cell name.
    Slot(u8),
    /// The tree that contains the slots.
    Slots,
    /// A commit log segment.
    Segment(u64),
    /// One shard's log, across all segments.
    Log {
        /// The shard.
        shard: u32,
    },
    /// An entire SSTable.
    Table {
        /// The SSTable's ID.
        table: u64,
        /// The shard that owns it.
        shard: u32,
    },
    /// Either the index of an SSTable or its index copy, but not both.
    RedundantIndex {
        /// The SSTable's ID.
        table: u64,
        /// The shard that owns it.
        shard: u32,
    },
    /// The Merkle trees of a partition group.
    MerkleDeltas {
        /// The shard that owns them.
        shard: u32,
        /// The partition group.
        group: PartitionGroup,
    },
    /// One block of an SSTable.
    Block {
        /// The SSTable's ID.
        table: u64,
        /// The shard that owns it.
        shard: u32,
        /// The block number.
        block: u32,
    },
    /// One block of a value table.
    Value {
        /// The value table's ID.
        table: u64,
        /// The shard that owns it.
        shard: u32,
        /// The block number.
        block: u32,
    },
}

impl Location {
    /// The consequence of corruption at this location, for the operator.
    pub fn meaning(self) -> &'static str {
        match self {
            Location::Manifest
            | Location::Slot(_)
            | Location::Slots
            | Location::Segment(_)
            | Location::Log { .. } => {
                "acknowledged writes may be missing; at its next start the node quarantines the directory \
                 and rebuilds from other replicas"
            }
            Location::Table { .. } => {
                "none of its keys can be read; the node fetches the keys of its partition group from other \
                 replicas"
            }
            Location::RedundantIndex { .. } => {
                "no key is lost, since the index exists twice; the node writes it again once a start or \
                 scrubbing finds it unreadable"
            }
            Location::MerkleDeltas { .. } => "anti-entropy may miss differences or report false ones",
            Location::Block { .. } | Location::Value { .. } => {
                "its keys cannot be read from this replica; when a read or compaction reaches the block, \
                 the node fetches those that it still needs from other replicas"
            }
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Manifest => f.write_str("the manifest"),
            Location::Slot(name) => write!(f, "slot {name}"),
            Location::Slots => f.write_str("the slots"),
            Location::Segment(segment) => write!(f, "commit log segment {segment}"),
            Location::Log { shard } => write!(f, "the commit log of shard {shard}"),
            Location::Table { table, shard } => write!(f, "SSTable {table} of shard {shard}"),
            Location::RedundantIndex { table, shard } => {
                write!(f, "one index of SSTable {table} of shard {shard}")
            }
            Location::MerkleDeltas { shard, group } => {
                write!(f, "the Merkle trees of partition group {group} of shard {shard}")
            }
            Location::Value { table, shard, block } => {
                write!(f, "value table {table} of shard {shard}, block {block}")
            }
            Location::Block { table, shard, block } => {
                write!(f, "SSTable {table} of shard {shard}, block {block}")
            }
        }
    }
}

/// Key counts by partition.
pub type ByPartition = BTreeMap<PartitionId, u64>;

/// Statistics of a checked SSTable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableStats {
    /// Its manifest entry.
    pub entry: TableEntry,
    /// The number of intact blocks.
    pub blocks: u64,
    /// The number of keys in those blocks.
    pub keys: u64,
    /// Its references to value tables.
    pub values: Vec<ValueReference>,
    /// The smallest of those keys.
    pub first: Bytes,
    /// The greatest of those keys.
    pub last: Bytes,
    /// Their distribution, excluding dropped keys.
    pub by_partition: ByPartition,
}

/// Statistics of a checked log segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentStats {
    /// The segment number.
    pub segment: u64,
    /// The number of pieces.
    pub pieces: u64,
    /// The total size of the pieces.
    pub bytes: u64,
    /// The number of records.
    pub records: u64,
    /// The number of records that are in no SSTable yet.
    pub unflushed: u64,
    /// Whether the segment ends in a torn group, which was never acknowledged.
    pub torn: bool,
    /// The distribution of the unflushed records, excluding dropped ones.
    pub by_partition: ByPartition,
}

/// One result of the check. Findings are reported in reading order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The manifest and its encoded size.
    Manifest(Manifest, u64),
    /// The number of trees that the manifest does not list. A crash leaves them behind, and the next start
    /// drops them.
    Unlisted(u64),
    /// An intact slot.
    Slot {
        /// The slot's cell name.
        name: u8,
        /// The size of its value.
        bytes: u64,
    },
    /// An intact log segment.
    Segment(SegmentStats),
    /// An intact block of an SSTable or value table, or an SSTable's intact metadata or index copy.
    Block {
        /// Its size on disk.
        bytes: u64,
    },
    /// An SSTable was read completely. Its corrupt blocks were reported earlier.
    Table(TableStats),
    /// The hash position with the most keys in the SSTables of one partition group, if it has several. That
    /// is a key group, and makes its Merkle leaf the largest.
    LargestKeyGroup {
        /// Its first store key.
        first: Bytes,
        /// The number of its keys, including tombstones.
        keys: u64,
    },
    /// Corruption was found.
    Corruption {
        /// The location.
        place: Location,
        /// A description of the problem.
        description: String,
    },
}

/// Receives the findings of a check.
pub type Reporter<'a> = dyn FnMut(Finding) + 'a;

/// Verifies a store with the given number of shards, and reports findings as it proceeds.
pub fn check(
    trees: &impl TreeStore,
    tables: &impl ChunkSource,
    manifest: &Manifest,
    shards: u32,
    report: &mut Reporter<'_>,
) {
    report(Finding::Manifest(manifest.clone(), count(manifest.encode().len())));
    match trees.names() {
        Ok(names) => report(Finding::Unlisted(count(manifest.unlisted(&names).len()))),
        Err(error) => {
            report(Finding::Corruption { place: Location::Manifest, description: message_of(error) })
        }
    }
    slots(trees, report);
    let replaced = logs(trees, manifest, shards, report);
    for entry in &manifest.tables {
        if entry.shard >= shards {
            let place = Location::Table { table: entry.id, shard: entry.shard };
            report(Finding::Corruption { place, description: format!("the store has only {shards} shards") });
        }
        table::check(tables, manifest, entry, report);
    }
    merkle::check(tables, manifest, &replaced, report);
}

fn message_of(error: StoreError) -> String {
    match error {
        StoreError::Failed(description)
        | StoreError::Unreadable(description)
        | StoreError::Corrupt(description) => description,
    }
}

fn count(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn slots(trees: &impl TreeStore, report: &mut Reporter<'_>) {
    let mut names = Vec::new();
    let walked = trees.walk(TreeName::Slots, &mut |key, _| {
        if let [name] = key {
            names.push(*name);
        }
        ControlFlow::Continue(())
    });
    if let Err(error) = walked {
        report(Finding::Corruption { place: Location::Slots, description: message_of(error) });
    }
    for name in names {
        match (DurableCell { tree: TreeName::Slots, name }).read(trees) {
            Ok(content) => {
                report(Finding::Slot { name, bytes: content.map_or(0, |content| count(content.len())) });
            }
            Err(error) => {
                report(Finding::Corruption { place: Location::Slot(name), description: message_of(error) })
            }
        }
    }
}

/// The effect of each unflushed record, by shard and LSN; `None` if the record was dropped or lost.
type Positions = BTreeMap<u32, BTreeMap<Lsn, Option<FingerprintChange>>>;

/// Verifies all segments, and that no shard's LSNs have gaps. Returns the fingerprints that the unflushed
/// records claim to replace.
fn logs(trees: &impl TreeStore, manifest: &Manifest, shards: u32, report: &mut Reporter<'_>) -> Replaced {
    let mut positions = Positions::new();
    let mut intact = true;
    let mut with_losses = BTreeSet::new();
    for segment in manifest.segments.iter().copied() {
        match segment_of(trees, manifest, segment, shards, &mut positions, &mut with_losses) {
            Ok(seen) => report(Finding::Segment(seen)),
            Err(description) => {
                intact = false;
                report(Finding::Corruption { place: Location::Segment(segment), description });
            }
        }
    }
    // An unreadable segment implies gaps, and is already reported.
    if !intact {
        return Replaced::default();
    }
    for (shard, positions) in &positions {
        let expected = (manifest.flushed(*shard).0..).skip(1);
        let positions = positions.keys();
        if let Some((expected, _)) = expected.zip(positions).find(|(expected, found)| *expected != found.0) {
            let description = format!("the record at LSN {expected} is missing, but later ones exist");
            report(Finding::Corruption { place: Location::Log { shard: *shard }, description });
        }
    }
    // A lost record breaks the chain of fingerprints, so its shard recomputes the leaves.
    positions.retain(|shard, _| !with_losses.contains(shard));
    let mut replaced = Replaced::default();
    for (shard, changes) in positions {
        changes.into_values().flatten().for_each(|change| replaced.follow(shard, change, report));
    }
    replaced
}

fn segment_of(
    trees: &impl TreeStore,
    manifest: &Manifest,
    segment: u64,
    shards: u32,
    positions: &mut Positions,
    with_losses: &mut BTreeSet<u32>,
) -> Result<SegmentStats, String> {
    if !trees.names().map_err(message_of)?.contains(&TreeName::Log(segment)) {
        return Err("it is missing".into());
    }
    let mut seen = SegmentStats { segment, ..SegmentStats::default() };
    let mut first_wrong = None;
    let replayed = log::replay(trees, segment, &mut |entry| {
        seen.records += 1;
        let flushed = entry.lsn <= manifest.flushed(entry.shard);
        if !flushed {
            seen.unflushed += 1;
        }
        if LossRecord::decode(entry.bytes).is_some() {
            if !flushed {
                with_losses.insert(entry.shard);
                positions.entry(entry.shard).or_default().insert(entry.lsn, None);
            }
            return;
        }
        let dropped = manifest.is_dropped(entry.shard, entry.lsn, entry.bytes);
        match change_of(&entry, shards) {
            Ok((partition, change)) if !flushed => {
                if !dropped {
                    *seen.by_partition.entry(partition).or_default() += 1;
                }
                let change = (!dropped).then_some(change);
                positions.entry(entry.shard).or_default().insert(entry.lsn, change);
            }
            Ok(_) => {}
            Err(description) => {
                first_wrong.get_or_insert(format!(
                    "the record of shard {} at LSN {}: {description}",
                    entry.shard, entry.lsn.0
                ));
            }
        }
    });
    let log::Replayed { bytes, pieces, torn, last: _ } = replayed.map_err(message_of)?;
    seen.bytes = bytes;
    seen.pieces = pieces;
    seen.torn = torn;
    first_wrong.map_or(Ok(seen), Err)
}

/// Verifies a record's checksum, key and state.
fn change_of(entry: &log::LogEntry<&[u8]>, shards: u32) -> Result<(PartitionId, FingerprintChange), String> {
    if entry.shard >= shards {
        return Err(format!("the store has only {shards} shards"));
    }
    let record = record::decode(&Bytes::copy_from_slice(entry.bytes)).map_err(|error| error.to_string())?;
    let state = KeyState::decode(&record.state).map_err(|error| error.to_string())?;
    let parts = record.key.parts().ok_or_else(|| "invalid store key".to_string())?;
    let key = record.key.as_bytes().clone();
    let fingerprint = Fingerprint::of(&key, &state);
    Ok((parts.0, FingerprintChange { key, replaces: record.replaces.fingerprint, fingerprint }))
}

/// Verifies the key and state of an SSTable entry, and returns its partition.
fn partition_in_table(key: &Bytes, state: &[u8]) -> Result<PartitionId, String> {
    let parts = StoreKey::parse(key.clone()).and_then(|key| key.parts());
    let (partition, _, _) = parts.ok_or_else(|| "invalid store key".to_string())?;
    KeyState::decode(state).map_err(|error| error.to_string())?;
    Ok(partition)
}
