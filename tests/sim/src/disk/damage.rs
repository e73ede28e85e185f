//! Bit rot beyond parity in SSTables and value tables, and the keys that it has really damaged.
//!
//! The extent of the damage follows from the flipped bits alone, so it does not depend on what the node has
//! found or reported.

use super::Disk;
use super::volume_faults::DoubleFlip;
use super::volumes::WrittenChunks;
use crate::rng::SimRng;
use anser_machine::{DamagedTable, HoleMask, PartitionGroup, TableId};
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::replicate::{KeySet, KeySpan};
use anser_storage::store::{TableEntry, recovery};
use anser_storage::table::{Head, TableMeta, block, chunk, split_lsn};
use anser_storage::{group_of, hash_of_key, partitions_of};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

/// The probability, per million, that rot in an index also hits its copy.
const COPY_TOO: u64 = 600_000;

/// The start of a store key: its partition, keyspace and hash position.
pub(crate) type KeyStart = [u8; 10];
/// A range of positions.
pub(crate) type Span = RangeInclusive<KeyStart>;

/// The first position whose keys start with `prefix`, or with its first ten bytes.
pub(crate) fn position_of(prefix: &[u8]) -> KeyStart {
    padded(prefix, 0)
}

/// All positions that start with `prefix`.
pub(crate) fn span_of(prefix: &[u8]) -> Span {
    padded(prefix, 0)..=padded(prefix, u8::MAX)
}

/// The positions of the keys in a range.
pub(crate) fn span_of_range(keys: &Range<Bytes>) -> Span {
    let mut last = position_of(&keys.end);
    // Every key of that position lies at or after an end that is no longer than a position.
    if keys.end.len() <= last.len() {
        for byte in last.iter_mut().rev() {
            *byte = byte.wrapping_sub(1);
            if *byte != u8::MAX {
                break;
            }
        }
    }
    position_of(&keys.start)..=last
}

/// Whether a store key is one of the `keys` of a hole's span.
pub(crate) fn has_key(span: &KeySpan, keys: &KeySet, key: &Bytes) -> bool {
    span.from <= *key && *key < span.to && keys.contains(hash_of_key(key))
}

fn padded(prefix: &[u8], padding: u8) -> KeyStart {
    std::array::from_fn(|at| prefix.get(at).copied().unwrap_or(padding))
}

/// A block of an SSTable or a value table, or the metadata that starts at this chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Block {
    pub table: TableId,
    pub number: u32,
}

/// The keys of one shard that a bad block may hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub shard: u32,
    pub block: Block,
    pub span: Span,
    /// The keys of the span that it costs. Those are all, unless the disk can still name them.
    pub keys: KeySet,
    /// Whether it is a value that a newer entry has replaced, and that no read needs.
    pub is_obsolete: bool,
}

/// The part of a table in which a bit flips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RotSite {
    /// A block of an SSTable.
    Block,
    /// A block of a value table, to which a head refers.
    Value,
    /// The metadata of an SSTable, and often its copy too.
    Index,
}

/// A flipped bit that parity cannot restore.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rot {
    pub block: Block,
    flip: DoubleFlip,
    flip_in_copy: Option<DoubleFlip>,
}

/// The result of looking a key up in the SSTables.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Nothing,
    State(Bytes),
    /// The lookup reaches a bad block, or the entries that a hole hides.
    Spoiled,
}

fn index_block(entry: &TableEntry) -> Block {
    Block { table: TableId(entry.id), number: entry.meta_at }
}

fn value_block(head: &Head) -> Block {
    Block { table: head.location().table, number: head.location().block }
}

fn without_lsn(entry: Bytes) -> Bytes {
    let (content, _) = split_lsn(entry).expect("a valid entry");
    content
}

fn open_table(written: &WrittenChunks, entry: &TableEntry) -> TableMeta {
    let id = TableId(entry.id);
    let get = |number: u32| Ok::<_, chunk::BadChunk>(written.of(id).get(number as usize).cloned());
    let (meta, _) = chunk::join(id, entry.meta_at, get).expect("a listed SSTable has metadata");
    TableMeta::open(id, meta).expect("valid metadata")
}

fn read(written: &WrittenChunks, at: Block) -> Bytes {
    recovery::read_block(written, at.table, at.number).expect("a block as it was written")
}

/// The keys and heads of an SSTable.
fn heads(written: &WrittenChunks, table: &TableMeta) -> Vec<(Bytes, Head)> {
    let blocks = table.blocks().map(|number| read(written, Block { table: table.id(), number }));
    let entries = blocks.flat_map(|content| block::entries(&content).expect("a valid block"));
    entries.filter_map(|(key, entry)| Some((key, Head::decode(&without_lsn(entry))?))).collect()
}

/// How a lookup treats the known bad blocks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BadBlocks {
    /// A block is read after all if no mask has the key, so the oracle still expects any state that it has
    /// there.
    ReadUnlessMasked,
    /// All are skipped, as in the engine.
    Skipped,
}

