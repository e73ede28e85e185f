//! I-131: a replica gives up only the keys that a fault has destroyed. A bad block never costs a partition.
//!
//! I-202: damage to either an index or its copy costs no key, and the node writes that part again. Also
//! checked by `actors/storage/src/conformance/damage.rs`.

use crate::disk::{Block, Damage, Disk, position_of};
use crate::oracle::Oracle;
use anser_machine::DamagedTable;
use anser_model::PartitionId;
use anser_storage::hash_of_key;
use std::collections::BTreeSet;

/// Checks a partition that a node reports as lost.
pub(crate) fn check_partition(oracle: &Oracle, node: usize, partition: PartitionId) -> Result<(), String> {
    if oracle.attrition.wiped.contains(&(node, partition)) {
        return Ok(());
    }
    Err(format!("node {node} gives up all of partition {}, although its directory is in place", partition.0))
}

/// Checks the blocks that a shard no longer trusts.
pub(crate) fn check_blocks(disk: &Disk, blocks: &BTreeSet<Block>) -> Result<(), String> {
    match blocks.iter().find(|block| !disk.is_rotten(**block)) {
        None => Ok(()),
        Some(block) => Err(format!("{block:?} is given up, although it is intact")),
    }
}

/// Checks a store key that has entered a hole because of these SSTables. Unless the hole must use the
/// hashes of an index copy, any key in the range of a bad block passes.
pub(crate) fn check_key(
    disk: &Disk,
    damaged: &[DamagedTable],
    key: &[u8],
    must_use_hashes: bool,
) -> Result<(), String> {
    let bad = disk.blocks_of(damaged);
    let damage = disk.damage_of(&|block| bad.contains(&block));
    // A compaction may have replaced an SSTable just before its shard heard of the damage.
    let is_outdated = damaged.iter().any(|table| !disk.lists(table.id));
    let has_key = |damage: &Damage| {
        damage.span.contains(&position_of(key))
            && (!must_use_hashes || damage.keys.contains(hash_of_key(key)))
    };
    if is_outdated || damage.iter().any(has_key) {
        return Ok(());
    }
    Err(format!("key {key:x?} lies in a hole, but in none of the bad blocks {bad:?}"))
}

/// Checks a key that a node has refused as lost.
pub(crate) fn check_refusal(oracle: &Oracle, node: usize, slot: usize) -> Result<(), String> {
    if oracle.is_missing(node, slot) {
        return Ok(());
    }
    Err(format!("node {node} refuses key {slot}, which no fault has destroyed"))
}
