//! One rewrite: copies chunks unchanged to new volumes, out of old volumes or out of the table database.
//!
//! The tables keep their IDs, so neither the manifest nor the shards learn of it.
//!
//! Invariant: the old place of a chunk is given up only by the commit that lists its new one.

use super::index::{ChunkSpan, VolumeChange, VolumeIndex};
use super::map::RowMap;
use crate::store::{BUNDLE_CHUNKS, ChunkReader, ChunkSource, ChunkStore, StoreError};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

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
#[derive(Debug)]
pub struct Rewrite {
    /// What is left to copy.
    spans: VecDeque<ChunkSpan>,
    replaced: Vec<u64>,
}

impl Rewrite {
    /// A rewrite that replaces these volumes.
    pub fn of_volumes(index: &VolumeIndex, replaced: Vec<u64>) -> Rewrite {
        let spans = replaced.iter().flat_map(|id| index.live_spans(*id)).collect();
        Rewrite { spans, replaced }
    }

    /// A rewrite of whole tables that are in no volume yet.
    pub fn of_tables(tables: Vec<ChunkSpan>) -> Rewrite {
        Rewrite { spans: tables.into(), replaced: Vec::new() }
    }

    /// The bytes that are left to copy.
    pub fn bytes_left(&self) -> u64 {
        self.spans.iter().map(|span| span.bytes).sum()
    }

    /// Copies some chunks, and returns whether all are copied. Skips the tables that are no longer live.
    pub fn step(
        &mut self,
        store: &impl ChunkStore,
        is_live: impl Fn(TableId) -> bool,
    ) -> Result<bool, RewriteError> {
        let mut copied_bytes = 0;
        while copied_bytes < STEP_BYTES {
            let Some(span) = self.spans.pop_front() else { return Ok(true) };
            if !is_live(span.table) {
                continue;
            }
            let (bundle, rest) =
                split_bundle(store, span).map_err(|error| RewriteError::Read(span.table, error))?;
            store.append(span.table, span.first_chunk, &bundle).map_err(RewriteError::Write)?;
            copied_bytes += span.bytes - rest.bytes;
            if rest.bytes > 0 {
                self.spans.push_front(rest);
            }
        }
        Ok(false)
    }

    /// The change to commit, given the sealed output.
    pub fn finish(self, added: Vec<Arc<RowMap>>) -> VolumeChange {
        VolumeChange { added, replaced: self.replaced }
    }
}

/// Reads the first bundle of a span. Also returns the rest of the span.
fn split_bundle(store: &impl ChunkSource, span: ChunkSpan) -> Result<(Vec<Bytes>, ChunkSpan), StoreError> {
    let mismatch =
        || StoreError::Corrupt(format!("the chunks from {} do not match the table's size", span.first_chunk));
    let mut reader = ChunkReader::of(span.table);
    let mut bundle = Vec::new();
    let mut rest = span;
    while rest.bytes > 0 && bundle.len() < BUNDLE_CHUNKS as usize {
        let chunk = reader.chunk(store, rest.first_chunk)?.ok_or_else(mismatch)?;
        rest.bytes = rest.bytes.checked_sub(chunk.len() as u64).ok_or_else(mismatch)?;
        rest.first_chunk += 1;
        bundle.push(chunk);
    }
    Ok((bundle, rest))
}
