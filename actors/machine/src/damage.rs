//! Descriptions of corrupt SSTables, holes and repairs, which shards, the compactor and the disk exchange.

use crate::table::{PartitionGroup, TableId};
use crate::ticket::FetchId;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::PartitionId;
use anser_model::merkle::TreeId;
use anser_proto::replicate::{KeySet, KeySpan};
use bytes::Bytes;
use core::ops::RangeInclusive;

/// A part of an SSTable that could not be read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Damage {
    /// The SSTable that contains or references the part.
    pub sstable: TableId,
    /// The part.
    pub part: DamagedPart,
}

/// The parts of an SSTable that fail independently.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamagedPart {
    /// Its metadata, without which its keys are unknown.
    Index,
    /// The block with this number.
    Block(u32),
    /// The block of a value table that one of its heads references.
    Value {
        /// The value table.
        table: TableId,
        /// The block number.
        block: u32,
        /// The encoded store key of the head.
        key: Bytes,
    },
}

impl Damage {
    /// The table and number of the bad block; `None` for an index.
    pub fn block(&self) -> Option<(TableId, u32)> {
        match self.part {
            DamagedPart::Index => None,
            DamagedPart::Block(block) => Some((self.sstable, block)),
            DamagedPart::Value { table, block, .. } => Some((table, block)),
        }
    }
}

/// All known damage of one SSTable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedTable {
    /// The SSTable's ID.
    pub id: TableId,
    /// The partition group of its keys.
    pub group: PartitionGroup,
    /// Its [age](crate::StoredTable::age).
    pub age: u64,
    /// Whether its index is lost, so that it may have held any key of its group.
    pub is_index_lost: bool,
    /// The table and number of each bad block, be it the SSTable's own or one that a head references.
    pub blocks: BTreeSet<(TableId, u32)>,
}

/// What a hole has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HoleCause {
    /// A part of an SSTable or of a value table.
    Table,
    /// Records of the commit log whose keys are known.
    LogRecord,
    /// Records of the commit log that may have had any key of the shard.
    UnknownLogKeys,
}

/// A hole that refuses keys, as its shard reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoleReport {
    /// Its partition and keyspace.
    pub tree: TreeId,
    /// What was lost.
    pub cause: HoleCause,
    /// The number of keys that it refuses; `None` if it refuses a whole range. A block with keys of several
    /// trees counts in full for each.
    pub keys: Option<usize>,
}

/// The entries that one hole hides until it is closed: those of its keys in older SSTables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoleMask {
    /// The damaged SSTable, or the stand-in for lost log records.
    pub sstable: TableId,
    /// The [age](crate::StoredTable::age) of that SSTable.
    pub age: u64,
    /// The range of the lost keys.
    pub span: KeySpan,
    /// The keys of the range that may have lost an entry.
    pub lost: KeySet,
    /// Whether only those count that the SSTable's Bloom filter admits.
    pub uses_filter: bool,
    /// Those of them that are not restored yet.
    pub missing: KeySet,
}

/// The compaction that ends the holes of one SSTable, once other replicas have supplied their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// Identifies the shard's knowledge of its damage. If that has changed by the end, the repair is
    /// repeated.
    pub ticket: FetchId,
    /// The damaged SSTable. If it no longer exists, only the Merkle trees are corrected.
    pub sstable: TableId,
    /// Its partition group.
    pub group: PartitionGroup,
    /// The partitions whose Merkle trees are recomputed from their keys.
    pub partitions: RangeInclusive<PartitionId>,
    /// All damaged SSTables of the group.
    pub damaged: Vec<DamagedTable>,
    /// The masks of their holes, in the order of their partitions.
    pub masks: Vec<HoleMask>,
}
