//! Opens a hole for each corrupt part of an SSTable, and closes it after the repair. Nothing is wiped: a
//! transfer fills the hole by ordinary merging, and the rest of the partition keeps serving.
//!
//! Invariant (I-141): a hole is in the status slot before any state that was merged without its keys is in
//! the log or in an SSTable. The shard then writes under a new instance ID and new writer IDs.

use super::extents;
use crate::shard::{LostKeys, Shard, ShardNotice};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedTable, FetchId, HoleCause, Outbox, Repair, StoredTable, TableId};
use anser_proto::Refusal;
use anser_proto::replicate::KeySet;
use anser_storage::DamageExtent;

/// An SSTable with more bad blocks counts as lost entirely, which bounds the status slot.
const BAD_BLOCKS_MAX: usize = 256;
/// That applies only to a shard with this many bad blocks, which are sixteen full volumes. Tests cannot
/// afford that many.
const SHARD_BAD_BLOCKS_MAX: usize = if cfg!(test) { 1 << 10 } else { 1 << 18 };

/// A damaged part, and the keys that it had within its extent.
pub(crate) struct LostPart {
    pub extent: DamageExtent,
    pub keys: KeySet,
}

/// Responds to corrupt parts of SSTables. Returns whether lookups now avoid all of them. They do not yet if a
/// part waits in [`Shard::bad_blocks`].
#[must_use]
pub(crate) fn on_corruption(shard: &mut Shard, damage: &[Damage], out: &mut Outbox) -> bool {
    let mut is_recorded = true;
    let mut parts = Vec::new();
    for damage in damage {
        let Some(extent) = shard.engine.extent_of(damage) else { continue };
        match extent.keys.clone() {
            _ if shard.status.holes.includes(&extent.table) => {}
            Some(_) if extents::of_damage(shard, &extent, &KeySet::all()).is_none() => is_recorded = false,
            Some(range) => shard.bad_blocks.add(damage, range),
            None => parts.push(LostPart { extent, keys: KeySet::all() }),
        }
    }
    parts.extend(take_known_parts(shard, out));
    is_recorded &= !damage.iter().any(|damage| shard.bad_blocks.contains(damage));
    open(shard, parts, out) && is_recorded
}

/// Records the keys of some bad blocks, and opens their holes unless more are being read.
pub(crate) fn on_key_hashes(
    shard: &mut Shard,
    ticket: FetchId,
    hashes: BTreeMap<u32, Vec<u64>>,
    out: &mut Outbox,
) {
    shard.bad_blocks.on_hashes(ticket, hashes, &shard.engine, &shard.log, &mut shard.ids, out);
    let parts = take_known_parts(shard, out);
    open(shard, parts, out);
}

/// Continues with the waiting bad blocks, and takes those whose holes open now.
fn take_known_parts(shard: &mut Shard, out: &mut Outbox) -> Vec<LostPart> {
    shard.bad_blocks.read_next(&shard.engine, &shard.log, &mut shard.ids, out);
    let mut parts = Vec::new();
    for (damage, keys) in shard.bad_blocks.take_batch() {
        parts.extend(shard.engine.extent_of(&damage).map(|extent| LostPart { extent, keys }));
    }
    parts
}

/// Opens the holes of some damage. Returns whether all of it is recorded now.
pub(crate) fn open(shard: &mut Shard, parts: Vec<LostPart>, out: &mut Outbox) -> bool {
    let mut is_recorded = true;
    let mut bad_blocks: usize = shard.status.holes.damaged_tables().map(|table| table.blocks.len()).sum();
    let mut by_sstable: BTreeMap<TableId, Vec<LostKeys>> = BTreeMap::new();
    for LostPart { mut extent, mut keys } in parts {
        if shard.status.holes.includes(&extent.table) {
            continue;
        }
        let known = shard.status.holes.damage_of(extent.table.id);
        let is_limited = bad_blocks >= SHARD_BAD_BLOCKS_MAX;
        if is_limited && known.is_some_and(|known| known.blocks.len() >= BAD_BLOCKS_MAX) {
            let table = DamagedTable { is_index_lost: true, blocks: BTreeSet::new(), ..extent.table };
            extent = DamageExtent { table, keys: None };
            keys = KeySet::all();
        }
        match extents::of_damage(shard, &extent, &keys) {
            Some(holes) => {
                bad_blocks += extent.table.blocks.len();
                by_sstable.entry(extent.table.id).or_default().extend(holes);
                shard.status.holes.add_damage(extent.table);
            }
            None => is_recorded = false,
        }
    }
    let mut partitions = BTreeSet::new();
    for (sstable, holes) in by_sstable {
        let holes = extents::joined(holes, shard.status.holes.len());
        partitions.extend(holes.iter().map(|hole| hole.span.partition));
        shard.status.open_holes(HoleCause::Table, Some(sstable), holes);
    }
    if !partitions.is_empty() {
        shard.announce_loss(|partition| partitions.contains(&partition), out);
        apply_damage(shard, out);
    }
    is_recorded
}

/// Tells the engine which SSTables are damaged. Repairs that started earlier no longer close their holes.
pub(crate) fn apply_damage(shard: &mut Shard, out: &mut Outbox) {
    shard.engine.set_damaged(shard.status.holes.damaged_tables().cloned().collect());
    shard.engine.set_masks(shard.status.holes.masks());
    shard.dead_spans.clear();
    shard.status.holes.ticket = Some(shard.ids.ticket());
    shard.flush_if_due(out);
    shard.reports.storage(&shard.engine, out);
    shard.notify(ShardNotice::StatusChanged);
}

/// A compaction has replaced some SSTables. It may have begun before a hole opened:
///
/// - If an input was damaged, the compaction had read its bad blocks before they failed, or without error.
///   The output is verified, but its holes must still be filled and closed.
/// - If an input was beneath a hole, the output may be as new as the damaged SSTable, which has none of its
///   partitions. The hole then ceases to hide those entries.
///
/// Both change the results of lookups, which the memtables describe.
pub(crate) fn on_compacted(
    shard: &mut Shard,
    removed: &[TableId],
    added: Vec<StoredTable>,
    out: &mut Outbox,
) {
    let was_beneath_damage = removed.iter().any(|table| shard.engine.is_beneath_damage(*table));
    shard.on_compacted(removed, added, out);
    if shard.has_tables() {
        let was_damaged = shard.status.holes.forget_tables(|table| removed.contains(&table));
        if was_damaged || was_beneath_damage {
            apply_damage(shard, out);
        }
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
    } else if shard.status.holes.forget_tables(|table| table == repair.sstable) {
        apply_damage(shard, out);
    }
    shard.reports.storage(&shard.engine, out);
    shard.notify(ShardNotice::TreesRebuilt);
    shard.notify(ShardNotice::StatusChanged);
}
