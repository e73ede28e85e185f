//! Drop markers: manifest entries that hide the data of dropped Merkle trees until its space is reclaimed.
//!
//! A marker names the trees, the LSN up to which their log records are obsolete, and a number from the
//! sequence of SSTable IDs. The trees are obsolete in every older SSTable that has not been rewritten since.
//! The marker is removed with the last such SSTable and log record.
//!
//! Invariant: a tree is in at most one marker of its shard, the newest, so markers never outnumber trees.
//! Dropping an entire keyspace takes a few bytes, because evenly spaced partitions form one [`Stride`].

use super::{Manifest, TableEntry};
use crate::record;
use crate::store_key::{bit_of, group_of, partitions_of};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{GroupTrees, Lsn, PartitionGroup, StoredTable, TableId};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};
use serde::{Deserialize, Serialize};

/// An arithmetic sequence of partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stride {
    first: u16,
    step: u16,
    count: u16,
}

impl Stride {
    fn of(partition: u16) -> Stride {
        Stride { first: partition, step: 1, count: 1 }
    }

    /// Appends a greater partition if it continues the sequence, and returns whether it did.
    fn try_push(&mut self, partition: u16) -> bool {
        let step = partition.saturating_sub(self.last());
        if self.count > 1 && step != self.step {
            return false;
        }
        self.step = step;
        self.count = self.count.saturating_add(1);
        true
    }

    fn last(self) -> u16 {
        self.first.saturating_add(self.step.saturating_mul(self.count.saturating_sub(1)))
    }

    fn has(self, partition: u16) -> bool {
        let offset = partition.checked_sub(self.first);
        partition <= self.last() && offset.and_then(|offset| offset.checked_rem(self.step)) == Some(0)
    }

    fn partitions(self) -> impl Iterator<Item = u16> {
        (0..self.count).map(move |index| self.first.saturating_add(self.step.saturating_mul(index)))
    }
}

/// A compact set of Merkle trees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeSet(BTreeMap<KeyspaceId, Vec<Stride>>);

impl TreeSet {
    /// Builds a set from trees in ascending order.
    fn of(trees: impl IntoIterator<Item = TreeId>) -> TreeSet {
        let mut set = TreeSet::default();
        for TreeId { partition, keyspace } in trees {
            let strides = set.0.entry(keyspace).or_default();
            if !strides.last_mut().is_some_and(|stride| stride.try_push(partition.0)) {
                strides.push(Stride::of(partition.0));
            }
        }
        set
    }

    /// Whether the set contains a tree.
    pub fn has(&self, tree: TreeId) -> bool {
        self.0
            .get(&tree.keyspace)
            .is_some_and(|strides| strides.iter().any(|stride| stride.has(tree.partition.0)))
    }

    /// Iterates over the trees, by keyspace and then partition.
    pub fn iter(&self) -> impl Iterator<Item = TreeId> + '_ {
        let tree = |keyspace: KeyspaceId| {
            move |partition: u16| TreeId { partition: PartitionId(partition), keyspace }
        };
        self.0.iter().flat_map(move |(keyspace, strides)| {
            strides.iter().flat_map(|stride| stride.partitions()).map(tree(*keyspace))
        })
    }

    /// The set difference.
    fn without(&self, others: &BTreeSet<TreeId>) -> TreeSet {
        // `of` needs ascending order only within each keyspace.
        TreeSet::of(self.iter().filter(|tree| !others.contains(tree)))
    }
}

/// A drop marker: the trees of one drop request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropMarker {
    /// The shard that dropped the trees.
    pub shard: u32,
    /// The trees are obsolete in SSTables with a lower ID.
    pub number: u64,
    /// The trees' log records are obsolete up to this LSN.
    pub through: u64,
    /// The dropped trees.
    pub trees: TreeSet,
}

/// The drop markers of a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drops {
    marks: Vec<DropMarker>,
    /// For each compaction output, the marker number up to which it omits dropped data.
    clear: BTreeMap<u64, u64>,
}

impl Drops {
    /// Whether there are no markers.
    pub fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// The markers, oldest first.
    pub fn marks(&self) -> &[DropMarker] {
        &self.marks
    }

    /// The marker number up to which an SSTable contains no dropped data.
    fn clear_through(&self, table: &TableEntry) -> u64 {
        // An SSTable has the age of its newest data, and a flush omits everything dropped before it.
        self.clear.get(&table.id).copied().unwrap_or_default().max(table.age)
    }
}

