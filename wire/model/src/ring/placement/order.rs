//! The preference order within each replica set, which determines the replica that is tried first.
//!
//! Data centres rotate by partition. Within one, the leader is the member that has led least often relative
//! to its replica count. The order moves no data, so it is recomputed with every placement.

use super::assign::Block;
use crate::id::mix64;
use alloc::vec::Vec;

/// A member's replica count, and how often it leads its data centre's block: in replica sets where that block
/// comes first, and in other replica sets.
#[derive(Clone, Copy, Default)]
struct Leads {
    holds: u64,
    first: u64,
    later: u64,
}

/// Combines the blocks of all data centres into replica sets in preference order. Returns the replica set
/// width and the concatenated replica sets.
pub(super) fn in_preference(blocks: &[Block], partitions: u16) -> (u16, Vec<u16>) {
    let width: u16 = blocks.iter().map(|block| block.width).sum();
    let indices = blocks.iter().flat_map(|block| block.sets.iter().flatten());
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
    let mut sets = Vec::with_capacity(usize::from(width) * usize::from(partitions));
    for partition in 0..partitions {
        let rotation = usize::from(partition) % blocks.len().max(1);
        let (later, first) = blocks.split_at_checked(rotation).unwrap_or((blocks, &[]));
        for (nth, block) in first.iter().chain(later).enumerate() {
            let Some(set) = block.sets.get(usize::from(partition)) else { continue };
            sets.extend(leader_first(set, partition, nth == 0, &mut leads));
        }
    }
    (width, sets)
}

/// A block's part of a replica set: its leader, then the rest in a partition-specific pseudo-random order.
fn leader_first(set: &[u16], partition: u16, first: bool, leads: &mut [Leads]) -> Vec<u16> {
    let tie = |index: &u16| mix64(u64::from(*index) << 16 | u64::from(partition));
    let mut set = set.to_vec();
    set.sort_by_key(tie);
    let load = |index: u16| {
        let lead = leads.get(usize::from(index)).copied().unwrap_or_default();
        ((if first { lead.first } else { lead.later }) << 32) / lead.holds.max(1)
    };
    let leader = set.iter().enumerate().min_by_key(|(_, index)| load(**index)).map(|(at, _)| at);
    if let Some(at) = leader {
        if let Some(front) = set.get_mut(..=at) {
            front.rotate_right(1);
        }
        let lead = set.first().and_then(|index| leads.get_mut(usize::from(*index)));
        if let Some(lead) = lead {
            *(if first { &mut lead.first } else { &mut lead.later }) += 1;
        }
    }
    set
}
