//! Startup recovery, and the response to corrupt or unreadable SSTables.
//!
//! At startup the shard loads its replica status, loads its SSTables and replays the commit log. It serves
//! once the node has confirmed that the data directory is not stale. An unreadable log record stops the
//! shard; corruption in an SSTable opens [`holes`].
//!
//! Deliberately absent: rebuilding lost replicas, which is a transfer.

mod discarded;
mod holes;
mod suspects;

use crate::shard::{ReplicaStatus, Shard, ShardNotice, ShardPhase};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{
    Damage, DamagedTable, DirectoryTrust, DiskRequest, LogRecord, Lsn, Now, Outbox, SlotName, StoredTable,
    TableId,
};
use anser_model::KeyState;
use anser_proto::Refusal;
use anser_storage::{DamageExtent, StoreKey};
use bytes::Bytes;
use discarded::DiscardedTables;
pub(crate) use holes::{on_corruption, on_repaired, on_tables_removed};
use suspects::Suspects;

/// The recovery state of a shard.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    pub suspects: Suspects,
    /// Whether the node has confirmed that the data directory is not stale.
    is_directory_trusted: bool,
    /// The SSTables that were loaded so far, and those of them whose index is unreadable.
    loaded: BTreeSet<TableId>,
    corrupt: Vec<DamagedTable>,
    /// The SSTables whose index was unreadable at startup, until the ring tells what that costs.
    unreadable: Vec<DamagedTable>,
    discarded: DiscardedTables,
}

/// Starts recovery, unless it has started already.
pub(crate) fn start(shard: &mut Shard, out: &mut Outbox) {
    if shard.phase == ShardPhase::New {
        shard.phase = ShardPhase::LoadingStatus;
        shard.report_serving(out);
        out.disk(DiskRequest::Load { slot: SlotName::ReplicaStatus });
    }
}

/// Restores the replica status, and requests the SSTables and the log.
pub(crate) fn on_status_loaded(shard: &mut Shard, slot: Option<&[u8]>, out: &mut Outbox) {
    if shard.phase != ShardPhase::LoadingStatus {
        return;
    }
    let Some(status) = ReplicaStatus::decode(slot) else { return shard.stop(Refusal::DiskFailed, out) };
    shard.status = status;
    shard.phase = ShardPhase::LoadingTables;
    detect_lost_directory(shard);
    out.disk(DiskRequest::Recover);
}

/// Marks replicas as lost if the ring record assigns them to another data directory of this node.
fn detect_lost_directory(shard: &mut Shard) {
    if shard.has_status()
        && let Some(ring) = &shard.assignment
        && let Some(directory) = ring.directory()
    {
        if ring.is_new_node() {
            shard.status.mark_new_node();
        }
        shard.status.bind_directory(shard.config.member.folder, directory, ring.partitions());
        shard.status.update_sole_replicas(ring);
    }
    shard.notify(ShardNotice::StatusChanged);
}

impl Recovery {
    /// Loads the SSTables of some partition groups.
    pub fn on_tables(
        &mut self,
        shard: &mut Shard,
        mut tables: Vec<StoredTable>,
        mut corrupt: Vec<DamagedTable>,
        out: &mut Outbox,
    ) {
        if shard.phase != ShardPhase::LoadingTables {
            return;
        }
        self.discarded.set_aside(shard, &mut tables, &mut corrupt);
        self.loaded.extend(tables.iter().map(|table| table.id).chain(corrupt.iter().map(|table| table.id)));
        self.corrupt.extend(corrupt);
        if shard.engine.recovered_tables(tables).is_err() {
            shard.stop(Refusal::DiskFailed, out);
        }
    }

    /// All SSTables are loaded: restores the holes.
    fn finish_tables(&mut self, shard: &mut Shard, out: &mut Outbox) {
        let loaded = core::mem::take(&mut self.loaded);
        shard.status.holes.forget_tables(|id| !loaded.contains(&id));
        shard.phase = ShardPhase::ReplayingLog;
        self.unreadable = core::mem::take(&mut self.corrupt);
        if !shard.status.holes.is_empty() {
            holes::apply_damage(shard, out);
        }
        self.record_unreadable(shard, out);
        shard.reports.storage(&shard.engine, out);
        shard.notify(ShardNotice::StatusChanged);
    }

