//! The manifest: lists the live SSTables, value tables and log segments, and how far each shard's log is
//! flushed. Any table or segment that it does not list is obsolete.
//!
//! Encoding: version (1 byte), fields (postcard), CRC-32C. In version 4 the drop markers follow the fields,
//! and in version 5 the drop markers and the value tables. Version 6 has the drop markers, the value tables
//! as an option, and the index copies. A manifest has the lowest version that can hold it.
//! The catalogue refers to it by the hash of that encoding.

pub(super) mod drop_markers;
pub(super) mod index_copies;
pub(super) mod value_tables;

use super::tree_store::{StoreError, TreeName};
use crate::checksum::{checked, put_checksum};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Lsn, PartitionGroup, TableId};
use drop_markers::Drops;
use index_copies::{IndexCopy, IndexCopyList};
use serde::{Deserialize, Serialize};
use value_tables::{ValueTableList, total_bytes};

const VERSION: u8 = 3;
/// The version in which drop markers follow the fields.
const VERSION_WITH_DROPS: u8 = 4;
/// The version in which value tables follow the drop markers, from data format 10.
const VERSION_WITH_VALUE_TABLES: u8 = 5;
/// The version in which index copies follow the value tables, from data format 12.
const VERSION_WITH_INDEX_COPIES: u8 = 6;

/// The manifest's description of one SSTable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableEntry {
    /// The SSTable's ID. IDs only increase.
    pub id: u64,
    /// The shard that owns it.
    pub shard: u32,
    /// The partition group of its keys.
    pub group: PartitionGroup,
    /// Orders the SSTables of a group: a *greater* age means newer data.
    pub age: u64,
    /// Uncompressed size of its keys and states, including the states in value tables, in bytes.
    pub data_bytes: u64,
    /// Estimated uncompressed bytes that it makes obsolete in older SSTables of its group.
    pub obsoletes: u64,
    /// It contains no entry made obsolete by an SSTable of this age or less.
    pub pruned: u64,
    /// Pruning may have removed keys from it that SSTables up to this age supersede.
    pub may_lack: u64,
    /// The number of the first metadata chunk.
    pub meta_at: u32,
    /// The number of chunks, including metadata.
    pub chunks: u32,
    /// The total size of the chunks.
    pub bytes: u64,
    /// The ID and size of each value table that its heads reference, in order.
    #[serde(skip)]
    pub value_tables: Arc<[(TableId, u64)]>,
    /// Its index copy. An SSTable from before data format 12 has none until it is scrubbed.
    #[serde(skip)]
    pub copy: Option<IndexCopy>,
}

/// The live SSTables and log segments of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The number of times that the manifest has changed.
    pub changes: u64,
    /// The ID of the next SSTable.
    pub next_table: u64,
    /// The number of the next log segment.
    pub next_segment: u64,
    /// For each shard, the LSN up to which all records are in SSTables.
    pub flushed: BTreeMap<u32, u64>,
    /// The SSTables, in any order.
    pub tables: Vec<TableEntry>,
    /// The log segments, oldest first.
    pub segments: Vec<u64>,
    /// Markers for dropped data that is still stored.
    #[serde(skip)]
    pub drops: Drops,
}

fn put_fields(out: &mut Vec<u8>, fields: &impl Serialize) {
    let fields = postcard::to_allocvec(fields);
    out.extend_from_slice(
        &fields.unwrap_or_else(|error| unreachable!("cannot encode the manifest: {error}")),
    );
}

/// The manifest could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the manifest is malformed or has an unknown format version")]
pub struct BadManifest;

impl From<BadManifest> for StoreError {
    fn from(error: BadManifest) -> StoreError {
        StoreError::Corrupt(error.to_string())
    }
}

impl Manifest {
    /// Encodes the manifest with its version and checksum.
    pub fn encode(&self) -> Vec<u8> {
        let value_tables = ValueTableList::of(&self.tables);
        let copies = IndexCopyList::of(&self.tables);
        let version = match value_tables {
            _ if copies.is_some() => VERSION_WITH_INDEX_COPIES,
            Some(_) => VERSION_WITH_VALUE_TABLES,
            None if self.drops.is_empty() => VERSION,
            None => VERSION_WITH_DROPS,
        };
        let mut out = alloc::vec![version];
        put_fields(&mut out, self);
        if version >= VERSION_WITH_DROPS {
            put_fields(&mut out, &self.drops);
        }
        if let Some(copies) = copies {
            put_fields(&mut out, &(value_tables, copies));
        } else if let Some(value_tables) = value_tables {
            put_fields(&mut out, &value_tables);
        }
        put_checksum(&mut out);
        out
    }

