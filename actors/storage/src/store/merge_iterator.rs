//! A merging iterator over SSTables of one group, which yields the newest state of each key.
//!
//! It skips dropped trees, reading only the block in which each begins. An error names the damaged part.

use crate::dropped_trees::DroppedTrees;
use crate::merkle_deltas::MerkleDeltas;
use crate::store::install::entry_bytes;
use crate::store::recovery::{corrupt, meta_of, read_block_of};
use crate::store::{ChunkReader, ChunkSource, CompactionError, Manifest, StoreError, TableEntry};
use crate::table::block::{BlockCursor, StateRef};
use crate::table::{Stored, TableMeta};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{DamagedPart, DamagedTable, Lsn, TableId, TableIndexes};
use anser_model::merkle::Fingerprint;
use bytes::Bytes;
use core::ops::Range;

/// Iterates over several SSTables in key order.
#[derive(Debug, Default)]
pub(crate) struct MergeIterator {
    /// Newest first.
    inputs: Vec<Input>,
    /// The indexes of the inputs that have an entry, with the smallest key last, and among equal keys the
    /// newest input last. `None` until the first entry is taken.
    queue: Option<Vec<usize>>,
}

/// A key with its newest state.
#[derive(Debug)]
pub(crate) struct MergedEntry {
    pub key: Vec<u8>,
    pub state: Stored,
    pub lsn: Lsn,
    /// Index of the input that contains the state.
    pub index: usize,
    /// That input's ID and age.
    pub sstable: TableId,
    pub age: u64,
    /// Total size of the key's older entries in the other inputs.
    pub superseded_bytes: u64,
}

impl MergedEntry {
    /// The entry's contribution to the uncompressed size of its SSTable.
    pub fn bytes(&self) -> u64 {
        entry_bytes(&self.key, self.state.state_bytes())
    }
}

/// One entry of an input.
#[derive(Debug)]
pub(crate) struct InputEntry {
    pub key: Vec<u8>,
    pub state: Stored,
    pub lsn: Lsn,
}

/// The read position in one SSTable.
#[derive(Debug)]
struct Input {
    table: TableMeta,
    age: u64,
    reader: ChunkReader,
    /// Index position of the next block.
    next: usize,
    /// The position in the current block; `None` at the end of the SSTable.
    cursor: Option<BlockCursor>,
    /// Trees to skip.
    hidden: DroppedTrees,
    /// Blocks to skip, because they are known to be bad.
    bad_blocks: BTreeSet<(TableId, u32)>,
    /// The key before which the input ends early.
    end: Option<Bytes>,
}

impl MergeIterator {
    /// Opens SSTables, given newest first. Also returns the sum of their Merkle deltas.
    pub fn open(
        store: &impl ChunkSource,
        manifest: &Manifest,
        entries: &[TableEntry],
    ) -> Result<(MergeIterator, MerkleDeltas), CompactionError> {
        let mut inputs = MergeIterator::default();
        let mut sum = MerkleDeltas::default();
        for entry in entries {
            let deltas = inputs.add(store, manifest, entry, None, None)?;
            deltas.iter().for_each(|(tree, delta)| sum.add(tree, delta.clone()));
        }
        Ok((inputs, sum))
    }

    /// Adds an SSTable that is no newer than the others, and returns its Merkle deltas. Only its entries
    /// within `keys`, and outside the bad blocks of `damaged`, are read.
    pub fn add(
        &mut self,
        store: &impl ChunkSource,
        manifest: &Manifest,
        entry: &TableEntry,
        keys: Option<&Range<Bytes>>,
        damaged: Option<&DamagedTable>,
    ) -> Result<MerkleDeltas, CompactionError> {
        let mut input = Input::new(store, manifest, entry)?;
        input.bad_blocks = damaged.map(|damaged| damaged.blocks.clone()).unwrap_or_default();
        input.end = keys.map(|keys| keys.end.clone());
        input.start_at(store, keys.map_or(&[], |keys| &keys.start))?;
        let deltas = input.take_deltas();
        self.inputs.push(input);
        Ok(deltas)
    }

