//! One rewrite: copies chunks unchanged to new volumes, out of old volumes or out of the table database.
//!
//! The tables keep their IDs, so neither the manifest nor the shards learn of it.
//! A rewrite may instead write new index copies, which the manifest then lists.
//!
//! Invariant: the old place of a chunk is given up only by the commit that lists its new one.

mod indexes;

use super::index::{ChunkSpan, VolumeChange, VolumeIndex};
use super::map::RowMap;
use crate::store::{
    BUNDLE_CHUNKS, ChunkReader, ChunkSource, ChunkStore, CopyRebuild, Manifest, RebuiltCopies, StoreError,
    TableEntry,
};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;
use indexes::IndexRestorer;

/// Bytes copied per step.
const STEP_BYTES: u64 = 256 << 10;

/// Why a rewrite was abandoned. Nothing has changed.
#[derive(Debug)]
pub enum RewriteError {
    /// This table could not be read.
    Read(TableId, StoreError),
    /// The output could not be written.
    Write(StoreError),
}

/// A rewrite in progress.
#[derive(Debug, Default)]
pub struct Rewrite {
    /// What is left to copy.
    spans: VecDeque<ChunkSpan>,
    replaced: Vec<u64>,
    /// Those of the replaced volumes that were not suspect at the start.
    unsuspected: Vec<u64>,
    indexes: IndexRestorer,
    /// The index copies that are left to write, and those that are done.
    rebuilds: VecDeque<CopyRebuild>,
    rebuilt: RebuiltCopies,
}

impl Rewrite {
    /// A rewrite that replaces these volumes.
    pub fn of_volumes(index: &VolumeIndex, replaced: Vec<u64>) -> Rewrite {
        let spans = replaced.iter().flat_map(|id| index.live_spans(*id)).collect();
        let unsuspected = replaced.iter().copied().filter(|id| !index.is_suspect(*id)).collect();
        Rewrite { spans, replaced, unsuspected, ..Rewrite::default() }
    }

    /// A rewrite of whole tables that are in no volume yet.
    pub fn of_tables(tables: Vec<ChunkSpan>) -> Rewrite {
        Rewrite { spans: tables.into(), ..Rewrite::default() }
    }

    /// A rewrite that gives SSTables new index copies. `next_id` allocates unused table IDs.
    pub fn of_index_copies(entries: Vec<TableEntry>, next_id: &mut dyn FnMut() -> TableId) -> Rewrite {
        let rebuilds = entries.into_iter().map(|entry| CopyRebuild::new(entry, next_id())).collect();
        Rewrite { rebuilds, ..Rewrite::default() }
    }

    /// Lets the rewrite restore damaged indexes from the copies that a manifest lists.
    pub fn restoring_indexes(mut self, manifest: &Manifest) -> Rewrite {
        let tables = BTreeSet::from_iter(self.spans.iter().map(|span| span.table));
        let entries = manifest.tables.iter().filter(|entry| tables.contains(&TableId(entry.id)));
        self.indexes.entries = entries.map(|entry| (TableId(entry.id), entry.clone())).collect();
        self
    }

    /// The bytes that are left to write. A new index copy is assumed to be as large as its SSTable.
    pub fn bytes_left(&self) -> u64 {
        let copies = self.rebuilds.iter().map(|rebuild| rebuild.entry.bytes);
        self.spans.iter().map(|span| span.bytes).chain(copies).sum()
    }

    /// Whether one of its volumes has become suspect. The rewrite must then be dropped, since only a survey
    /// can tell whether the volume [has to stay](crate::store::Surveys::awaiting_repair).
    pub fn has_new_suspect(&self, index: &VolumeIndex) -> bool {
        self.unsuspected.iter().any(|id| index.is_suspect(*id))
    }

    /// Copies some chunks, and returns whether all are copied. Skips the tables that are no longer live.
    pub fn step(
        &mut self,
        store: &impl ChunkStore,
        is_live: impl Fn(TableId) -> bool,
    ) -> Result<bool, RewriteError> {
        if let Some(rebuild) = self.rebuilds.pop_front() {
            if is_live(TableId(rebuild.entry.id)) {
                self.step_rebuild(store, rebuild).map_err(RewriteError::Write)?;
            }
            return Ok(false);
        }
        let mut copied_bytes = 0;
        while copied_bytes < STEP_BYTES {
            let Some(span) = self.spans.pop_front() else { return Ok(true) };
            if !is_live(span.table) {
                continue;
            }
            let (bundle, rest) = split_bundle(store, &mut self.indexes, span)
                .map_err(|error| RewriteError::Read(span.table, error))?;
            store.append(span.table, span.first_chunk, &bundle).map_err(RewriteError::Write)?;
            copied_bytes += span.bytes - rest.bytes;
            if rest.bytes > 0 {
                self.spans.push_front(rest);
            }
        }
        Ok(false)
    }

    /// Continues an index copy. An unreadable SSTable does not keep the other SSTables from getting theirs.
    fn step_rebuild(&mut self, store: &impl ChunkStore, mut rebuild: CopyRebuild) -> Result<(), StoreError> {
        let sstable = TableId(rebuild.entry.id);
        let finished = match rebuild.step(store, STEP_BYTES) {
            Ok(false) => {
                self.rebuilds.push_front(rebuild);
                return Ok(());
            }
            Ok(true) => rebuild.finish(store),
            Err(error) => Err(error),
        };
        let copy = match finished {
            Ok(copy) => Some(copy),
            Err(StoreError::Corrupt(_) | StoreError::Unreadable(_)) => None,
            Err(error @ StoreError::Failed(_)) => return Err(error),
        };
        self.rebuilt.insert(sstable, copy);
        Ok(())
    }

    /// Takes the new index copies, which the commit must [record](Manifest::set_index_copies).
    pub fn take_rebuilt(&mut self) -> RebuiltCopies {
        core::mem::take(&mut self.rebuilt)
    }

    /// The change to commit, given the sealed output.
    pub fn finish(self, added: Vec<Arc<RowMap>>) -> VolumeChange {
        VolumeChange { added, replaced: self.replaced }
    }
}

/// Reads the first bundle of a span. Also returns the rest of the span.
fn split_bundle(
    store: &impl ChunkSource,
    indexes: &mut IndexRestorer,
    span: ChunkSpan,
) -> Result<(Vec<Bytes>, ChunkSpan), StoreError> {
    let mismatch =
        || StoreError::Corrupt(format!("the chunks from {} do not match the table's size", span.first_chunk));
    let mut reader = ChunkReader::of(span.table);
    let mut bundle = Vec::new();
    let mut rest = span;
    while rest.bytes > 0 && bundle.len() < BUNDLE_CHUNKS as usize {
        let chunk = indexes.chunk(store, &mut reader, rest.first_chunk)?.ok_or_else(mismatch)?;
        rest.bytes = rest.bytes.checked_sub(chunk.len() as u64).ok_or_else(mismatch)?;
        rest.first_chunk += 1;
        bundle.push(chunk);
    }
    Ok((bundle, rest))
}
