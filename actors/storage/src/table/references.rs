//! The part of an SSTable's metadata that accounts for its heads: the bytes that they reference, by value
//! table and by Merkle tree. The former reveal the garbage in value tables, the latter the size of a drop.
//!
//! Encoding (LEB128): the number of value tables; for each in order, its ID, its size and the referenced
//! bytes; the number of trees; for each in order, its partition, its keyspace and the referenced bytes.

use super::head::ValueLocation;
use crate::merkle_deltas::tree_of;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{TableId, ValueReference};
use anser_model::encoding::{ByteReader, put_length, put_varint};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};

/// The size on disk of each value table.
pub type ValueTableSizes = BTreeMap<TableId, u64>;

/// The references of one SSTable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    /// In the order of the IDs.
    pub(crate) tables: Arc<[ValueReference]>,
    pub(crate) trees: BTreeMap<TreeId, u64>,
}

impl References {
    /// Whether the SSTable has no heads.
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    pub(crate) fn includes(&self, table: TableId) -> bool {
        self.tables.binary_search_by_key(&table, |reference| reference.table).is_ok()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.tables) + self.trees.len() * size_of::<(TreeId, u64)>()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_length(out, self.tables.len());
        for reference in self.tables.iter() {
            put_varint(out, reference.table.0);
            put_varint(out, reference.table_bytes);
            put_varint(out, reference.bytes);
        }
        put_length(out, self.trees.len());
        for (tree, bytes) in &self.trees {
            put_varint(out, u64::from(tree.partition.0));
            put_varint(out, u64::from(tree.keyspace.0));
            put_varint(out, *bytes);
        }
    }

    /// Decodes references to at least one value table, in memory bounded by the size of the input.
    pub(super) fn read(reader: &mut ByteReader<'_>) -> Option<References> {
        let mut tables = Vec::new();
        for _ in 0..reader.varint()? {
            let table = TableId(reader.varint()?);
            let table_bytes = reader.varint()?;
            let bytes = reader.varint().filter(|bytes| *bytes <= table_bytes)?;
            tables.push(ValueReference { table, table_bytes, bytes });
        }
        let mut trees = BTreeMap::new();
        for _ in 0..reader.varint()? {
            let partition = PartitionId(u16::try_from(reader.varint()?).ok()?);
            let keyspace = KeyspaceId(u32::try_from(reader.varint()?).ok()?);
            trees.insert(TreeId { partition, keyspace }, reader.varint()?);
        }
        let is_valid = !tables.is_empty() && tables.is_sorted_by(|a, b| a.table < b.table);
        is_valid.then(|| References { tables: tables.into(), trees })
    }
}

/// Adds up the references of an SSTable, head by head.
#[derive(Debug, Default)]
pub(crate) struct ReferenceCounter {
    tables: BTreeMap<TableId, u64>,
    trees: BTreeMap<TreeId, u64>,
}

impl ReferenceCounter {
    pub fn add(&mut self, key: &[u8], location: ValueLocation) {
        *self.tables.entry(location.table).or_default() += u64::from(location.bytes);
        if let Some((tree, _)) = tree_of(key) {
            *self.trees.entry(tree).or_default() += u64::from(location.bytes);
        }
    }

    /// The totals; `None` if a referenced value table is not in `sizes`, or smaller than its references.
    pub fn totals(&self, sizes: &ValueTableSizes) -> Option<References> {
        let reference = |(&table, &bytes): (&TableId, &u64)| {
            let table_bytes = sizes.get(&table).copied().filter(|size| *size >= bytes)?;
            Some(ValueReference { table, table_bytes, bytes })
        };
        let tables = self.tables.iter().map(reference).collect::<Option<_>>()?;
        Some(References { tables, trees: self.trees.clone() })
    }
}
