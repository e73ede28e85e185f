//! Reads the status slot of a stopped node.

use super::holes::Holes;
use super::slot::Slot;
use alloc::collections::BTreeSet;
use anser_model::PartitionId;

/// The partitions that a status slot lists as lost, or with a hole; `None` if the slot is invalid.
pub fn incomplete_partitions(status_slot: &[u8]) -> Option<BTreeSet<PartitionId>> {
    let slot = Slot::decode(status_slot)?;
    let mut partitions = slot.replicas.content.lost;
    let holes = Holes::restored(slot.holes, slot.keys, slot.accepted);
    partitions.extend(holes.unfilled().map(|(span, _)| span.partition));
    // Until its repair, a filled hole still hides the entries of keys that its sources had deleted.
    partitions.extend(holes.masks().iter().map(|mask| mask.span.partition));
    Some(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filled_hole_counts_until_its_repair() {
        let before_holes = b"\x04\x00\x00\x00\x01\x00\x00\x00\x00";
        let filled_hole = b"\x01\x11\x02ab\x01c\xac\x02\x01";
        let tables = b"\x01\xac\x02\x01\x09\x00\x00";
        let slot = [&before_holes[..], filled_hole, tables].concat();
        assert_eq!(incomplete_partitions(&slot), Some(BTreeSet::from([PartitionId(17)])));
    }
}
