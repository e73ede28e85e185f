//! Chooses the members to which a node pushes a record that it has adopted.
//!
//! In a small cluster, the proposer sends the record to every member. In a large one that would take it
//! seconds, so the members form a tree. Each node of the tree is the first of a range of members, and splits
//! the rest of that range among its children. Members are ordered by data centre, so few copies cross the
//! WAN.
//!
//! Deliberately absent: acknowledgements and retries. Every message carries its sender's ring version, so a
//! member that the tree misses pulls the record after its next probe.

use alloc::vec::Vec;
use anser_model::NodeId;
use anser_model::ring::{Record, RosterEntry};

/// The largest cluster in which the proposer sends a record to every member itself.
pub(super) const DIRECT_MEMBERS_MAX: usize = 32;
/// The number of children of a node of the tree.
const FANOUT: usize = 16;

/// The members to which `me` sends `record`: its children, and also those of the root if it is the proposer.
/// The children of a member that is not alive are included too.
pub(crate) fn recipients(
    record: &Record,
    me: NodeId,
    is_proposer: bool,
    is_alive: impl Fn(&NodeId) -> bool,
) -> Vec<NodeId> {
    let mut members: Vec<&RosterEntry> = record.roster.iter().collect();
    members.sort_by_key(|entry| &entry.dc);
    let members: Vec<NodeId> = members.iter().map(|entry| entry.member.node).collect();
    let mut recipients = Vec::new();
    // The ranges that remain to be split, and whether this node is responsible for them.
    let mut ranges = Vec::from([(members.as_slice(), is_proposer)]);
    while let Some((range, is_mine)) = ranges.pop() {
        let subtrees = range.chunks(range.len().div_ceil(FANOUT).max(1));
        for (child, rest) in subtrees.filter_map(<[NodeId]>::split_first) {
            recipients.extend((is_mine && *child != me).then_some(*child));
            ranges.push((rest, *child == me || is_mine && !is_alive(child)));
        }
    }
    recipients
}
