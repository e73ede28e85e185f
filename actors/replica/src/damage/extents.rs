//! Decides which holes some damage opens.
//!
//! Invariant: the keys of one hole have the same sources. Otherwise a keyspace that lacks sources would keep
//! the hole of another open, and could thereby fail the move that brings those sources.

use crate::shard::assignment::ShardAssignment;
use crate::shard::{LostKeys, Shard};
use crate::span;
use alloc::vec::Vec;
use anser_machine::Lsn;
use anser_model::merkle::TreeId;
use anser_proto::replicate::{KEY_HASHES_MAX, KeySet, KeySpan};
use anser_storage::{DamageExtent, partitions_of};

/// Up to this many scattered parts get a hole each, so that few scans cross one.
const SEPARATE_HOLES_MAX: usize = 64;

/// The holes for the `keys` of a damaged part, or `None` if it must not open any.
pub(super) fn of_damage(shard: &Shard, extent: &DamageExtent, keys: &KeySet) -> Option<Vec<LostKeys>> {
    if !shard.has_tables() || shard.log.is_closed() {
        return None;
    }
    let ring = shard.assignment.as_ref()?;
    let partitions =
        partitions_of(extent.table.group).filter(|at| ring.has_partition(*at) && shard.config.owns(*at));
    let lost = |partition| match &extent.keys {
        Some(keys) => span::within(partition, &keys.start, Some(&keys.end)),
        None => span::of_partition(partition),
    };
    let spans = partitions.map(lost).filter(|keys| !span::is_empty(keys));
    let first_tree =
        extent.keys.as_ref().and_then(|keys| span::position_of(&keys.start)).map(|(tree, _)| tree);
    // A block that crosses partitions spans every keyspace, but has keys of few. For a sole replica, a
    // needless hole would need an operator.
    let is_affected = |tree: TreeId| match ring.is_sole_replica(tree) {
        _ if shard.engine.has_dropped(&extent.table, tree) => false,
        _ if first_tree == Some(tree) => true,
        true => shard.engine.may_change(&extent.table, tree),
        // A tree with only purge markers has no Merkle tree after a restart, but its feed needs them.
        false if shard.engine.highest_lsn(tree) != Lsn::NONE => true,
        false => extent.table.is_index_lost || shard.merkle_tree(tree).is_some(),
    };
    let parts: Vec<LostKeys> = spans.flat_map(|span| by_tree(ring, span, keys, is_affected)).collect();
    (!parts.is_empty()).then_some(parts)
}

/// One hole for each affected tree of a span. Without any, one without keys still leads to a repair.
pub(super) fn by_tree(
    ring: &ShardAssignment,
    whole: KeySpan,
    keys: &KeySet,
    is_affected: impl Fn(TreeId) -> bool,
) -> Vec<LostKeys> {
    let mut parts = Vec::new();
    for tree in ring.all_trees_of(whole.partition) {
        let span = span::intersection(span::of_tree(tree), &whole);
        if !span::is_empty(&span) && is_affected(tree) {
            parts.push(LostKeys { span, keys: keys.clone() });
        }
    }
    if parts.is_empty() {
        parts.push(LostKeys { span: whole, keys: KeySet::none() });
    }
    parts
}

/// Joins the adjacent parts of each tree, and scattered ones too if they are many together with the shard's
/// `other_holes`. No key is added.
pub(super) fn joined(mut parts: Vec<LostKeys>, other_holes: usize) -> Vec<LostKeys> {
    parts.sort_unstable_by(|one, other| one.span.cmp(&other.span));
    let are_many = parts.len() + other_holes > SEPARATE_HOLES_MAX;
    let kind = |part: &LostKeys| {
        let tree = span::position_of(&part.span.from).map(|(tree, _)| tree);
        (part.span.partition, tree, part.keys.is_all(), part.keys.is_empty())
    };
    let mut holes = Vec::new();
    let mut parts = parts.into_iter().peekable();
    while let Some(mut hole) = parts.next() {
        let mut hashes: Vec<u64> = hole.keys.hashes().collect();
        // Without hashes, the gap between two parts would be refused too.
        let bridges_gaps = are_many && !hole.keys.is_all();
        while let Some(part) = parts.next_if(|part| {
            kind(part) == kind(&hole)
                && (bridges_gaps || part.span.from <= hole.span.to)
                && hashes.len() + part.keys.listed() <= KEY_HASHES_MAX
        }) {
            hashes.extend(part.keys.hashes());
            hole.span.to = hole.span.to.max(part.span.to);
        }
        if !hole.keys.is_all() {
            hole.keys = hashes.into_iter().collect();
        }
        holes.push(hole);
    }
    holes
}
