//! Merges the SSTables that have an index, one partition group at a time, and continues after damage.
//!
//! Invariant: each failed read excludes another block or SSTable, which bounds the restarts of a merge.

use super::{Candidate, SalvagePass};
use crate::dropped_trees::DroppedTrees;
use crate::store::merge_iterator::{MergeIterator, MergedEntry};
use crate::store::recovery::{meta_of, read_block, read_block_of};
use crate::store::value_table::ValueReader;
use crate::store::{ChunkReader, ChunkSource, CompactionError, Manifest, TableEntry};
use crate::table::{Stored, TableMeta, block};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use anser_machine::{DamagedPart, DamagedTable, PartitionGroup, TableId};
use anser_model::KeyState;
use bytes::Bytes;
use core::cmp::Reverse;

/// Sorts after every store key, since no ring has that many partitions.
const KEYS_END: &[u8] = &[u8::MAX; 2];

fn index_of(source: &impl ChunkSource, entry: &TableEntry) -> Option<TableMeta> {
    TableMeta::open(TableId(entry.id), meta_of(source, entry).ok()?).ok()
}

/// An SSTable with the damage found so far.
#[derive(Debug)]
struct Table {
    entry: TableEntry,
    damage: DamagedTable,
}

impl Table {
    /// Excludes a part that could not be read.
    fn exclude(&mut self, source: &impl ChunkSource, part: &DamagedPart) {
        let id = self.damage.id;
        let is_first = self.damage.blocks.is_empty();
        let is_new_block = match part {
            DamagedPart::Block(block) => self.damage.blocks.insert((id, *block)),
            _ => false,
        };
        self.damage.is_index_lost |= !is_new_block;
        // Damage comes in clusters, and each further bad block would cost a restart.
        if is_first && let Some(index) = index_of(source, &self.entry) {
            let mut reader = ChunkReader::of(id);
            let bad = index.blocks().filter(|block| read_block_of(source, &mut reader, *block).is_err());
            self.damage.blocks.extend(bad.map(|block| (id, block)));
        }
    }

    /// Whether an unreadable part may have had a newer entry of the key.
    fn may_supersede(&self, found: &MergedEntry, merge: &MergeIterator) -> bool {
        let DamagedTable { id, age, is_index_lost, blocks, .. } = &self.damage;
        let is_in_bad_block = |index: &TableMeta| {
            index.may_contain(&found.key)
                && index.block_of(&found.key).is_some_and(|block| blocks.contains(&(*id, block)))
        };
        *age > found.age
            && (*is_index_lost || (!blocks.is_empty() && merge.table(*id).is_some_and(is_in_bad_block)))
    }
}

/// The SSTables of a manifest.
#[derive(Debug)]
pub(super) struct IndexedTables {
    manifest: Manifest,
    /// Newest first. Shards have no key in common, so theirs are merged together.
    groups: BTreeMap<PartitionGroup, Vec<Table>>,
}

impl IndexedTables {
    pub fn new(source: &impl ChunkSource, manifest: Manifest) -> IndexedTables {
        let mut groups: BTreeMap<PartitionGroup, Vec<Table>> = BTreeMap::new();
        for entry in &manifest.tables {
            let TableEntry { id, group, age, .. } = *entry;
            let is_index_lost = index_of(source, entry).is_none();
            let damage = DamagedTable { id: TableId(id), group, age, is_index_lost, blocks: BTreeSet::new() };
            groups.entry(group).or_default().push(Table { entry: entry.clone(), damage });
        }
        groups.values_mut().for_each(|tables| tables.sort_by_key(|table| Reverse(table.entry.age)));
        IndexedTables { manifest, groups }
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The SSTables that [`IndexedTables::entries`] leaves out.
    pub fn without_index(&self) -> impl Iterator<Item = &TableEntry> {
        self.groups.values().flatten().filter(|table| table.damage.is_index_lost).map(|table| &table.entry)
    }

    /// The newest readable entry of each key, in key order.
    pub fn entries<'a>(
        &'a mut self,
        source: &'a impl ChunkSource,
        pass: SalvagePass,
    ) -> impl Iterator<Item = (Bytes, Candidate)> + 'a {
        let manifest = &self.manifest;
        self.groups.values_mut().flat_map(move |tables| GroupEntries {
            source,
            manifest,
            tables: tables.as_mut_slice(),
            pass,
            values: ValueReader::default(),
            merge: None,
            last: Bytes::new(),
        })
    }

    /// One line per damaged SSTable.
    pub fn problems(&self) -> impl Iterator<Item = String> + '_ {
        self.groups.values().flatten().filter_map(|Table { entry, damage }| {
            let problem = match damage.blocks.len() {
                _ if damage.is_index_lost => String::from("its index is unreadable, and keys may be missing"),
                0 => return None,
                blocks => format!("{blocks} blocks are unreadable"),
            };
            Some(format!("SSTable {} of partition group {}: {problem}", entry.id, entry.group))
        })
    }
}

