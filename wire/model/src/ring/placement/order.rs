//! The preference order within each replica set, which determines the replica that is tried first.
//!
//! Data centres rotate by partition. Within one, the leader is the member that has led least often relative
//! to its replica count. The order moves no data, so it is recomputed with every placement.

use super::assign::Block;
use crate::id::mix64;
use alloc::vec::Vec;

/// A member's replica count, and how often it leads its data centre's block: in rows where that block comes
/// first, and in other rows.
#[derive(Clone, Copy, Default)]
struct Leads {
    holds: u64,
    first: u64,
    later: u64,
}

/// Combines the blocks of all data centres into rows in preference order. Returns the row width and the
/// concatenated rows.
pub(super) fn in_preference(blocks: &[Block], partitions: u16) -> (u16, Vec<u16>) {
    let width: u16 = blocks.iter().map(|block| block.width).sum();
    let indices = blocks.iter().flat_map(|block| block.rows.iter().flatten());
    let mut leads: Vec<Leads> = Vec::new();
    for index in indices {
        let at = usize::from(*index);
        if leads.len() <= at {
            leads.resize(at + 1, Leads::default());
        }
        if let Some(lead) = leads.get_mut(at) {
            lead.holds += 1;
        }
    }
    let mut rows = Vec::with_capacity(usize::from(width) * usize::from(partitions));
    for partition in 0..partitions {
        let rotation = usize::from(partition) % blocks.len().max(1);
        let (later, first) = blocks.split_at_checked(rotation).unwrap_or((blocks, &[]));
        for (nth, block) in first.iter().chain(later).enumerate() {
            let Some(row) = block.rows.get(usize::from(partition)) else { continue };
            rows.extend(leader_first(row, partition, nth == 0, &mut leads));
        }
    }
    (width, rows)
}

/// A block's row with its leader first, and the rest in a partition-specific pseudo-random order.
fn leader_first(row: &[u16], partition: u16, first: bool, leads: &mut [Leads]) -> Vec<u16> {
    let tie = |index: &u16| mix64(u64::from(*index) << 16 | u64::from(partition));
    let mut row = row.to_vec();
    row.sort_by_key(tie);
    let load = |index: u16| {
        let lead = leads.get(usize::from(index)).copied().unwrap_or_default();
        ((if first { lead.first } else { lead.later }) << 32) / lead.holds.max(1)
    };
    let leader = row.iter().enumerate().min_by_key(|(_, index)| load(**index)).map(|(at, _)| at);
    if let Some(at) = leader {
        if let Some(front) = row.get_mut(..=at) {
            front.rotate_right(1);
        }
        let lead = row.first().and_then(|index| leads.get_mut(usize::from(*index)));
        if let Some(lead) = lead {
            *(if first { &mut lead.first } else { &mut lead.later }) += 1;
        }
    }
    row
}
