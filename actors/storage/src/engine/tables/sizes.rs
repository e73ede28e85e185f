//! Estimates the share of each Merkle tree in an SSTable's size, from its block index.
//!
//! Invariant: the shares add up to at most the SSTable and the values that it references. Deliberately
//! absent: exact sizes, which the writer would have to store in a new table format.

use super::wide;
use crate::merkle_deltas::{end_of_tree, prefix_of};
use crate::table::TableMeta;
use alloc::vec::Vec;
use anser_model::merkle::TreeId;

/// A block weighs this much, and a tree within a single block weighs 1.
const BLOCK_WEIGHT: u64 = 16;

/// The bytes of each of `trees` that has keys in an SSTable of `table_bytes`, and of its values.
pub(super) fn by_tree(
    table: &TableMeta,
    table_bytes: u64,
    trees: impl Iterator<Item = TreeId>,
) -> Vec<(TreeId, u64)> {
    let weights: Vec<(TreeId, u64)> = trees.filter_map(|tree| Some((tree, weight(table, tree)?))).collect();
    let total: u64 = weights.iter().map(|(_, weight)| weight).sum();
    let share = |(tree, weight): (TreeId, u64)| (tree, table_bytes.saturating_mul(weight) / total.max(1));
    let values = table.references().trees.iter().map(|(tree, bytes)| (*tree, *bytes));
    weights.into_iter().map(share).chain(values).collect()
}

/// `None` if no block can contain the tree's keys.
fn weight(table: &TableMeta, tree: TreeId) -> Option<u64> {
    // Neighbours share their first and last blocks. Counting only the boundaries between a tree's blocks
    // keeps a small keyspace from getting a whole block in each partition.
    let boundaries = table.blocks_between(&prefix_of(tree), &end_of_tree(tree)).checked_sub(1)?;
    Some(wide(boundaries) * BLOCK_WEIGHT + 1)
}
