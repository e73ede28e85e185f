//! One rewrite: copies chunks unchanged to new volumes, out of old volumes or out of the table database.
//!
//! The tables keep their IDs, so neither the manifest nor the shards learn of it.
//!
//! Invariant: the old place of a chunk is given up only by the commit that lists its new one.

use crate::sled_trees::errors::guarded;
use crate::store::Store;
use crate::volumes::{VolumeChange, VolumeWriter};
use anser_machine::TableId;
use anser_storage::store::row::{ROW_CHUNKS, chunks_of};
use anser_storage::store::{StoreError, TreeName, TreeStore as _};
use std::collections::VecDeque;

/// Bytes copied per step.
const STEP_BYTES: u64 = 256 << 10;

/// Consecutive chunks of one table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub table: TableId,
    pub first_chunk: u32,
    pub bytes: u64,
}

/// Why a rewrite was abandoned. Nothing has changed.
#[derive(Debug)]
pub(super) enum RewriteError {
    Read(TableId, StoreError),
    Write(StoreError),
}

/// A rewrite in progress. Dropping it deletes its output.
#[derive(Debug)]
pub(super) struct Rewrite {
    /// What is left to copy.
    spans: VecDeque<Span>,
    replaced: Vec<u64>,
    output: VolumeWriter,
}

impl Rewrite {
    /// `spans` must include every live extent of the `replaced` volumes.
    pub fn new(store: &Store, spans: Vec<Span>, replaced: Vec<u64>) -> Rewrite {
        Rewrite { spans: spans.into(), replaced, output: store.volume_writer() }
    }

    /// The bytes that are left to copy.
    pub fn bytes_left(&self) -> u64 {
        self.spans.iter().map(|span| span.bytes).sum()
    }

    /// Copies some chunks, and returns whether all are copied.
    pub fn step(&mut self, store: &Store) -> Result<bool, RewriteError> {
        let trees = store.background();
        let mut copied_bytes = 0;
        while copied_bytes < STEP_BYTES {
            let Some(Span { table, first_chunk, bytes }) = self.spans.pop_front() else { return Ok(true) };
            // Tables are dropped only by this thread, between steps.
            if store.with_table(table, |_| ()).is_none() {
                continue;
            }
            let read = guarded(|| trees.get(TreeName::Table(table), &first_chunk.to_be_bytes()));
            let packed = read.map_err(|error| RewriteError::Read(table, error))?.unwrap_or_default();
            let read_bytes: u64 = chunks_of(&packed).map(|chunk| chunk.len() as u64).sum();
            let is_full = chunks_of(&packed).count() == ROW_CHUNKS as usize;
            if read_bytes > bytes || (read_bytes < bytes && !is_full) {
                let reason = format!("the chunks from {first_chunk} do not match the table's size");
                return Err(RewriteError::Read(table, StoreError::Corrupt(reason)));
            }
            self.output.put(table, first_chunk, &packed).map_err(RewriteError::Write)?;
            copied_bytes += packed.len() as u64;
            if read_bytes < bytes {
                self.spans.push_front(Span {
                    table,
                    first_chunk: first_chunk + ROW_CHUNKS,
                    bytes: bytes - read_bytes,
                });
            }
        }
        Ok(false)
    }

    /// Seals the output, and returns the change to commit.
    pub fn finish(self) -> Result<VolumeChange, RewriteError> {
        let added = self.output.finish().map_err(RewriteError::Write)?;
        Ok(VolumeChange { added, replaced: self.replaced })
    }
}