impl Manifest {
    /// Adds a drop marker for a shard. `number` is an SSTable ID reserved for the marker; `through` and
    /// `is_log_done` come from [`DropTrees`](anser_machine::DiskRequest::DropTrees).
    pub fn drop_trees(
        &mut self,
        shard: u32,
        number: TableId,
        trees: &BTreeSet<TreeId>,
        through: Lsn,
        is_log_done: bool,
    ) {
        self.next_table = self.next_table.max(number.0.saturating_add(1));
        for marker in self.drops.marks.iter_mut().filter(|marker| marker.shard == shard) {
            if trees.iter().any(|tree| marker.trees.has(*tree)) {
                marker.trees = marker.trees.without(trees);
            }
        }
        let dropped = TreeSet::of(trees.iter().copied());
        self.drops.marks.push(DropMarker { shard, number: number.0, through: through.0, trees: dropped });
        let flushed = if is_log_done { through } else { Lsn(0) };
        self.install(shard, [], flushed);
    }

    /// The number of a shard's newest marker. A compaction that starts now applies all markers up to it.
    pub(crate) fn newest_drop(&self, shard: u32) -> u64 {
        let numbers =
            self.drops.marks.iter().filter(|marker| marker.shard == shard).map(|marker| marker.number);
        numbers.max().unwrap_or_default()
    }

    /// Records that an SSTable omits the data of all markers up to `through`.
    pub(super) fn note_clear(&mut self, table: TableId, through: u64) {
        if !self.drops.is_empty() {
            self.drops.clear.insert(table.0, through);
        }
    }

    /// The trees that are obsolete in an SSTable.
    pub fn dropped_in(&self, table: &TableEntry) -> GroupTrees {
        let mut dropped = GroupTrees::new();
        let clear = self.drops.clear_through(table);
        let marks =
            self.drops.marks.iter().filter(|marker| marker.shard == table.shard && marker.number > clear);
        for (keyspace, strides) in marks.flat_map(|marker| &marker.trees.0) {
            let has = |partition: &PartitionId| strides.iter().any(|stride| stride.has(partition.0));
            let bits = partitions_of(table.group).filter(has).fold(0, |bits, at| bits | bit_of(at));
            if bits != 0 {
                *dropped.entry(*keyspace).or_default() |= bits;
            }
        }
        dropped
    }

    /// Fills in [`StoredTable::dropped`] for SSTables that this manifest lists.
    pub fn fill_dropped(&self, tables: &mut [StoredTable]) {
        if self.drops.is_empty() {
            return;
        }
        for table in tables {
            let entry = self.tables.iter().find(|entry| entry.id == table.id.0);
            table.dropped = entry.map(|entry| self.dropped_in(entry)).unwrap_or_default();
        }
    }

    /// Whether a log record is obsolete because its tree was dropped later.
    pub fn is_dropped(&self, shard: u32, lsn: Lsn, bytes: &[u8]) -> bool {
        let mut marks =
            self.drops.marks.iter().filter(|marker| marker.shard == shard && lsn.0 <= marker.through);
        marks.any(|marker| record::tree_in(bytes).is_some_and(|tree| marker.trees.has(tree)))
    }

