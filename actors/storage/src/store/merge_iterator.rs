//! A merging iterator over SSTables of one group, which yields the newest state of each key.
//!
//! It skips dropped trees, reading only the block in which each begins.

use crate::dropped_trees::DroppedTrees;
use crate::merkle_deltas::MerkleDeltas;
use crate::store::install::entry_bytes;
use crate::store::recovery::{corrupt, meta_of, read_block_of};
use crate::store::row::RowReader;
use crate::store::{Manifest, StoreError, TableEntry, TreeStore};
use crate::table::block::{BlockCursor, StateRef};
use crate::table::{Stored, Table};
use alloc::vec::Vec;
use anser_machine::{TableId, TableIndexes};

/// Iterates over several SSTables in key order.
#[derive(Debug)]
pub(crate) struct MergeIterator {
    /// Newest first.
    inputs: Vec<Input>,
}

/// A key with its newest state.
#[derive(Debug)]
pub(crate) struct MergedEntry {
    pub key: Vec<u8>,
    pub state: Stored,
    /// Index of the input that contains the state.
    pub index: usize,
    /// Total size of the key's older entries in the other inputs.
    pub superseded_bytes: u64,
}

/// The read position in one SSTable.
#[derive(Debug)]
struct Input {
    table: Table,
    rows: RowReader,
    /// Index position of the next block.
    next: usize,
    /// The position in the current block; `None` at the end of the SSTable.
    cursor: Option<BlockCursor>,
    /// Trees to skip.
    hidden: DroppedTrees,
}

impl MergeIterator {
    /// Opens SSTables, given newest first. Also returns the sum of their Merkle deltas.
    pub fn open(
        trees: &impl TreeStore,
        manifest: &Manifest,
        entries: &[TableEntry],
    ) -> Result<(MergeIterator, MerkleDeltas), StoreError> {
        let mut inputs = Vec::with_capacity(entries.len());
        let mut sum = MerkleDeltas::default();
        for entry in entries {
            let mut input = Input::open(trees, manifest, entry, &[])?;
            input.take_deltas().iter().for_each(|(tree, delta)| sum.add(tree, delta.clone()));
            inputs.push(input);
        }
        Ok((MergeIterator { inputs }, sum))
    }

    /// Opens `table` for pruning, as the last input. The `newer` SSTables that overlap its key range precede
    /// it, positioned at its first key. Also returns the Merkle deltas of `table`.
    pub fn for_pruning(
        trees: &impl TreeStore,
        manifest: &Manifest,
        table: &TableEntry,
        newer: &[TableEntry],
    ) -> Result<(MergeIterator, MerkleDeltas), StoreError> {
        let mut last = Input::open(trees, manifest, table, &[])?;
        let deltas = last.take_deltas();
        let (first, greatest) = last.table.range();
        let mut inputs = Vec::new();
        // If all its data was dropped, there is nothing to prune.
        let newer = if last.entry().is_some() { newer } else { &[] };
        for entry in newer {
            let mut input = Input::open(trees, manifest, entry, first)?;
            input.take_deltas();
            if input.entry().is_some_and(|(key, _)| key <= greatest) {
                inputs.push(input);
            }
        }
        inputs.push(last);
        Ok((MergeIterator { inputs }, deltas))
    }

    /// Index of the oldest input.
    pub fn last_index(&self) -> usize {
        self.inputs.len().saturating_sub(1)
    }

    /// Whether the oldest input has no entries left.
    pub fn has_last_ended(&self) -> bool {
        self.inputs.last().and_then(Input::entry).is_none()
    }

    /// The next entry of the oldest input.
    pub fn next_of_last(&self) -> Result<Option<(Vec<u8>, Stored)>, StoreError> {
        let Some(input) = self.inputs.last() else { return Ok(None) };
        input.entry().map(|(key, state)| Ok((key.to_vec(), input.decode(state)?))).transpose()
    }

    /// Whether the next entry of an input other than the oldest has this key.
    pub fn is_next_of_newer(&self, key: &[u8]) -> bool {
        self.inputs.iter().take(self.last_index()).filter_map(Input::entry).any(|(next, _)| next == key)
    }

    /// The optional indexes that any input has.
    pub fn indexes(&self) -> TableIndexes {
        self.inputs.iter().map(|input| input.table.indexes()).max().unwrap_or_default()
    }

