//! Opens a hole for each corrupt part of an SSTable, and closes it after the repair. Nothing is wiped: a
//! transfer fills the hole by ordinary merging, and the rest of the partition keeps serving.
//!
//! Invariant (I-141): a hole is in the status slot before any state that was merged without its keys is in
//! the log or in an SSTable. The shard then writes under a new instance ID and new writer IDs.
//!
//! Invariant: no hole opens in a sole replica, since nothing could fill it. The requests that hit the
//! corruption are refused instead.

use crate::shard::{Shard, ShardNotice};
use crate::span;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedTable, Outbox, Repair, StoredTable, TableId};
use anser_proto::Refusal;
use anser_proto::replicate::KeySpan;
use anser_storage::{DamageExtent, partitions_of};

/// An SSTable with more bad blocks counts as lost entirely, which bounds the status slot.
const BAD_BLOCKS_MAX: usize = 256;

/// Responds to corrupt parts of SSTables. Returns whether lookups now avoid all of them.
#[must_use]
pub(crate) fn on_corruption(shard: &mut Shard, damage: &[Damage], out: &mut Outbox) -> bool {
    let extents = damage.iter().filter_map(|damage| shard.engine.extent_of(damage)).collect();
    open(shard, extents, out)
}

/// The holes that some damage would open, or `None` if it must not open any.
///
/// The keys of one hole have the same sources. Otherwise a keyspace that lacks sources would keep the hole of
/// another open, and could thereby fail the move that brings those sources.
pub(super) fn spans_of(shard: &Shard, extent: &DamageExtent) -> Option<Vec<KeySpan>> {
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
    let boundaries = ring.replication_boundaries();
    let spans = partitions.map(lost).filter(|keys| !span::is_empty(keys));
    let spans: Vec<KeySpan> = spans.flat_map(|keys| span::split(keys, &boundaries)).collect();
    let has_sole_replica = |keys: &KeySpan| ring.trees_in(keys).any(|tree| ring.is_sole_replica(tree));
    if spans.is_empty() || spans.iter().any(has_sole_replica) {
        return None;
    }
    Some(spans)
}

/// Opens the holes of some damage. Returns whether all of it is recorded now.
pub(super) fn open(shard: &mut Shard, extents: Vec<DamageExtent>, out: &mut Outbox) -> bool {
    let mut is_recorded = true;
    let mut partitions = BTreeSet::new();
    for mut extent in extents {
        let known = shard.status.holes.damage_of(extent.table.id);
        if known.is_some_and(|known| includes(known, &extent.table)) {
            continue;
        }
        if known.is_some_and(|known| known.blocks.len() >= BAD_BLOCKS_MAX) {
            let table = DamagedTable { is_index_lost: true, blocks: BTreeSet::new(), ..extent.table };
            extent = DamageExtent { table, keys: None };
        }
        match spans_of(shard, &extent) {
            Some(spans) => {
                partitions.extend(spans.iter().map(|keys| keys.partition));
                shard.status.open_holes(extent.table, spans);
            }
            None => is_recorded = false,
        }
    }
    if !partitions.is_empty() {
        shard.announce_loss(|partition| partitions.contains(&partition), out);
        apply_damage(shard, out);
    }
    is_recorded
}

fn includes(known: &DamagedTable, found: &DamagedTable) -> bool {
    known.is_index_lost || (!found.is_index_lost && found.blocks.is_subset(&known.blocks))
}

/// Tells the engine which SSTables are damaged. Repairs that started earlier no longer close their holes.
pub(super) fn apply_damage(shard: &mut Shard, out: &mut Outbox) {
    shard.engine.set_damaged(shard.status.holes.damaged_tables().cloned().collect());
    shard.status.holes.ticket = Some(shard.ids.ticket());
    shard.flush_if_due(out);
    shard.reports.storage(&shard.engine, out);
    shard.notify(ShardNotice::StatusChanged);
}

/// A compaction has replaced some SSTables. If one was damaged, the compaction had read its bad blocks before
/// they failed, or without error. The output is verified, but its holes must still be filled and closed.
pub(crate) fn on_tables_removed(shard: &mut Shard, removed: &[TableId], out: &mut Outbox) {
    if shard.has_tables() && shard.status.holes.forget_tables(|table| removed.contains(&table)) {
        apply_damage(shard, out);
    }
}

/// A repair has ended. `tables` are the SSTables that its group has now.
pub(crate) fn on_repaired(shard: &mut Shard, repair: &Repair, tables: Vec<StoredTable>, out: &mut Outbox) {
    if !shard.has_tables() {
        return;
    }
    if shard.engine.repaired(repair.sstable, repair.group, tables).is_err() {
        return shard.stop(Refusal::DiskFailed, out);
    }
    if shard.status.holes.ticket == Some(repair.ticket) {
        shard.status.holes.close(repair.sstable);
        shard.status.save_if_due(out);
    } else {
        on_tables_removed(shard, &[repair.sstable], out);
    }
    shard.reports.storage(&shard.engine, out);
    shard.notify(ShardNotice::TreesRebuilt);
    shard.notify(ShardNotice::StatusChanged);
}
