//! The open SSTables of one shard, by partition group and newest first.

mod runs;
mod sizes;

use crate::dropped_trees::DroppedTrees;
use crate::merkle_deltas::{MerkleDeltas, count, end_of_tree, is_too_coarse, prefix_of};
use crate::store_key::{group_of, group_of_key};
use crate::table::{BadTable, TableMeta};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{FeedHorizons, Lsn, PartitionGroup, StoredTable, TableId, TableSummary};
use anser_model::merkle::{DEPTH_MAX, MerkleDelta, MerkleTree, TreeId};
use anser_model::{KeyspaceId, PartitionId};
use bytes::Bytes;
use core::ops::RangeInclusive;
use runs::arrange;
pub(super) use runs::covering;

/// An SSTable's in-memory metadata and statistics.
#[derive(Debug)]
pub(super) struct OpenTable {
    /// Shared with the pins that include the SSTable.
    pub table: Arc<TableMeta>,
    /// Its statistics. `coarse` and `released_markers` are not kept here, since they depend on the group.
    summary: TableSummary,
    /// For each Merkle tree that it changes: the depth of the delta and the change in key count.
    trees: Vec<(TreeId, u8, i64)>,
    /// The estimated bytes on disk of each tree that is not dropped, with those in value tables.
    sizes: Vec<(TreeId, u64)>,
    /// Its deltas that are finer than their trees.
    pub deltas: MerkleDeltas,
    /// Its dropped trees.
    pub hidden: DroppedTrees,
    /// The position in its group after the last SSTable of its [sequence](runs).
    sequence_end: usize,
}

/// An SSTable with dropped trees in this many keyspaces counts as entirely dropped. That forces a rewrite,
/// and bounds the memory used to track them.
const DROPPED_KEYSPACES_MAX: usize = 64;
/// A tree's first and last block, which it may share with other trees.
const SHARED_BLOCKS: usize = 2;
/// A row map takes 2.5 bytes per chunk, and a chunk holds about 4 KiB before compression.
const DATA_BYTES_PER_ROW_MAP_BYTE: u64 = 1500;

impl OpenTable {
    /// Hides trees of this SSTable's group, and updates the estimate of dropped bytes.
    fn drop_trees(&mut self, trees: impl Iterator<Item = TreeId>) {
        let all = self.table.block_count().max(1);
        let mut blocks: usize = 0;
        for tree in trees {
            if self.hidden.has(tree) {
                continue;
            }
            let within = self.table.blocks_between(&prefix_of(tree), &end_of_tree(tree));
            // Without a delta the tree has few keys here, perhaps only a placeholder (`compaction/merge.rs`).
            let has_delta = self.trees.iter().any(|(changed, ..)| *changed == tree);
            blocks += if has_delta { within } else { within.saturating_sub(SHARED_BLOCKS) };
            // A pruned SSTable may have a delta for a tree without any of its keys.
            if within > 0 || has_delta {
                self.hidden.add(tree);
            }
        }
        if self.hidden.is_empty() {
            return;
        }
        self.trees.retain(|(tree, ..)| !self.hidden.has(*tree));
        self.sizes.retain(|(tree, _)| !self.hidden.has(*tree));
        self.deltas.retain(|tree, _| !self.hidden.has(tree));
        let values = self.table.references().trees.iter().filter(|(tree, _)| self.hidden.has(**tree));
        self.summary.dropped_values = values.map(|(_, bytes)| bytes).sum();
        let TableSummary { bytes, dropped, .. } = &mut self.summary;
        *dropped = dropped.saturating_add(*bytes / wide(all) * wide(blocks)).min(*bytes);
        if self.hidden.keyspaces() >= DROPPED_KEYSPACES_MAX {
            *dropped = *bytes;
        }
    }

    pub fn group(&self) -> PartitionGroup {
        self.summary.group
    }

    pub fn age(&self) -> u64 {
        self.summary.age
    }

    /// A copy that serves reads, without the Merkle deltas.
    fn copy_for_reads(&self) -> OpenTable {
        OpenTable {
            table: self.table.clone(),
            summary: self.summary.clone(),
            trees: Vec::new(),
            sizes: Vec::new(),
            deltas: MerkleDeltas::default(),
            hidden: self.hidden.clone(),
            sequence_end: self.sequence_end,
        }
    }

    /// The size on disk, without the value tables.
    pub fn bytes(&self) -> u64 {
        self.summary.bytes
    }

    /// Whether a key is within the SSTable's range, and not dropped.
    pub fn covers(&self, key: &[u8]) -> bool {
        let (smallest, greatest) = self.table.range();
        smallest <= key && key <= greatest && !self.hidden.hides(key)
    }
}

/// The first and the last partition for which an SSTable has keys or Merkle deltas.
fn partitions_in(table: &TableMeta, deltas: &MerkleDeltas) -> RangeInclusive<PartitionId> {
    let partition_of = |key: &[u8]| PartitionId(key.first_chunk().copied().map_or(0, u16::from_be_bytes));
    let (smallest, greatest) = table.range();
    let of_deltas = || deltas.iter().map(|(tree, _)| tree.partition);
    of_deltas().fold(partition_of(smallest), Ord::min)..=of_deltas().fold(partition_of(greatest), Ord::max)
}