    /// Opens `table` for pruning, as the last input. The `newer` SSTables that overlap its key range precede
    /// it, positioned at its first key. Also returns the Merkle deltas of `table`.
    pub fn for_pruning(
        store: &impl ChunkSource,
        manifest: &Manifest,
        table: &TableEntry,
        newer: &[TableEntry],
    ) -> Result<(MergeIterator, MerkleDeltas), CompactionError> {
        let mut last = Input::open(store, manifest, table, &[])?;
        let deltas = last.take_deltas();
        let (first, greatest) = last.table.range();
        let mut inputs = Vec::new();
        // If all its data was dropped, there is nothing to prune.
        let newer = if last.entry().is_some() { newer } else { &[] };
        for entry in newer {
            let mut input = Input::open(store, manifest, entry, first)?;
            input.take_deltas();
            if input.entry().is_some_and(|(key, _)| key <= greatest) {
                inputs.push(input);
            }
        }
        inputs.push(last);
        Ok((MergeIterator { inputs, queue: None }, deltas))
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
    pub fn next_of_last(&self) -> Result<Option<InputEntry>, CompactionError> {
        let Some(input) = self.inputs.last() else { return Ok(None) };
        input.entry().map(|(key, state)| input.owned(key, state)).transpose()
    }

    /// Whether the next entry of an input other than the oldest has this key.
    pub fn is_next_of_newer(&self, key: &[u8]) -> bool {
        self.inputs.iter().take(self.last_index()).filter_map(Input::entry).any(|(next, _)| next == key)
    }

    /// The density of the sparsest input.
    pub fn indexes(&self) -> TableIndexes {
        self.inputs.iter().map(|input| input.table.indexes()).max().unwrap_or_default()
    }

    /// The IDs of the inputs.
    pub fn tables(&self) -> impl Iterator<Item = TableId> + '_ {
        self.inputs.iter().map(|input| input.table.id())
    }

    /// The age of an input.
    pub fn age_of(&self, index: usize) -> Option<u64> {
        self.inputs.get(index).map(|input| input.age)
    }

    /// The metadata of the oldest input.
    pub fn last_table(&self) -> Option<&TableMeta> {
        self.inputs.last().map(|input| &input.table)
    }

    /// The metadata of an input.
    pub fn table(&self, id: TableId) -> Option<&TableMeta> {
        self.inputs.iter().map(|input| &input.table).find(|table| table.id() == id)
    }

    /// The fingerprint of an entry. An invalid state counts as corruption of its block.
    pub fn fingerprint(&self, entry: &MergedEntry) -> Result<Fingerprint, CompactionError> {
        entry.state.fingerprint(&entry.key).map_err(|error| {
            let block = self.table(entry.sstable).and_then(|table| table.block_of(&entry.key));
            let part = block.map_or(DamagedPart::Index, DamagedPart::Block);
            CompactionError::at(entry.sstable, part, corrupt(entry.sstable.0, &error))
        })
    }

    /// The first entry of an input, even if it was dropped.
    pub fn first_of(
        &self,
        store: &impl ChunkSource,
        index: usize,
    ) -> Result<Option<InputEntry>, CompactionError> {
        let Some(input) = self.inputs.get(index) else { return Ok(None) };
        let Some(block) = input.table.block_at(0) else { return Ok(None) };
        let cursor = input.read(store, &mut ChunkReader::of(input.table.id()), block)?;
        cursor.entry().map(|(key, state)| input.owned(key, state)).transpose()
    }

    /// Returns the smallest remaining key with its newest state, and skips its older states.
    pub fn pop(&mut self, store: &impl ChunkSource) -> Result<Option<MergedEntry>, CompactionError> {
        let MergeIterator { inputs, queue } = self;
        let queue = queue.get_or_insert_with(|| {
            let mut queue = Vec::with_capacity(inputs.len());
            (0..inputs.len()).for_each(|index| enqueue(&mut queue, inputs, index));
            queue
        });
        let smallest = queue.last().and_then(|index| next_key(inputs, *index));
        let Some(key) = smallest.map(<[u8]>::to_vec) else { return Ok(None) };
        let mut newest = None;
        let mut superseded_bytes = 0;
        while let Some(index) = queue.pop_if(|index| next_key(inputs, *index) == Some(&key)) {
            let Some(input) = inputs.get_mut(index) else { continue };
            let Some((_, entry)) = input.entry() else { continue };
            let (state, lsn) = input.decode(entry)?;
            match newest {
                None => newest = Some((index, input.table.id(), input.age, state, lsn)),
                Some(_) => superseded_bytes += entry_bytes(&key, state.state_bytes()),
            }
            input.advance(store)?;
            enqueue(queue, inputs, index);
        }
        Ok(newest.map(|(index, sstable, age, state, lsn)| MergedEntry {
            key,
            state,
            lsn,
            index,
            sstable,
            age,
            superseded_bytes,
        }))
    }
}

fn next_key(inputs: &[Input], index: usize) -> Option<&[u8]> {
    inputs.get(index)?.entry().map(|(key, _)| key)
}

/// Inserts an input at its place in [`MergeIterator::queue`], unless it has ended.
fn enqueue(queue: &mut Vec<usize>, inputs: &[Input], index: usize) {
    if let key @ Some(_) = next_key(inputs, index) {
        let place = queue.partition_point(|other| (next_key(inputs, *other), *other) > (key, index));
        queue.insert(place, index);
    }
}

impl Input {
    /// Opens an SSTable at its first entry that is at or after `key`, and not dropped.
    fn open(
        store: &impl ChunkSource,
        manifest: &Manifest,
        entry: &TableEntry,
        key: &[u8],
    ) -> Result<Input, CompactionError> {
        let mut input = Input::new(store, manifest, entry)?;
        input.start_at(store, key)?;
        Ok(input)
    }

