//! A merging iterator over SSTables of one group, which yields the newest state of each key.
//!
//! It skips dropped trees, reading only the block in which each begins.

use crate::dropped_trees::VoidTrees;
use crate::merkle_deltas::Leaves;
use crate::store::install::held_bytes;
use crate::store::recovery::{damaged, meta_of, read_block_of};
use crate::store::row::Rows;
use crate::store::{Manifest, StoreError, TableEntry, TreeStore};
use crate::table::Table;
use crate::table::block::{Entries, StateIn};
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

/// Iterates over several SSTables in key order.
#[derive(Debug)]
pub(crate) struct Newest {
    /// Newest first.
    inputs: Vec<Input>,
}

/// A key with its newest state.
#[derive(Debug)]
pub(crate) struct Popped {
    pub key: Vec<u8>,
    pub state: Bytes,
    /// Index of the input that contains the state.
    pub place: usize,
    /// Total size of the key's older entries in the other inputs.
    pub voided: u64,
}

/// The read position in one SSTable.
#[derive(Debug)]
struct Input {
    table: Table,
    rows: Rows,
    /// Index position of the next block.
    next: usize,
    /// The position in the current block; `None` at the end of the SSTable.
    walk: Option<Entries>,
    /// Trees to skip.
    void: VoidTrees,
}

impl Newest {
    /// Opens SSTables, given newest first. Also returns the sum of their Merkle deltas.
    pub fn open(
        trees: &impl TreeStore,
        manifest: &Manifest,
        entries: &[TableEntry],
    ) -> Result<(Newest, Leaves), StoreError> {
        let mut inputs = Vec::with_capacity(entries.len());
        let mut sum = Leaves::default();
        for entry in entries {
            let mut input = Input::open(trees, manifest, entry, &[])?;
            input.take_leaves().iter().for_each(|(tree, delta)| sum.add(tree, delta.clone()));
            inputs.push(input);
        }
        Ok((Newest { inputs }, sum))
    }

    /// Opens `table` for pruning, as the last input. The `newer` SSTables that overlap its key range precede
    /// it, positioned at its first key. Also returns the Merkle deltas of `table`.
    pub fn over(
        trees: &impl TreeStore,
        manifest: &Manifest,
        table: &TableEntry,
        newer: &[TableEntry],
    ) -> Result<(Newest, Leaves), StoreError> {
        let mut last = Input::open(trees, manifest, table, &[])?;
        let leaves = last.take_leaves();
        let (first, greatest) = last.table.range();
        let mut inputs = Vec::new();
        // If all its data was dropped, there is nothing to prune.
        let newer = if last.entry().is_some() { newer } else { &[] };
        for entry in newer {
            let mut input = Input::open(trees, manifest, entry, first)?;
            input.take_leaves();
            if input.entry().is_some_and(|(key, _)| key <= greatest) {
                inputs.push(input);
            }
        }
        inputs.push(last);
        Ok((Newest { inputs }, leaves))
    }

    /// Index of the oldest input.
    pub fn last_place(&self) -> usize {
        self.inputs.len().saturating_sub(1)
    }

    /// The next entry of the oldest input.
    pub fn next_of_last(&self) -> Option<(&[u8], StateIn<'_>)> {
        self.inputs.last().and_then(Input::entry)
    }

    /// Whether any input has a tombstone index.
    pub fn tells_dead(&self) -> bool {
        self.inputs.iter().any(|input| input.table.tells_dead())
    }

