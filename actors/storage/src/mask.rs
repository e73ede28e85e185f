//! Decides which entries a hole hides, for lookups, scans and repairs alike.
//!
//! Invariant (I-142): a key that may have lost an entry reads as absent, unless a newer SSTable or a memtable
//! has it. Older SSTables are not consulted, since the lost entry may have been the marker with which
//! tombstone GC purged theirs. Keys that the hole's hashes or the Bloom filter rule out are unaffected.

use crate::merkle_deltas::tree_of;
use crate::store_key::hash_of_key;
use crate::table::{Stored, TableMeta};
use anser_machine::{DamagedTable, HoleMask, TableId};

/// The masks of the holes in which a key may have lost an entry. `masks` must be in the order of their
/// partitions, and `table_of` returns the metadata of an open SSTable.
pub(crate) fn masks_of<'a>(
    masks: &'a [HoleMask],
    key: &'a [u8],
    table_of: impl Fn(TableId) -> Option<&'a TableMeta>,
) -> impl Iterator<Item = &'a HoleMask> {
    let partition = tree_of(key).map(|(tree, _)| tree.partition);
    let first = masks.partition_point(|mask| Some(mask.span.partition) < partition);
    let of_partition =
        masks.iter().skip(first).take_while(move |mask| Some(mask.span.partition) == partition);
    of_partition.filter(move |mask| {
        let from: &[u8] = &mask.span.from;
        let to: &[u8] = &mask.span.to;
        (from..to).contains(&key)
            && mask.lost.contains(hash_of_key(key))
            && (!mask.uses_filter || table_of(mask.sstable).is_none_or(|table| table.may_contain(key)))
    })
}

/// Whether an entry of a damaged SSTable is a head whose value is in a bad block.
pub(crate) fn has_lost_value(damaged: &DamagedTable, entry: &Stored) -> bool {
    match entry {
        Stored::Head(head) => damaged.blocks.contains(&(head.location.table, head.location.block)),
        Stored::State(_) => false,
    }
}