    /// Reads an SSTable's metadata, but no block yet.
    fn new(
        store: &impl ChunkSource,
        manifest: &Manifest,
        entry: &TableEntry,
    ) -> Result<Input, CompactionError> {
        let id = TableId(entry.id);
        let open = |meta| TableMeta::open(id, meta).map_err(|error| corrupt(entry.id, &error));
        let table = meta_of(store, entry).and_then(open);
        Ok(Input {
            table: table.map_err(|error| CompactionError::at(id, DamagedPart::Index, error))?,
            age: entry.age,
            reader: ChunkReader::of(id),
            next: 0,
            cursor: None,
            hidden: DroppedTrees::of(manifest.dropped_in(entry)),
            bad_blocks: BTreeSet::new(),
            end: None,
        })
    }

    fn start_at(&mut self, store: &impl ChunkSource, key: &[u8]) -> Result<(), CompactionError> {
        self.seek(store, key)?;
        self.skip_dropped(store)
    }

    /// Takes the SSTable's Merkle deltas, except those of dropped trees.
    fn take_deltas(&mut self) -> MerkleDeltas {
        let mut deltas = self.table.take_deltas();
        deltas.retain(|tree, _| !self.hidden.has(tree));
        deltas
    }

    /// Moves to the first entry at or after `key`, even if it was dropped.
    fn seek(&mut self, store: &impl ChunkSource, key: &[u8]) -> Result<(), CompactionError> {
        self.cursor = None;
        let Some(index) = self.table.position_from(key) else { return Ok(()) };
        self.next = index;
        self.next_block(store)?;
        while self.entry().is_some_and(|(before, _)| before < key) {
            self.step(store)?;
        }
        Ok(())
    }

    /// Skips dropped trees.
    fn skip_dropped(&mut self, store: &impl ChunkSource) -> Result<(), CompactionError> {
        while let Some(end) = self.entry().and_then(|(key, _)| self.hidden.end_of(key)) {
            self.seek(store, &end)?;
        }
        Ok(())
    }

    fn entry(&self) -> Option<(&[u8], StateRef<'_>)> {
        let entry = self.cursor.as_ref().and_then(BlockCursor::entry);
        entry.filter(|(key, _)| self.end.as_ref().is_none_or(|end| *key < end.as_ref()))
    }

    fn decode(&self, entry: StateRef<'_>) -> Result<(Stored, Lsn), CompactionError> {
        self.table.decode_with_lsn(entry.share()).map_err(|error| self.corrupt(&error))
    }

    fn owned(&self, key: &[u8], entry: StateRef<'_>) -> Result<InputEntry, CompactionError> {
        let (state, lsn) = self.decode(entry)?;
        Ok(InputEntry { key: key.to_vec(), state, lsn })
    }

    fn next_block(&mut self, store: &impl ChunkSource) -> Result<(), CompactionError> {
        self.cursor = None;
        while let Some(block) = self.table.block_at(self.next) {
            self.next += 1;
            if !self.bad_blocks.contains(&(self.table.id(), block)) {
                let mut reader = core::mem::replace(&mut self.reader, ChunkReader::of(self.table.id()));
                self.cursor = Some(self.read(store, &mut reader, block)?);
                self.reader = reader;
                break;
            }
        }
        Ok(())
    }

    fn read(
        &self,
        store: &impl ChunkSource,
        reader: &mut ChunkReader,
        block: u32,
    ) -> Result<BlockCursor, CompactionError> {
        let id = self.table.id();
        let open = |(content, _)| BlockCursor::of(content).map_err(|error| corrupt(id.0, &error));
        let cursor: Result<BlockCursor, StoreError> = read_block_of(store, reader, block).and_then(open);
        cursor.map_err(|error| {
            CompactionError::at(id, DamagedPart::Block(block), error).surveyed(store, &self.table)
        })
    }

    /// Moves to the next entry that was not dropped.
    fn advance(&mut self, store: &impl ChunkSource) -> Result<(), CompactionError> {
        self.step(store)?;
        self.skip_dropped(store)
    }

    /// Moves to the next entry.
    fn step(&mut self, store: &impl ChunkSource) -> Result<(), CompactionError> {
        let Some(cursor) = &mut self.cursor else { return Ok(()) };
        if let Err(error) = cursor.advance() {
            return Err(self.corrupt(&error));
        }
        if cursor.entry().is_none() {
            return self.next_block(store);
        }
        Ok(())
    }

    /// The error for a malformed entry in the current block.
    fn corrupt(&self, error: &dyn core::fmt::Display) -> CompactionError {
        let block = self.table.block_at(self.next.saturating_sub(1));
        let part = block.map_or(DamagedPart::Index, DamagedPart::Block);
        CompactionError::at(self.table.id(), part, corrupt(self.table.id().0, error))
    }
}