    /// Decodes and verifies a manifest. Never panics.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, BadManifest> {
        let (version, fields) = checked(bytes).and_then(<[u8]>::split_first).ok_or(BadManifest)?;
        let (mut manifest, rest): (Manifest, _) =
            postcard::take_from_bytes(fields).map_err(|_| BadManifest)?;
        match *version {
            VERSION if rest.is_empty() => Ok(manifest),
            VERSION_WITH_DROPS => match postcard::take_from_bytes::<Drops>(rest) {
                Ok((drops, [])) if !drops.is_empty() => Ok(Manifest { drops, ..manifest }),
                Ok(_) | Err(_) => Err(BadManifest),
            },
            VERSION_WITH_VALUE_TABLES => match postcard::take_from_bytes::<(Drops, ValueTableList)>(rest) {
                Ok(((drops, value_tables), [])) => {
                    value_tables.assign_to(&mut manifest.tables).ok_or(BadManifest)?;
                    Ok(Manifest { drops, ..manifest })
                }
                Ok(_) | Err(_) => Err(BadManifest),
            },
            VERSION_WITH_INDEX_COPIES => {
                let decoded =
                    postcard::take_from_bytes::<(Drops, Option<ValueTableList>, IndexCopyList)>(rest);
                let Ok(((drops, value_tables, copies), [])) = decoded else { return Err(BadManifest) };
                if let Some(value_tables) = value_tables {
                    value_tables.assign_to(&mut manifest.tables).ok_or(BadManifest)?;
                }
                copies.assign_to(&mut manifest.tables).ok_or(BadManifest)?;
                Ok(Manifest { drops, ..manifest })
            }
            _ => Err(BadManifest),
        }
    }

    /// The LSN up to which all of a shard's records are in SSTables.
    pub fn flushed(&self, shard: u32) -> Lsn {
        Lsn(self.flushed.get(&shard).copied().unwrap_or_default())
    }

    /// A shard's SSTables.
    pub fn tables_of(&self, shard: u32) -> impl Iterator<Item = &TableEntry> {
        self.tables.iter().filter(move |table| table.shard == shard)
    }

    /// The entry of an SSTable.
    pub fn entry_of(&self, table: TableId) -> Option<&TableEntry> {
        self.tables.iter().find(|entry| entry.id == table.0)
    }

    /// The partition group of an SSTable.
    pub fn group_of(&self, table: TableId) -> Option<PartitionGroup> {
        self.entry_of(table).map(|entry| entry.group)
    }

    /// The total size of the SSTables, index copies and value tables.
    pub fn table_bytes(&self) -> u64 {
        total_bytes(&self.tables)
    }

    /// Records a flush: the SSTables become live, and the shard's log up to `through` obsolete.
    pub fn install(&mut self, shard: u32, tables: impl IntoIterator<Item = TableEntry>, through: Lsn) {
        let flushed = self.flushed.entry(shard).or_default();
        *flushed = through.0.max(*flushed);
        self.add(tables);
        self.remove_unused_markers();
    }

    /// Records a compaction whose outputs omit the data of all drop markers up to `clear_through`. Returns
    /// the tables that are no longer listed.
    pub fn replace(
        &mut self,
        removed: &[TableId],
        added: impl IntoIterator<Item = TableEntry>,
        clear_through: u64,
    ) -> Vec<TableId> {
        let is_removed = |table: &mut TableEntry| removed.contains(&TableId(table.id));
        let removed: Vec<TableEntry> = self.tables.extract_if(.., is_removed).collect();
        for table in added {
            self.note_clear(TableId(table.id), clear_through);
            self.add([table]);
        }
        self.remove_unused_markers();
        self.unlisted_with(&removed)
    }

    /// Removes all SSTables of one of a shard's partition groups. Returns the tables that are no longer
    /// listed.
    pub fn wipe(&mut self, shard: u32, group: PartitionGroup) -> Vec<TableId> {
        let of_group = |table: &mut TableEntry| table.shard == shard && table.group == group;
        let wiped: Vec<TableEntry> = self.tables.extract_if(.., of_group).collect();
        self.remove_unused_markers();
        self.unlisted_with(&wiped)
    }

    fn add(&mut self, tables: impl IntoIterator<Item = TableEntry>) {
        for table in tables {
            self.next_table =
                table.ids().map(|id| IndexCopy::number_of(id) + 1).fold(self.next_table, u64::max);
            self.tables.push(table);
        }
    }

    /// The trees among `names` that are not live.
    pub fn unlisted(&self, names: &[TreeName]) -> Vec<TreeName> {
        let tables: BTreeSet<TableId> = self.tables.iter().flat_map(TableEntry::ids).collect();
        let is_listed = |name: &TreeName| match name {
            TreeName::Table(id) => tables.contains(id),
            TreeName::Log(segment) => self.segments.contains(segment),
            TreeName::Manifest | TreeName::Slots => true,
        };
        names.iter().copied().filter(|name| !is_listed(name)).collect()
    }

    /// Whether an SSTable, an index copy or a value table is live.
    pub fn lists(&self, id: TableId) -> bool {
        self.tables
            .iter()
            .any(|table| table.id == id.0 || table.copy_id() == Some(id) || table.references(id))
    }
}