    /// The IDs of the inputs.
    pub fn tables(&self) -> impl Iterator<Item = TableId> + '_ {
        self.inputs.iter().map(|input| input.table.id())
    }

    /// The first entry of an input, even if it was dropped.
    pub fn first_of(
        &self,
        trees: &impl TreeStore,
        index: usize,
    ) -> Result<Option<(Vec<u8>, Stored)>, StoreError> {
        let Some(input) = self.inputs.get(index) else { return Ok(None) };
        let Some(block) = input.table.block_at(0) else { return Ok(None) };
        let (content, _) = read_block_of(trees, &mut RowReader::of(input.table.id()), block)?;
        let cursor = BlockCursor::of(content).map_err(|error| input.corrupt(&error))?;
        cursor.entry().map(|(key, state)| Ok((key.to_vec(), input.decode(state)?))).transpose()
    }

    /// Returns the smallest remaining key with its newest state, and skips its older states.
    pub fn pop(&mut self, trees: &impl TreeStore) -> Result<Option<MergedEntry>, StoreError> {
        let smallest = self.inputs.iter().filter_map(Input::entry).map(|(key, _)| key).min();
        let Some(key) = smallest.map(<[u8]>::to_vec) else { return Ok(None) };
        let mut newest = None;
        let mut superseded_bytes = 0;
        for (index, input) in self.inputs.iter_mut().enumerate() {
            let Some((_, entry)) = input.entry().filter(|(found, _)| *found == key) else { continue };
            let state = input.decode(entry)?;
            // Among equal keys the first input wins, since it is the newest.
            match newest {
                None => newest = Some((index, state)),
                Some(_) => superseded_bytes += entry_bytes(&key, state.state_bytes()),
            }
            input.advance(trees)?;
        }
        Ok(newest.map(|(index, state)| MergedEntry { key, state, index, superseded_bytes }))
    }
}

impl Input {
    /// Opens an SSTable at its first entry that is at or after `key`, and not dropped.
    fn open(
        trees: &impl TreeStore,
        manifest: &Manifest,
        entry: &TableEntry,
        key: &[u8],
    ) -> Result<Input, StoreError> {
        let meta = meta_of(trees, entry)?;
        let table = Table::open(TableId(entry.id), meta).map_err(|error| corrupt(entry.id, &error))?;
        let hidden = DroppedTrees::of(manifest.dropped_in(entry));
        let mut input = Input { rows: RowReader::of(table.id()), table, next: 0, cursor: None, hidden };
        input.seek(trees, key)?;
        input.skip_dropped(trees)?;
        Ok(input)
    }

    /// Takes the SSTable's Merkle deltas, except those of dropped trees.
    fn take_deltas(&mut self) -> MerkleDeltas {
        let mut deltas = self.table.take_deltas();
        deltas.retain(|tree, _| !self.hidden.has(tree));
        deltas
    }

    /// Moves to the first entry at or after `key`, even if it was dropped.
    fn seek(&mut self, trees: &impl TreeStore, key: &[u8]) -> Result<(), StoreError> {
        self.cursor = None;
        let Some(index) = self.table.position_from(key) else { return Ok(()) };
        self.next = index;
        self.next_block(trees)?;
        while self.entry().is_some_and(|(before, _)| before < key) {
            self.step(trees)?;
        }
        Ok(())
    }

    /// Skips dropped trees.
    fn skip_dropped(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        while let Some(end) = self.entry().and_then(|(key, _)| self.hidden.end_of(key)) {
            self.seek(trees, &end)?;
        }
        Ok(())
    }

    fn entry(&self) -> Option<(&[u8], StateRef<'_>)> {
        self.cursor.as_ref().and_then(BlockCursor::entry)
    }

    fn decode(&self, entry: StateRef<'_>) -> Result<Stored, StoreError> {
        self.table.decode_entry(entry.share()).map_err(|error| self.corrupt(&error))
    }

    fn next_block(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        self.cursor = None;
        if let Some(block) = self.table.block_at(self.next) {
            self.next += 1;
            let (content, _) = read_block_of(trees, &mut self.rows, block)?;
            let cursor = BlockCursor::of(content).map_err(|error| self.corrupt(&error))?;
            self.cursor = Some(cursor);
        }
        Ok(())
    }

    /// Moves to the next entry that was not dropped.
    fn advance(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        self.step(trees)?;
        self.skip_dropped(trees)
    }

    /// Moves to the next entry.
    fn step(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        let Some(cursor) = &mut self.cursor else { return Ok(()) };
        if let Err(error) = cursor.advance() {
            return Err(self.corrupt(&error));
        }
        if cursor.entry().is_none() {
            return self.next_block(trees);
        }
        Ok(())
    }

    fn corrupt(&self, error: &dyn core::fmt::Display) -> StoreError {
        corrupt(self.table.id().0, error)
    }
}