fn wide(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// A shard's SSTables.
#[derive(Debug, Default)]
pub(super) struct Tables {
    groups: BTreeMap<PartitionGroup, Vec<OpenTable>>,
}

impl Tables {
    /// Removes and adds SSTables, or changes nothing if an added one cannot be opened. `dropped` lists
    /// further trees to hide in the added SSTables of a group.
    pub fn replace(
        &mut self,
        removed: &[TableId],
        added: Vec<StoredTable>,
        dropped: impl Fn(PartitionGroup) -> Vec<TreeId>,
    ) -> Result<(), BadTable> {
        let open = |stored: StoredTable| {
            let StoredTable { id, group, age, bytes, data_bytes, obsoletes, pruned, dropped: hidden, meta } =
                stored;
            let mut table = TableMeta::open(id, meta)?;
            let deltas = table.take_deltas();
            let tree = |(id, delta): (TreeId, &MerkleDelta)| (id, delta.depth(), delta.total().keys);
            let trees = deltas.iter().map(tree).collect();
            let sizes = sizes::by_tree(&table, bytes, deltas.iter().map(|(tree, _)| tree));
            let keyspaces: BTreeSet<KeyspaceId> = sizes.iter().map(|(tree, _)| tree.keyspace).collect();
            let summary = TableSummary {
                id,
                group,
                partitions: partitions_in(&table, &deltas),
                keyspaces: keyspaces.into_iter().collect(),
                age,
                bytes,
                data_bytes,
                obsoletes,
                pruned,
                dropped: 0,
                coarse: false,
                values: table.references().tables.clone(),
                dropped_values: 0,
                released_markers: 0,
                awaits_repair: false,
            };
            let table = Arc::new(table);
            let mut open = OpenTable {
                table,
                summary,
                trees,
                sizes,
                deltas,
                hidden: DroppedTrees::default(),
                sequence_end: 0,
            };
            let hidden = DroppedTrees::of(hidden);
            open.drop_trees(hidden.iter(group).chain(dropped(group)));
            Ok((group, open))
        };
        let added: Vec<(PartitionGroup, OpenTable)> =
            added.into_iter().map(open).collect::<Result<_, _>>()?;
        let removed: BTreeSet<TableId> = removed.iter().copied().collect();
        let mut changed = BTreeSet::new();
        if !removed.is_empty() {
            for (group, tables) in &mut self.groups {
                if tables.extract_if(.., |open| removed.contains(&open.table.id())).count() > 0 {
                    changed.insert(*group);
                }
            }
        }
        for (group, open) in added {
            self.groups.entry(group).or_default().push(open);
            changed.insert(group);
        }
        changed.into_iter().for_each(|group| arrange(self.in_group_mut(group)));
        self.groups.retain(|_, tables| !tables.is_empty());
        Ok(())
    }

    /// A copy of the SSTables of some groups. It serves reads, but has no Merkle deltas.
    pub fn copy_for_reads(&self, groups: &BTreeSet<PartitionGroup>) -> Tables {
        let copy = |group: &PartitionGroup| {
            (*group, self.in_group(*group).iter().map(OpenTable::copy_for_reads).collect())
        };
        Tables { groups: groups.iter().map(copy).collect() }
    }

    /// All SSTables.
    pub fn iter(&self) -> impl Iterator<Item = &TableMeta> {
        self.groups.values().flatten().map(|open| &*open.table)
    }

    /// The first position at or after `key` in a block that an index lists. `listed` returns the separator of
    /// an SSTable's first such block.
    pub fn first_listed<'a>(
        &'a self,
        key: &[u8],
        listed: impl Fn(&'a TableMeta) -> Option<&'a [u8]>,
    ) -> Option<Bytes> {
        let from = group_of_key(key).unwrap_or_default();
        let groups = self.groups.range(from..);
        // Groups are in key order.
        groups
            .filter_map(|(_, tables)| tables.iter().filter_map(|open| listed(&open.table)).min())
            .map(|found| Bytes::copy_from_slice(if found > key { found } else { key }))
            .next()
    }

    /// The SSTable with this ID.
    pub fn get(&self, table: TableId) -> Option<&OpenTable> {
        self.groups.values().flatten().find(|open| open.table.id() == table)
    }

    /// The SSTables of a key's group, newest first.
    pub fn of(&self, key: &[u8]) -> &[OpenTable] {
        group_of_key(key).and_then(|group| self.groups.get(&group)).map_or(&[], Vec::as_slice)
    }

    /// The newest SSTable that covers a key, and whose Bloom filter admits it.
    pub fn newest_admitting<'a>(&'a self, key: &'a [u8]) -> Option<&'a OpenTable> {
        covering(self.of(key), key, 0).map(|(_, open)| open).find(|open| open.table.may_contain(key))
    }

    pub fn in_group(&self, group: PartitionGroup) -> &[OpenTable] {
        self.groups.get(&group).map_or(&[], Vec::as_slice)
    }

    pub(super) fn in_group_mut(&mut self, group: PartitionGroup) -> &mut [OpenTable] {
        self.groups.get_mut(&group).map_or(&mut [], Vec::as_mut_slice)
    }

    /// Hides trees in all current SSTables.
    pub fn drop_trees(&mut self, in_group: impl Fn(PartitionGroup) -> Vec<TreeId>) {
        for (group, tables) in &mut self.groups {
            let dropped = in_group(*group);
            if !dropped.is_empty() {
                tables.iter_mut().for_each(|open| open.drop_trees(dropped.iter().copied()));
            }
        }
    }

    /// The Merkle trees for which a group's SSTables have deltas.
    pub fn trees_of(&self, group: PartitionGroup) -> BTreeSet<TreeId> {
        self.in_group(group).iter().flat_map(|open| &open.trees).map(|(id, ..)| *id).collect()
    }

    /// Whether an SSTable may have an entry that changes a key of a tree. Its own deltas do not tell, since
    /// they omit contexts and may cancel out. Only a tree without a delta in the whole group is ruled out.
    pub fn may_change(&self, open: &OpenTable, tree: TreeId) -> bool {
        // A tree that has only purge markers has no delta, but its feed depends on them (I-287).
        if open.table.lsns().highest_of(tree) != Lsn::NONE && !open.hidden.has(tree) {
            return true;
        }
        let mut deltas = self.in_group(open.group()).iter().flat_map(|other| &other.trees);
        deltas.any(|(changed, ..)| *changed == tree)
    }

    /// The greatest depth that all SSTable deltas of a tree support.
    pub fn depth_of(&self, id: TreeId) -> u8 {
        let changed = self.in_group(group_of(id.partition)).iter().flat_map(|open| &open.trees);
        changed.filter(|(other, ..)| *other == id).map(|(_, depth, _)| *depth).min().unwrap_or(DEPTH_MAX)
    }

    /// Applies the retained deltas to a tree. These are all of its deltas if the tree is deeper than before.
    pub fn add_to(&self, id: TreeId, tree: &mut MerkleTree) {
        for delta in self.in_group(group_of(id.partition)).iter().filter_map(|open| open.deltas.of(id)) {
            tree.apply(delta);
        }
    }

    /// The memory used by retained deltas.
    pub fn leaf_bytes(&self) -> usize {
        self.groups.values().flatten().map(|open| open.deltas.bytes()).sum()
    }

    /// An estimate of the memory that the disk uses to locate the chunks of the SSTables and their values.
    pub fn row_map_bytes(&self) -> usize {
        let data_bytes: u64 = self.groups.values().flatten().map(|open| open.summary.data_bytes).sum();
        usize::try_from(data_bytes / DATA_BYTES_PER_ROW_MAP_BYTE).unwrap_or(usize::MAX)
    }

    /// The memory used by indexes and Bloom filters.
    pub fn index_bytes(&self) -> usize {
        self.groups.values().flatten().map(|open| open.table.index_bytes()).sum()
    }

    /// The estimated bytes on disk of each keyspace that has any.
    pub fn keyspace_bytes(&self) -> BTreeMap<KeyspaceId, u64> {
        let mut sums: BTreeMap<KeyspaceId, u64> = BTreeMap::new();
        for (tree, bytes) in self.groups.values().flatten().flat_map(|open| &open.sizes) {
            let sum = sums.entry(tree.keyspace).or_default();
            *sum = sum.saturating_add(*bytes);
        }
        sums
    }

    /// The number of keys per tree in a group's SSTables.
    fn keys_of(&self, group: PartitionGroup) -> BTreeMap<TreeId, i64> {
        let mut keys = BTreeMap::new();
        for (id, _, more) in self.in_group(group).iter().flat_map(|open| &open.trees) {
            *keys.entry(*id).or_default() += *more;
        }
        keys
    }

    /// The statistics from which compactions are chosen.
    pub fn summaries(
        &self,
        horizons: &FeedHorizons,
        awaits_repair: impl Fn(PartitionGroup, u64) -> bool,
    ) -> Arc<[TableSummary]> {
        let of_group = |(group, tables): (&PartitionGroup, &Vec<OpenTable>)| -> Vec<TableSummary> {
            let keys = self.keys_of(*group);
            let coarse = |(id, depth, _): &(TreeId, u8, i64)| {
                is_too_coarse(*depth, count(keys.get(id).copied().unwrap_or_default()))
            };
            // Only a merge with the oldest run omits markers, and a damaged group cannot have one.
            let oldest =
                if awaits_repair(*group, 0) { None } else { tables.iter().map(OpenTable::age).min() };
            let released = |open: &OpenTable| open.table.lsns().released_marker_bytes(horizons);
            let summary = |open: &OpenTable| TableSummary {
                released_markers: if Some(open.age()) == oldest { released(open) } else { 0 },
                coarse: open.trees.iter().any(coarse),
                awaits_repair: awaits_repair(*group, open.age()),
                ..open.summary.clone()
            };
            tables.iter().map(summary).collect()
        };
        self.groups.iter().flat_map(of_group).collect()
    }
}