/// The entries of one partition group.
struct GroupEntries<'a, S> {
    source: &'a S,
    manifest: &'a Manifest,
    tables: &'a mut [Table],
    pass: SalvagePass,
    values: ValueReader,
    /// `None` at first, and after an error.
    merge: Option<MergeIterator>,
    /// The last key that was returned.
    last: Bytes,
}

impl<S: ChunkSource> GroupEntries<'_, S> {
    /// Starts a merge after the last key, without the known damage.
    fn open(&self) -> Result<MergeIterator, CompactionError> {
        let mut start = self.last.to_vec();
        start.push(0);
        let keys = Bytes::from(start)..Bytes::from_static(KEYS_END);
        let mut merge = MergeIterator::default();
        for table in self.tables.iter().filter(|table| !table.damage.is_index_lost) {
            merge.add(self.source, self.manifest, &table.entry, Some(&keys), Some(&table.damage))?;
        }
        Ok(merge)
    }

    /// The key's newest readable state beneath `found`, unless that state has no value.
    fn older_value(&mut self, found: &MergedEntry, merge: &MergeIterator) -> Option<Bytes> {
        let key = found.key.as_slice();
        let state = self.tables.iter().filter(|table| table.entry.age < found.age).find_map(|table| {
            let index = merge.table(table.damage.id)?;
            if !index.may_contain(key) || DroppedTrees::of(self.manifest.dropped_in(&table.entry)).hides(key)
            {
                return None;
            }
            let content = read_block(self.source, table.damage.id, index.block_of(key)?).ok()?;
            let entry = block::search(&content, key).ok().flatten()?;
            match index.decode_entry(entry).ok()? {
                Stored::State(state) => Some(state),
                Stored::Head(head) => self.values.read(self.source, key, &head).ok(),
            }
        })?;
        let has_value = KeyState::decode_shared(&state).ok()?.has_value();
        has_value.then_some(state)
    }

    fn try_next(&mut self) -> Result<Option<(Bytes, Candidate)>, CompactionError> {
        let mut merge = self.merge.take().map_or_else(|| self.open(), Ok)?;
        let Some(mut found) = merge.pop(self.source)? else { return Ok(None) };
        let mut may_be_stale = self.tables.iter().any(|table| table.may_supersede(&found, &merge));
        if self.pass == SalvagePass::Complete
            && let Stored::Head(head) = &found.state
        {
            if let Ok(state) = self.values.read(self.source, &found.key, head) {
                found.state = Stored::State(state);
            } else if let Some(state) = self.older_value(&found, &merge) {
                found.state = Stored::State(state);
                may_be_stale = true;
            }
        }
        self.merge = Some(merge);
        self.last = found.key.into();
        Ok(Some((self.last.clone(), Candidate { stored: found.state, age: Some(found.age), may_be_stale })))
    }
}

impl<S: ChunkSource> Iterator for GroupEntries<'_, S> {
    type Item = (Bytes, Candidate);

    fn next(&mut self) -> Option<(Bytes, Candidate)> {
        loop {
            let failure = match self.try_next() {
                Ok(entry) => return entry,
                Err(failure) => failure,
            };
            let Some(damage) = failure.damage.first() else {
                unreachable!("a merge names what it cannot read")
            };
            let table = self.tables.iter_mut().find(|table| table.damage.id == damage.sstable)?;
            table.exclude(self.source, &damage.part);
        }
    }
}