impl Disk {
    /// Flips a random bit at a site, if the disk has one.
    pub(crate) fn rot(&mut self, site: RotSite, rng: &mut SimRng) -> Option<Rot> {
        let entry = self.manifest.tables.get(rng.index(self.manifest.tables.len().max(1)))?;
        let written = &self.volumes.written;
        let table = open_table(written, entry);
        let blocks: Vec<Block> = match site {
            RotSite::Block => table.blocks().map(|number| Block { table: table.id(), number }).collect(),
            RotSite::Value => heads(written, &table).iter().map(|(_, head)| value_block(head)).collect(),
            RotSite::Index => vec![index_block(entry)],
        };
        let block = *blocks.get(rng.index(blocks.len().max(1)))?;
        let flip = self.volumes.destroy((block.table, block.number), rng)?;
        self.was_corrupted = true;
        let flip_in_copy = match entry.copy {
            Some(copy) if site == RotSite::Index && rng.chance(COPY_TOO) => {
                self.volumes.destroy((copy.id(), copy.meta_at), rng)
            }
            Some(_) | None => None,
        };
        Some(Rot { block, flip, flip_in_copy })
    }

    /// A random block of an SSTable, with the shard and the group that own it.
    pub(crate) fn random_block(&self, rng: &mut SimRng) -> Option<(u32, PartitionGroup, Block)> {
        let entry = self.manifest.tables.get(rng.index(self.manifest.tables.len().max(1)))?;
        let table = open_table(&self.volumes.written, entry);
        let number = table.block_at(rng.index(table.block_count()))?;
        Some((entry.shard, entry.group, Block { table: table.id(), number }))
    }

    /// Flips a bit. A second call restores it.
    pub(crate) fn flip(&mut self, rot: Rot) {
        self.volumes.toggle(rot.flip);
        if let Some(flip) = rot.flip_in_copy {
            self.volumes.toggle(flip);
        }
    }

    /// Whether the disk cannot restore a block. An index is lost only together with its copy.
    pub(crate) fn is_rotten(&self, at: Block) -> bool {
        if !self.is_beyond_parity(at) {
            return false;
        }
        let entry = self.manifest.entry_of(at.table).filter(|entry| index_block(entry) == at);
        let copy = entry.and_then(|entry| entry.copy);
        copy.is_none_or(|copy| self.is_beyond_parity(Block { table: copy.id(), number: copy.meta_at }))
    }

    /// Whether a chunk of a block is beyond parity.
    fn is_beyond_parity(&self, at: Block) -> bool {
        let Some(first) = self.volumes.written.of(at.table).get(at.number as usize) else { return false };
        let last = at.number + chunk::following_in_block(first);
        (at.number..=last).any(|number| self.volumes.lost.contains(&(at.table, number)))
    }

    /// Whether the manifest lists a table.
    pub(crate) fn lists(&self, table: TableId) -> bool {
        self.manifest.lists(table)
    }

    /// The bad blocks that a shard reports, in the SSTables that are still listed.
    pub(crate) fn blocks_of(&self, damaged: &[DamagedTable]) -> BTreeSet<Block> {
        let mut blocks = BTreeSet::new();
        for entry in &self.manifest.tables {
            for table in damaged.iter().filter(|table| table.id.0 == entry.id) {
                blocks.extend(table.is_index_lost.then(|| index_block(entry)));
                blocks.extend(table.blocks.iter().map(|&(table, number)| Block { table, number }));
            }
        }
        blocks
    }

    /// The damage in the listed tables.
    pub(crate) fn damage(&self) -> Vec<Damage> {
        let is_corrupt = |table: TableId| self.volumes.is_corrupt(table);
        let is_affected = |entry: &&TableEntry| {
            is_corrupt(TableId(entry.id)) || entry.value_tables.iter().any(|(table, _)| is_corrupt(*table))
        };
        let affected = self.manifest.tables.iter().filter(is_affected);
        affected.flat_map(|entry| self.damage_in(entry, &|block| self.is_rotten(block))).collect()
    }

    /// The damage that the given blocks cause in the listed tables, if they are bad.
    pub(crate) fn damage_of(&self, is_bad: &dyn Fn(Block) -> bool) -> Vec<Damage> {
        self.manifest.tables.iter().flat_map(|entry| self.damage_in(entry, is_bad)).collect()
    }

