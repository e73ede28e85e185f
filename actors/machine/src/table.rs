//! SSTable descriptions that shards, the compactor and the disk exchange. Each SSTable belongs to one shard
//! and one partition group.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use anser_model::{KeyspaceId, PartitionId};
use bytes::Bytes;
use core::ops::RangeInclusive;

/// Identifies an SSTable or a value table within a node. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId(pub u64);

/// The SSTables and value tables of a snapshot's pin, each with its size on disk.
pub type PinnedTables = Arc<BTreeMap<TableId, u64>>;

/// A partition group: 16 adjacent partitions that share SSTables, and are compacted, dropped and rebuilt
/// together.
pub type PartitionGroup = u16;

/// A set of Merkle trees within one group: for each keyspace, a bitmap of partitions, with the first in the
/// lowest bit.
pub type GroupTrees = BTreeMap<KeyspaceId, u16>;

/// An SSTable as the disk reports it to its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTable {
    /// The SSTable's ID.
    pub id: TableId,
    /// The partition group of its keys.
    pub group: PartitionGroup,
    /// Orders the SSTables of a group: a *greater* age means newer data. SSTables of the same age have
    /// disjoint keys.
    pub age: u64,
    /// Size on disk, in bytes.
    pub bytes: u64,
    /// Uncompressed size of its keys and states, including the states in value tables, in bytes.
    pub data_bytes: u64,
    /// Estimated uncompressed bytes that it makes obsolete in older SSTables of its group.
    pub obsoletes: u64,
    /// It contains no entry made obsolete by an SSTable of this age or less.
    pub pruned: u64,
    /// Trees dropped since it was written. Their entries and Merkle deltas in this SSTable are obsolete.
    pub dropped: GroupTrees,
    /// Its encoded metadata: index, Bloom filter and Merkle deltas.
    pub meta: Bytes,
}

/// The part of one value table that the heads of an SSTable reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueReference {
    /// The value table.
    pub table: TableId,
    /// Its size on disk.
    pub table_bytes: u64,
    /// The size on disk of the referenced blocks.
    pub bytes: u64,
}

/// The statistics of an SSTable from which compactions are chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSummary {
    /// The SSTable's ID.
    pub id: TableId,
    /// The partition group of its keys.
    pub group: PartitionGroup,
    /// The first and the last partition for which it has keys or Merkle deltas.
    pub partitions: RangeInclusive<PartitionId>,
    /// The keyspaces for which it has keys, sorted.
    pub keyspaces: Arc<[KeyspaceId]>,
    /// Greater is newer; see [`StoredTable::age`].
    pub age: u64,
    /// Size on disk, in bytes.
    pub bytes: u64,
    /// Uncompressed size of its keys and states, including the states in value tables, in bytes.
    pub data_bytes: u64,
    /// Estimated uncompressed bytes that it makes obsolete in older SSTables of its group.
    pub obsoletes: u64,
    /// It contains no entry made obsolete by an SSTable of this age or less.
    pub pruned: u64,
    /// Estimated bytes on disk that belong to dropped trees.
    pub dropped: u64,
    /// Whether a Merkle tree has outgrown the depth of this SSTable's deltas.
    pub coarse: bool,
    /// The value tables that it references, in the order of their IDs.
    pub values: Arc<[ValueReference]>,
    /// The referenced bytes that belong to dropped trees.
    pub dropped_values: u64,
    /// Uncompressed bytes of purge markers that a change feed no longer needs. Zero outside the oldest run.
    pub released_markers: u64,
    /// Whether it is damaged, or no newer than a damaged SSTable of its group, and so must not be compacted.
    pub awaits_repair: bool,
}

impl TableSummary {
    /// The size on disk of the blocks that it references in value tables.
    pub fn value_bytes(&self) -> u64 {
        self.values.iter().map(|reference| reference.bytes).sum()
    }
}
