//! Restores the damaged indexes of SSTables from their copies, while a rewrite moves them.
//!
//! The same metadata is always cut into the same chunks, so the SSTable regains its original bytes.

use crate::store::{ChunkReader, ChunkSource, StoreError, TableEntry, index_copy};
use crate::table::chunk;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

/// The indexes that one rewrite can restore.
#[derive(Debug, Default)]
pub(super) struct IndexRestorer {
    /// The SSTables of the rewrite.
    pub entries: BTreeMap<TableId, TableEntry>,
    /// The last SSTable with a damaged index, and the chunks of that index: none if the copy is damaged too.
    restored: Option<(TableId, Vec<Bytes>)>,
}

impl IndexRestorer {
    /// Reads a chunk. One that cannot be restored is returned as `reader` finds it.
    pub fn chunk(
        &mut self,
        store: &impl ChunkSource,
        reader: &mut ChunkReader,
        number: u32,
    ) -> Result<Option<Bytes>, StoreError> {
        let table = reader.table();
        let (meta_at, copy) = match self.entries.get(&table) {
            Some(&TableEntry { meta_at, copy: Some(copy), .. }) if number >= meta_at => (meta_at, copy),
            Some(_) | None => return reader.chunk(store, number),
        };
        // After the first damaged chunk, the rest of the index is not read, since I/O errors are slow.
        if self.restored.as_ref().is_none_or(|(last, _)| *last != table) {
            if let Ok(Some(stored)) = reader.chunk(store, number)
                && chunk::is_intact(table, number, &stored)
            {
                return Ok(Some(stored));
            }
            let mut chunks = Vec::new();
            if let Ok(meta) = index_copy::read_meta(store, copy) {
                chunks.extend(chunk::cut(table, meta_at, &meta).map(Bytes::from));
            }
            self.restored = Some((table, chunks));
        }
        match self.restored.as_ref().and_then(|(_, chunks)| chunks.get((number - meta_at) as usize)) {
            Some(restored) => Ok(Some(restored.clone())),
            None => reader.chunk(store, number),
        }
    }
}