    /// Records the loss of the SSTables whose index is unreadable, once the ring is known.
    fn record_unreadable(&mut self, shard: &mut Shard, out: &mut Outbox) {
        if shard.assignment.is_none() {
            return;
        }
        for table in core::mem::take(&mut self.unreadable) {
            if !holes::open(shard, alloc::vec![DamageExtent { table, keys: None }], out) {
                // Without the SSTable, reads would return the versions that it superseded.
                return shard.stop(Refusal::DiskFailed, out);
            }
        }
    }

    /// Replays a batch of log records. The last batch has `next`, the position of the next append.
    pub fn on_log(
        &mut self,
        shard: &mut Shard,
        now: Now,
        records: &[LogRecord],
        next: Option<Lsn>,
        out: &mut Outbox,
    ) {
        if shard.phase == ShardPhase::LoadingTables {
            self.finish_tables(shard, out);
        }
        if shard.phase != ShardPhase::ReplayingLog {
            return;
        }
        let index = |key: &StoreKey, state: &Bytes| {
            let dead_from = KeyState::encoded_dead_from_ms(state);
            shard.tombstones.update(key, dead_from, dead_from.is_some_and(|from| from > now.wall_ms));
        };
        if shard.engine.recovered_log(records, index).is_err() {
            return shard.stop(Refusal::DiskFailed, out);
        }
        let Some(next) = next else { return };
        shard.log.resume_at(next);
        shard.phase = ShardPhase::Recovered;
        if !shard.status.holes.is_empty() {
            // The replayed records may predate the holes.
            holes::apply_damage(shard, out);
        }
        shard.reports.storage(&shard.engine, out);
        shard.reports.log_length(now, shard.log.synced_records(), out);
        self.serve_if_ready(shard, out);
    }

    /// The node has compared the data directory with its peers' records of it. The verdict may be revised.
    pub fn on_directory_checked(&mut self, shard: &mut Shard, trust: DirectoryTrust, out: &mut Outbox) {
        match trust {
            DirectoryTrust::Current => {
                self.is_directory_trusted = true;
                self.serve_if_ready(shard, out);
            }
            DirectoryTrust::Stale { .. } | DirectoryTrust::Removed => {
                // A later start may trust the directory, if the members that know better are down.
                shard.status.writers.discard_all();
                shard.status.save_writers(out);
                shard.stop(Refusal::NotServing, out);
            }
        }
    }

    /// Starts to serve, unless recovery still waits for something.
    pub fn serve_if_ready(&mut self, shard: &mut Shard, out: &mut Outbox) {
        if shard.phase != ShardPhase::Recovered || !self.is_directory_trusted || !self.unreadable.is_empty() {
            return;
        }
        if shard.status.has_unfinished_wipe() {
            return self.discarded.wipe(shard, out);
        }
        shard.phase = ShardPhase::Serving;
        shard.flush_if_due(out);
        shard.notify(ShardNotice::Reassigned);
        shard.notify(ShardNotice::StatusChanged);
    }

    /// The shard has adopted a newer ring record.
    pub fn on_ring(&mut self, shard: &mut Shard, out: &mut Outbox) {
        self.suspects = Suspects::default();
        detect_lost_directory(shard);
        shard.status.save_if_due(out);
        self.record_unreadable(shard, out);
        self.serve_if_ready(shard, out);
    }

    /// Handles a block that is corrupt or could not be read. Returns whether lookups now avoid it.
    #[must_use]
    pub fn on_bad_block(
        &mut self,
        shard: &mut Shard,
        now: Now,
        damage: Damage,
        is_corrupt: bool,
        out: &mut Outbox,
    ) -> bool {
        match shard.engine.group_of_table(damage.sstable) {
            Some(_) if is_corrupt => on_corruption(shard, &[damage], out),
            Some(_) => self.suspects.add(shard, now, damage, out),
            None => true,
        }
    }
}