    /// The IDs of the inputs.
    pub fn tables(&self) -> impl Iterator<Item = TableId> + '_ {
        self.inputs.iter().map(|input| input.table.id())
    }

    /// The first entry of an input, even if it was dropped.
    pub fn first_of(
        &self,
        trees: &impl TreeStore,
        place: usize,
    ) -> Result<Option<(Vec<u8>, Bytes)>, StoreError> {
        let Some(input) = self.inputs.get(place) else { return Ok(None) };
        let Some(block) = input.table.block_at(0) else { return Ok(None) };
        let (content, _) = read_block_of(trees, &mut Rows::of(input.table.id()), block)?;
        let walk = Entries::of(content).map_err(|error| input.damaged(&error))?;
        Ok(walk.entry().map(|(key, state)| (key.to_vec(), state.share())))
    }

    /// Returns the smallest remaining key with its newest state, and skips its older states.
    pub fn pop(&mut self, trees: &impl TreeStore) -> Result<Option<Popped>, StoreError> {
        let mut smallest: Option<(usize, &[u8], StateIn<'_>)> = None;
        for (place, input) in self.inputs.iter().enumerate() {
            // Among equal keys the first input wins, since it is the newest.
            if let Some((key, state)) = input.entry()
                && smallest.is_none_or(|(_, other, _)| key < other)
            {
                smallest = Some((place, key, state));
            }
        }
        let Some((place, key, state)) =
            smallest.map(|(place, key, state)| (place, key.to_vec(), state.share()))
        else {
            return Ok(None);
        };
        let mut voided = 0;
        for (other, input) in self.inputs.iter_mut().enumerate().skip(place) {
            let holds = |(found, state): (&[u8], StateIn<'_>)| (found == key).then_some(state.length());
            let Some(state_bytes) = input.entry().and_then(holds) else { continue };
            voided += if other == place { 0 } else { held_bytes(&key, state_bytes) };
            input.advance(trees)?;
        }
        Ok(Some(Popped { key, state, place, voided }))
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
        let table = Table::open(TableId(entry.id), meta).map_err(|error| damaged(entry.id, &error))?;
        let void = VoidTrees::of(manifest.dropped_in(entry));
        let mut input = Input { rows: Rows::of(table.id()), table, next: 0, walk: None, void };
        input.seek(trees, key)?;
        input.pass_void(trees)?;
        Ok(input)
    }

    /// Takes the SSTable's Merkle deltas, except those of dropped trees.
    fn take_leaves(&mut self) -> Leaves {
        let mut leaves = self.table.take_leaves();
        leaves.retain(|tree, _| !self.void.has(tree));
        leaves
    }

    /// Moves to the first entry at or after `key`, even if it was dropped.
    fn seek(&mut self, trees: &impl TreeStore, key: &[u8]) -> Result<(), StoreError> {
        self.walk = None;
        let Some(place) = self.table.place_from(key) else { return Ok(()) };
        self.next = place;
        self.next_block(trees)?;
        while self.entry().is_some_and(|(before, _)| before < key) {
            self.step(trees)?;
        }
        Ok(())
    }

    /// Skips dropped trees.
    fn pass_void(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        while let Some(end) = self.entry().and_then(|(key, _)| self.void.end_of(key)) {
            self.seek(trees, &end)?;
        }
        Ok(())
    }

    fn entry(&self) -> Option<(&[u8], StateIn<'_>)> {
        self.walk.as_ref().and_then(Entries::entry)
    }

    fn next_block(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        self.walk = None;
        if let Some(block) = self.table.block_at(self.next) {
            self.next += 1;
            let (content, _) = read_block_of(trees, &mut self.rows, block)?;
            let walk = Entries::of(content).map_err(|error| self.damaged(&error))?;
            self.walk = Some(walk);
        }
        Ok(())
    }

    /// Moves to the next entry that was not dropped.
    fn advance(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        self.step(trees)?;
        self.pass_void(trees)
    }

    /// Moves to the next entry.
    fn step(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        let Some(walk) = &mut self.walk else { return Ok(()) };
        if let Err(error) = walk.advance() {
            return Err(self.damaged(&error));
        }
        if walk.entry().is_none() {
            return self.next_block(trees);
        }
        Ok(())
    }

    fn damaged(&self, error: &dyn core::fmt::Display) -> StoreError {
        damaged(self.table.id().0, error)
    }
}