    /// Removes the markers that no SSTable or log record needs any more.
    pub(super) fn remove_unused_markers(&mut self) {
        if self.drops.is_empty() {
            return;
        }
        let listed: BTreeSet<u64> = self.tables.iter().map(|table| table.id).collect();
        self.drops.clear.retain(|table, _| listed.contains(table));
        // For each group, the lowest marker number that all its SSTables have applied.
        let mut oldest: BTreeMap<(u32, PartitionGroup), u64> = BTreeMap::new();
        for table in &self.tables {
            let clear = self.drops.clear_through(table);
            let lowest = oldest.entry((table.shard, table.group)).or_insert(clear);
            *lowest = clear.min(*lowest);
        }
        let flushed = &self.flushed;
        self.drops.marks.retain(|marker| {
            let is_in_table = |tree: TreeId| {
                let oldest = oldest.get(&(marker.shard, group_of(tree.partition)));
                oldest.is_some_and(|clear| *clear < marker.number)
            };
            let in_tables = marker.trees.iter().any(is_in_table);
            let in_log = flushed.get(&marker.shard).copied().unwrap_or_default() < marker.through;
            in_tables || (in_log && !marker.trees.0.is_empty())
        });
        if self.drops.is_empty() {
            self.drops.clear.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(partition: u16, keyspace: u32) -> TreeId {
        TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(keyspace) }
    }

    fn table(id: u64, group: PartitionGroup) -> TableEntry {
        TableEntry {
            id,
            shard: 1,
            group,
            age: id,
            data_bytes: 0,
            obsoletes: 0,
            pruned: id,
            may_lack: id,
            meta_at: 0,
            chunks: 1,
            bytes: 1,
            value_tables: [].into(),
            copy: None,
        }
    }

    fn with_tables(tables: &[(u64, PartitionGroup)]) -> Manifest {
        let tables: Vec<TableEntry> = tables.iter().map(|(id, group)| table(*id, *group)).collect();
        let mut manifest = Manifest::default();
        manifest.install(1, tables, Lsn(5));
        manifest
    }

    #[test]
    fn manifest_with_drop_markers_matches_golden_bytes() {
        let mut manifest = with_tables(&[(2, 0)]);
        let plain = manifest.encode();
        assert_eq!(plain.first(), Some(&3), "the released format");
        let trees = BTreeSet::from([tree(1, 300), tree(5, 300), tree(9, 300), tree(10, 300), tree(5, 2)]);
        manifest.drop_trees(1, TableId(3), &trees, Lsn(400), false);
        manifest.replace(&[TableId(2)], [TableEntry { id: 4, ..table(2, 0) }], 3);
        let bytes = manifest.encode();
        let fields = b"\x04\x00\x05\x00\x01\x01\x05\x01\x04\x01\x00\x02\x00\x00\x02\x02\x00\x01\x01\x00";
        let drops =
            b"\x01\x01\x03\x90\x03\x02\x02\x01\x05\x01\x01\xac\x02\x02\x01\x04\x03\x0a\x01\x01\x01\x04\x03";
        assert_eq!(bytes[..bytes.len() - 4], [&fields[..], drops].concat(), "{}", bytes.escape_ascii());
        assert_eq!(Manifest::decode(&bytes).as_ref(), Ok(&manifest));
        for at in 0..bytes.len() {
            assert!(Manifest::decode(&bytes[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn dropping_an_entire_keyspace_takes_few_bytes() {
        for shards in [1, 3, 16] {
            let mut manifest = with_tables(&[(2, 0)]);
            let plain = manifest.encode().len();
            let trees: BTreeSet<TreeId> = (0..32_768).step_by(shards).map(|at| tree(at, 9)).collect();
            manifest.drop_trees(1, TableId(3), &trees, Lsn(5), false);
            assert!(manifest.encode().len() < plain + 20, "{shards} shards");
            assert!(manifest.drops.marks()[0].trees.iter().eq(trees.iter().copied()));
            assert!(
                (0..32_768).all(
                    |at| manifest.drops.marks()[0].trees.has(tree(at, 9)) == trees.contains(&tree(at, 9))
                )
            );
        }
    }

    #[test]
    fn repeated_drops_of_a_tree_share_one_marker() {
        let mut manifest = with_tables(&[(2, 0)]);
        for number in 3..50 {
            manifest.drop_trees(
                1,
                TableId(number),
                &BTreeSet::from([tree(1, 1), tree(2, 1)]),
                Lsn(number),
                false,
            );
            manifest.drop_trees(2, TableId(number), &BTreeSet::from([tree(1, 1)]), Lsn(number), false);
        }
        assert_eq!(manifest.drops.marks().len(), 2, "one per shard");
        manifest.drop_trees(1, TableId(50), &BTreeSet::from([tree(2, 1)]), Lsn(50), false);
        let of_first = manifest.drops.marks().iter().filter(|marker| marker.shard == 1);
        assert_eq!(of_first.map(|marker| marker.trees.iter().count()).collect::<Vec<_>>(), [1, 1]);
        assert_eq!(manifest.next_table, 51, "new SSTables are numbered after the marker");
    }

    #[test]
    fn marker_ends_with_the_last_sstable_and_log_record_that_need_it() {
        let mut manifest = with_tables(&[(2, 0), (3, 1), (4, 0)]);
        manifest.drop_trees(1, TableId(5), &BTreeSet::from([tree(1, 1)]), Lsn(9), false);
        let hidden = |manifest: &Manifest, id| {
            let entry = manifest.tables.iter().find(|table| table.id == id).unwrap();
            manifest.dropped_in(entry)
        };
        assert_eq!(hidden(&manifest, 2), GroupTrees::from([(KeyspaceId(1), 2)]));
        assert_eq!(hidden(&manifest, 3), GroupTrees::new(), "another group");
        manifest.install(1, [table(6, 0)], Lsn(8));
        assert_eq!(hidden(&manifest, 6), GroupTrees::new(), "written after the drop");
        // The first compaction started after the drop, the second before it.
        manifest.replace(&[TableId(2)], [TableEntry { id: 7, ..table(2, 0) }], 5);
        manifest.replace(&[TableId(4)], [TableEntry { id: 8, ..table(4, 0) }], 0);
        assert_eq!([hidden(&manifest, 7), hidden(&manifest, 8)].map(|hidden| hidden.len()), [0, 1]);
        manifest.install(1, [], Lsn(9));
        assert!(!manifest.drops.is_empty(), "an SSTable still needs the marker");
        let mut wiped = manifest.clone();
        wiped.wipe(1, 0);
        manifest.replace(&[TableId(8)], [], 5);
        assert_eq!(
            [&manifest, &wiped].map(|manifest| manifest.drops.clone()),
            [Drops::default(), Drops::default()]
        );
    }
}
