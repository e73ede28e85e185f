//! Startup recovery, and the response to corrupt or unreadable SSTables.
//!
//! At startup the shard loads its replica status, loads its SSTables and replays the commit log. It serves
//! once the node has confirmed that the data directory is not stale. Corruption in an SSTable opens
//! [holes](crate::damage::holes), and so do [lost records](crate::damage::lost_records).
//!
//! Deliberately absent: rebuilding lost replicas, which is a transfer.

use crate::damage::discarded::DiscardedTables;
use crate::damage::holes::{self, LostPart, on_corruption};
use crate::damage::lost_records::LostRecords;
use crate::damage::suspects::Suspects;
use crate::shard::{ReplicaStatus, Shard, ShardNotice, ShardPhase};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{
    Damage, DamagedTable, DirectoryTrust, DiskRequest, FetchId, LogRecord, Lsn, Now, Outbox, SlotName,
    StoredTable, TableId,
};
use anser_model::KeyState;
use anser_proto::Refusal;
use anser_proto::replicate::KeySet;
use anser_storage::record::LossRecord;
use anser_storage::{DamageExtent, StoreKey};
use bytes::Bytes;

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
    /// The corrupt parts that the disk has reported before the ring was known.
    early_damage: BTreeSet<Damage>,
    /// The failed block reads that continue once the hole of their block is open. The limits on pending
    /// requests bound them.
    pub parked_reads: Vec<FetchId>,
    lost_records: LostRecords,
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
    ///
    /// The shard does not serve until then, since reads would return the versions that they superseded.
    fn record_unreadable(&mut self, shard: &mut Shard, out: &mut Outbox) {
        if shard.assignment.is_none() {
            return;
        }
        for table in core::mem::take(&mut self.unreadable) {
            let extent = DamageExtent { table: table.clone(), keys: None };
            if !holes::open(shard, alloc::vec![LostPart { extent, keys: KeySet::all() }], out) {
                self.unreadable.push(table);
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
        for record in records {
            if let Some(loss) = LossRecord::decode(&record.bytes) {
                self.lost_records.on_loss(loss);
                continue;
            }
            let index = |key: &StoreKey, state: &Bytes| {
                self.lost_records.on_record(key);
                let dead_from = KeyState::encoded_dead_from_ms(state);
                shard.tombstones.update(key, dead_from, dead_from.is_some_and(|from| from > now.wall_ms));
            };
            if shard.engine.recovered_log(core::slice::from_ref(record), index).is_err() {
                self.lost_records.on_invalid(&record.bytes);
            }
        }
        let Some(next) = next else { return };
        if self.lost_records.is_end_lost {
            // The holes save it. Until then, every start counts the same loss again.
            shard.status.lost_log_ends = shard.status.lost_log_ends.saturating_add(1);
        }
        shard.log.resume_at(next);
        shard.phase = ShardPhase::Recovered;
        shard.status.feeds.truncate(shard.log.last());
        shard.apply_horizons(out);
        if !shard.status.holes.is_empty() {
            // The replayed records may predate the holes.
            holes::apply_damage(shard, out);
        }
        shard.reports.storage(&shard.engine, out);
        shard.reports.log_length(now, shard.reported_log_length(), out);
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
                shard.status.feeds.discard(|_| true);
                shard.status.writers.discard_all();
                shard.status.save_writers(out);
                shard.status.save_feeds(out);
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
        // A node must not appear ready before it reports the damage that its start has found.
        if !shard.bad_blocks.is_empty() || !self.lost_records.advance(shard, out) {
            return;
        }
        shard.phase = ShardPhase::Serving;
        shard.status.feeds.record_start(shard.config.instance_id, shard.log.last());
        shard.status.save_feeds(out);
        shard.flush_if_due(out);
        shard.notify(ShardNotice::Reassigned);
        shard.notify(ShardNotice::StatusChanged);
    }

    /// The shard has adopted a newer ring record.
    pub fn on_ring(&mut self, shard: &mut Shard, out: &mut Outbox) {
        self.suspects = Suspects::default();
        detect_lost_directory(shard);
        shard.status.save_if_due(out);
        self.record_damage(shard, out);
    }

    /// Opens the holes that have waited for the ring.
    fn record_damage(&mut self, shard: &mut Shard, out: &mut Outbox) {
        self.record_unreadable(shard, out);
        let damage = core::mem::take(&mut self.early_damage);
        self.on_damage(shard, damage.into_iter().collect(), out);
        self.serve_if_ready(shard, out);
    }

    /// The disk has found corrupt parts by itself, in a compaction or at its start.
    pub fn on_damage(&mut self, shard: &mut Shard, damage: Vec<Damage>, out: &mut Outbox) {
        if shard.assignment.is_none() {
            self.early_damage.extend(damage);
        } else {
            // A part that cannot be recorded fails the requests that read it.
            let _ = on_corruption(shard, &damage, out);
        }
    }

    /// A frozen memtable was written to SSTables.
    pub fn on_flushed(
        &mut self,
        shard: &mut Shard,
        tables: Vec<StoredTable>,
        through: Lsn,
        out: &mut Outbox,
    ) {
        self.lost_records.on_flushed(shard, &tables, out);
        shard.on_flushed(tables, through, out);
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
        match shard.engine.extent_of(&damage) {
            Some(extent) if shard.status.holes.includes(&extent.table) => true,
            Some(_) if is_corrupt => on_corruption(shard, &[damage], out),
            Some(_) => self.suspects.add(shard, now, damage, out),
            None => true,
        }
    }
}