    fn damage_in(&self, entry: &TableEntry, is_bad: &dyn Fn(Block) -> bool) -> Vec<Damage> {
        let shard = entry.shard;
        let in_span =
            |block: Block, span: Span, keys: KeySet| Damage { shard, block, span, keys, is_obsolete: false };
        if is_bad(index_block(entry)) {
            let spans = partitions_of(entry.group).map(|partition| span_of(&partition.0.to_be_bytes()));
            return spans.map(|span| in_span(index_block(entry), span, KeySet::all())).collect();
        }
        let written = &self.volumes.written;
        let table = open_table(written, entry);
        let mut damage = Vec::new();
        for (position, number) in table.blocks().enumerate() {
            let block = Block { table: table.id(), number };
            if is_bad(block) {
                let from = table.separator_at(position).expect("a block has a separator");
                let to = table.separator_at(position + 1).unwrap_or(table.range().1);
                damage.push(in_span(
                    block,
                    position_of(from)..=position_of(to),
                    self.keys_lost_with(entry, block),
                ));
            }
        }
        for (key, head) in heads(written, &table) {
            if is_bad(value_block(&head)) {
                let block = value_block(&head);
                let search = |entry: &TableEntry| self.find_in(entry, &key, &|at| at == block);
                let is_obsolete = self.find(shard, &key, 0, &search) != Found::Spoiled;
                let keys = KeySet::from_iter([hash_of_key(&key)]);
                damage.push(Damage { shard, block, span: span_of(&key), keys, is_obsolete });
            }
        }
        damage
    }

    /// The keys of a block's span that its loss may cost. With an intact index copy, those are only its own.
    fn keys_lost_with(&self, entry: &TableEntry, at: Block) -> KeySet {
        if entry.copy_id().is_none_or(|copy| self.volumes.is_corrupt(copy)) {
            return KeySet::all();
        }
        let entries = block::entries(&read(&self.volumes.written, at)).expect("a valid block");
        entries.into_iter().map(|(key, _)| hash_of_key(&key)).collect()
    }

    /// Looks a store key up as a shard with these masks should.
    pub(crate) fn find_masked(
        &self,
        shard: u32,
        key: &Bytes,
        damaged: &[DamagedTable],
        masks: &[HoleMask],
        bad_blocks: BadBlocks,
    ) -> Found {
        let masks: Vec<&HoleMask> = masks.iter().filter(|mask| self.is_masked(mask, key)).collect();
        let skips_all = bad_blocks == BadBlocks::Skipped;
        let mut damaged = damaged.to_vec();
        damaged.retain(|table| skips_all || masks.iter().any(|mask| mask.sstable == table.id));
        let bad = self.blocks_of(&damaged);
        let age_min = masks.iter().map(|mask| mask.age).max();
        let search = |entry: &TableEntry| match self.find_in(entry, key, &|at| bad.contains(&at)) {
            Found::Spoiled if skips_all => Found::Nothing,
            found => found,
        };
        match self.find(shard, key, age_min.unwrap_or(0), &search) {
            Found::Nothing if age_min.is_some() && !skips_all => Found::Spoiled,
            found => found,
        }
    }

    /// Whether a mask has a key. It ends with its SSTable, even before the shard has heard of that.
    fn is_masked(&self, mask: &HoleMask, key: &Bytes) -> bool {
        let Some(entry) = self.manifest.entry_of(mask.sstable) else { return false };
        has_key(&mask.span, &mask.lost, key)
            && (!mask.uses_filter || open_table(&self.volumes.written, entry).may_contain(key))
    }

    /// Looks a store key up in a shard's SSTables, from the newest down to `age_min`.
    fn find(&self, shard: u32, key: &[u8], age_min: u64, search: &dyn Fn(&TableEntry) -> Found) -> Found {
        let partition = PartitionId(u16::from_be_bytes([key[0], key[1]]));
        let keyspace = KeyspaceId(u32::from_be_bytes([key[2], key[3], key[4], key[5]]));
        let rank = partitions_of(group_of(partition)).position(|other| other == partition).unwrap_or(0);
        let is_dropped = |entry: &TableEntry| {
            self.manifest.dropped_in(entry).get(&keyspace).is_some_and(|bits| bits >> rank & 1 == 1)
        };
        let mut entries: Vec<&TableEntry> = self.manifest.tables_of(shard).collect();
        entries
            .retain(|entry| entry.group == group_of(partition) && entry.age >= age_min && !is_dropped(entry));
        entries.sort_by_key(|entry| std::cmp::Reverse((entry.age, entry.id)));
        // The SSTables of a run have disjoint keys, so damage to one does not hide a state in another.
        let in_run = |run: &[&TableEntry]| {
            let results = run.iter().map(|entry| search(entry));
            results.filter(|found| *found != Found::Nothing).min_by_key(|found| *found == Found::Spoiled)
        };
        entries.chunk_by(|a, b| a.age == b.age).find_map(in_run).unwrap_or(Found::Nothing)
    }

    fn find_in(&self, entry: &TableEntry, key: &[u8], is_bad: &dyn Fn(Block) -> bool) -> Found {
        if is_bad(index_block(entry)) {
            return Found::Spoiled;
        }
        let written = &self.volumes.written;
        let table = open_table(written, entry);
        let Some(number) = table.block_of(key) else { return Found::Nothing };
        let mut at = Block { table: table.id(), number };
        // The second round follows a head to its value.
        for _ in 0..2 {
            if is_bad(at) {
                return Found::Spoiled;
            }
            let Some(stored) = block::search(&read(written, at), key).expect("a valid block") else { break };
            let stored = without_lsn(stored);
            match Head::decode(&stored) {
                Some(head) => at = value_block(&head),
                None => return Found::State(stored),
            }
        }
        Found::Nothing
    }
}
