//! Reads the status slot of a stopped node.

use super::holes::Holes;
use super::slot::Slot;
use alloc::collections::BTreeSet;
use anser_model::PartitionId;

/// The partitions that a status slot lists as lost, or with an open hole; `None` if the slot is invalid.
pub fn incomplete_partitions(status_slot: &[u8]) -> Option<BTreeSet<PartitionId>> {
    let slot = Slot::decode(status_slot)?;
    let mut partitions = slot.replicas.content.lost;
    partitions.extend(Holes::restored(slot.holes, slot.keys).unfilled().map(|(span, _)| span.partition));
    Some(partitions)
}
