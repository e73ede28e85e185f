//! Estimates the share of each Merkle tree in an SSTable's size, from its block index.
//!
//! Invariant: the shares add up to at most the SSTable and the values that it references. Deliberately
//! absent: exact sizes, which the writer would have to store in a new table format.

use super::wide;
use crate::merkle_deltas::{end_of_tree, prefix_of};
use crate::table::TableMeta;
use crate::table::chunk::CHUNK_BYTES;
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use core::ops::Range;

/// A chunk weighs this much, and a tree within a single block weighs 1.
const CHUNK_WEIGHT: u64 = 16;

/// The bytes of each of `trees` that has keys in an SSTable of `table_bytes`, and of its values. The trees
/// are in key order.
pub(super) fn by_tree(
    table: &TableMeta,
    table_bytes: u64,
    trees: impl Iterator<Item = TreeId>,
) -> Vec<(TreeId, u64)> {
    let mut weights: Vec<(TreeId, u64)> = Vec::new();
    let mut start = 0;
    for tree in trees {
        let Some(weight) = weight(table, tree) else { continue };
        // A large entry is one block of many chunks. Its separator may precede the first key of its tree.
        let end = table.position_after(&end_of_tree(tree));
        weights.push((tree, weight + further_chunks(table, table_bytes, start..end) * CHUNK_WEIGHT));
        start = end;
    }
    let total: u64 = weights.iter().map(|(_, weight)| weight).sum();
    let share = |(tree, weight): (TreeId, u64)| (tree, table_bytes.saturating_mul(weight) / total.max(1));
    let values = table.references().trees.iter().map(|(tree, bytes)| (*tree, *bytes));
    weights.into_iter().map(share).chain(values).collect()
}

/// The weight of a tree if each block had one chunk. `None` if no block can contain the tree's keys.
fn weight(table: &TableMeta, tree: TreeId) -> Option<u64> {
    // Neighbours share their first and last blocks. Counting only the boundaries between a tree's blocks
    // keeps a small keyspace from getting a whole block in each partition.
    let boundaries = table.blocks_between(&prefix_of(tree), &end_of_tree(tree)).checked_sub(1)?;
    Some(wide(boundaries) * CHUNK_WEIGHT + 1)
}

/// The number of chunks beyond the first of each block at some index positions.
fn further_chunks(table: &TableMeta, table_bytes: u64, positions: Range<usize>) -> u64 {
    // The index does not tell where the last block ends, but no chunk is larger than `CHUNK_BYTES`.
    let last_block = table.block_count().checked_sub(1).and_then(|last| table.block_at(last)).unwrap_or(0);
    let chunks = (table_bytes / wide(CHUNK_BYTES)).max(u64::from(last_block) + 1);
    let first_chunk = |position| table.block_at(position).map_or(chunks, u64::from);
    let within = first_chunk(positions.end).saturating_sub(first_chunk(positions.start));
    within.saturating_sub(wide(positions.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merkle_deltas::MerkleDeltas;
    use crate::table::TableEncoder;
    use alloc::sync::Arc;
    use alloc::vec;
    use anser_machine::{TableId, TableIndexes};
    use anser_model::{KeyspaceId, PartitionId};

    /// The estimated and the true bytes of two keyspaces, each with so many values of a length per partition.
    fn sizes(partitions: u16, values: [(u32, usize); 2]) -> [(u64, u64); 2] {
        let keyspaces = [KeyspaceId(1), KeyspaceId(2)];
        let in_partition = |partition| keyspaces.map(|keyspace| TreeId { partition, keyspace });
        let trees = Vec::from_iter((0..partitions).map(PartitionId).flat_map(in_partition));
        let mut encoder = TableEncoder::new(TableId(1), TableIndexes::Dense, Arc::new(keyspaces.into()));
        for (tree, (count, length)) in trees.iter().zip(values.into_iter().cycle()) {
            for number in 0..count {
                encoder.push(&[&prefix_of(*tree)[..], &number.to_be_bytes()].concat(), &vec![0; length]);
            }
        }
        let finished = encoder.finish(&MerkleDeltas::default());
        let table_bytes = finished.chunks.iter().map(|chunk| wide(chunk.len())).sum();
        let table = TableMeta::open(TableId(1), finished.meta).unwrap();
        let shares = by_tree(&table, table_bytes, trees.into_iter());
        [0, 1].map(|at| {
            let own = shares.iter().filter(|(tree, _)| tree.keyspace == keyspaces[at]);
            let (count, length) = values[at];
            (own.map(|(_, bytes)| bytes).sum(), u64::from(partitions) * u64::from(count) * wide(length))
        })
    }

    #[test]
    fn keyspace_of_small_values_is_not_charged_for_the_large_ones_of_its_neighbour() {
        let small = (1000, 100);
        for partitions in [1, 8] {
            for large in [(1, 1 << 20), (3, 1 << 20), (50, 20_000)] {
                for values in [[small, large], [large, small]] {
                    for (estimate, bytes) in sizes(partitions, values) {
                        assert!(estimate.abs_diff(bytes) < bytes / 3, "{estimate} for {bytes} of {values:?}");
                    }
                }
            }
        }
    }
}
