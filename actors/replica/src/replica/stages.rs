//! From the start to the end: which copies may be trusted is read back, then tables, then the log; then the shard serves, once the
//! folder is known to be no old copy of itself. A log record that can't be read stops it; tables that can't be are lost, with
//! their groups. Deliberately absent: a way back from a stop but a start.

use super::Replica;
use crate::config::ReplicaConfig;
use crate::recovery::suspects::Doubts;
use crate::request::operation::Asker;
use crate::shard::Phase;
use crate::shard::assignment::Holdings;
use crate::shard::disk_space::Room;
use crate::shard::status::Copies;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DirectoryTrust, DiskRequest, Group, LogRecord, Lsn, Now, Outbox, StoredTable, TableId};
use anser_model::KeyState;
use anser_model::ring::Record;
use anser_proto::Refusal;
use anser_storage::StoreKey;
use bytes::Bytes;

impl Replica {
    /// The cell of copies was read back: next come the tables.
    pub(super) fn on_copies_loaded(&mut self, cell: Option<&Bytes>, out: &mut Outbox) {
        if self.shard.phase != Phase::ReadingCopies {
            return;
        }
        match Copies::restored(cell.map(AsRef::as_ref)) {
            Ok(copies) => {
                self.shard.copies = copies;
                self.shard.phase = Phase::ReadingTables;
                self.fill_seat(out);
                out.disk(DiskRequest::Recover);
            }
            Err(_) => self.stop(Refusal::DiskFailed, out),
        }
    }

    /// Which seat of the ring the copies fill, once both are known.
    fn fill_seat(&mut self, out: &mut Outbox) {
        let is_loaded = !matches!(self.shard.phase, Phase::New | Phase::ReadingCopies);
        let Some(holdings) = self.holdings.as_ref().filter(|_| is_loaded) else { return };
        if let Some(directory) = holdings.directory() {
            if holdings.is_newcomer() {
                self.shard.copies.arrive();
            }
            self.shard.copies.fill(self.config.member.directory, directory, holdings.held());
            self.shard.copies.lose_only_copies(holdings);
        }
        self.drop_marked(out);
        self.publish_copies(out);
    }

    /// The tables that there are.
    pub(super) fn on_recovered_tables(
        &mut self,
        tables: Vec<StoredTable>,
        damaged: Vec<Group>,
        out: &mut Outbox,
    ) {
        if self.shard.phase != Phase::ReadingTables {
            return;
        }
        match self.shard.engine.recovered_tables(tables) {
            Ok(()) => {
                self.shard.phase = Phase::ReadingLog;
                self.lose_damaged(damaged, out);
                self.reports.levels(&self.shard.engine, out);
            }
            Err(_) => self.stop(Refusal::DiskFailed, out),
        }
    }

    /// Some of what no table holds; with the last of it, the shard serves.
    pub(super) fn on_recovered_log(
        &mut self,
        now: Now,
        records: &[LogRecord],
        next: Option<Lsn>,
        out: &mut Outbox,
    ) {
        if self.shard.phase != Phase::ReadingLog {
            return;
        }
        let graves = &mut self.shard.graves;
        let see = |key: &StoreKey, state: &Bytes| {
            let dead_from = KeyState::encoded_dead_from_ms(state);
            graves.note(key, dead_from, dead_from.is_some_and(|from| from > now.wall_ms));
        };
        if self.shard.engine.recovered_log(records, see).is_err() {
            self.stop(Refusal::DiskFailed, out);
            return;
        }
        let Some(next) = next else { return };
        self.shard.tail.read_back(next);
        self.shard.phase = Phase::ReadBack;
        self.reports.levels(&self.shard.engine, out);
        self.reports.growth(now, self.shard.tail.records(), out);
        self.serve_if_sound(now, out);
    }

    /// Whether the folder is an old copy of itself is known, or known better.
    pub(super) fn on_directory_judged(&mut self, now: Now, trust: DirectoryTrust, out: &mut Outbox) {
        match trust {
            DirectoryTrust::Sound => {
                self.is_sound = true;
                self.serve_if_sound(now, out);
            }
            DirectoryTrust::Old { .. } | DirectoryTrust::Removed => self.stop(Refusal::NotServing, out),
        }
    }

    /// The copies answer once they are read back, and are what others remember of them at least.
    fn serve_if_sound(&mut self, now: Now, out: &mut Outbox) {
        if self.shard.phase == Phase::ReadBack && self.is_sound {
            self.shard.phase = Phase::Serving;
            self.shard.flush_if_due(out);
            self.publish_serving(out);
            self.find_hinted();
            self.drop_unlisted(out);
            self.go_on_rebuilding(now, out);
            self.go_on_arriving(now, out);
        }
    }

    /// The node adopted a ring record.
    pub(super) fn on_ring(&mut self, now: Now, record: Arc<Record>, out: &mut Outbox) {
        // Steps only grow.
        if record.step > self.step() {
            let ReplicaConfig { member, shard, shards, .. } = self.config;
            self.doubts = Doubts::default();
            self.shard.engine.leave_plain(Arc::new(record.plain_keyspaces()));
            let holdings = Holdings::new(record, member.node, shard, shards);
            self.rebuild.follow(now.tick, |partition| holdings.epoch_of_rows(partition));
            self.arrivals.follow(now.tick, holdings.arriving());
            self.shard.copies.leave(|partition| !holdings.holds(partition));
            self.holdings = Some(holdings);
            self.fill_seat(out);
            if self.reports.has_begun() {
                self.publish_serving(out);
            }
            self.find_hinted();
            self.drop_unlisted(out);
            self.shard.copies.save_if_due(out);
            self.go_on_rebuilding(now, out);
            self.go_on_arriving(now, out);
        }
    }

    /// Tells the node whether the shard answers.
    pub(super) fn publish_serving(&mut self, out: &mut Outbox) {
        self.reports.serving(self.shard.phase == Phase::Serving && self.holdings.is_some(), out);
    }

    /// The log is synced through a position: what waited for it leaves.
    pub(super) fn on_durable(&mut self, now: Now, through: Lsn, out: &mut Outbox) {
        if self.shard.phase != Phase::Serving {
            return; // A predecessor's: recovery says what is durable.
        }
        self.shard.tail.synced(through);
        self.reports.growth_sometimes(now, self.shard.tail.records(), out);
        self.shard.tail.release(now, self.cluster_speaks, out);
        self.reports.levels(&self.shard.engine, out);
    }

    /// A frozen memtable is in tables now.
    pub(super) fn on_flushed(&mut self, mut tables: Vec<StoredTable>, through: Lsn, out: &mut Outbox) {
        // Those that a predecessor asked for are among the recovered tables.
        if !self.shard.has_tables() {
            return;
        }
        tables.retain(|table| !self.shard.copies.is_void(table.group));
        if self.shard.engine.flushed(tables, through).is_err() {
            self.stop(Refusal::DiskFailed, out);
            return;
        }
        self.shard.flush_if_due(out);
        self.reports.levels(&self.shard.engine, out);
    }

    /// Some tables were merged into others.
    pub(super) fn on_replaced(&mut self, removed: &[TableId], mut added: Vec<StoredTable>, out: &mut Outbox) {
        // What was merged before the tables were read back is among them.
        if !self.shard.has_tables() {
            return;
        }
        added.retain(|table| !self.shard.copies.is_void(table.group));
        if self.shard.engine.replaced(removed, added).is_err() {
            self.stop(Refusal::DiskFailed, out);
            return;
        }
        self.reports.levels(&self.shard.engine, out);
    }

    /// The disk takes nothing any more. What is durable is still shown; whoever waits for a sync hears that there is none.
    pub(super) fn on_read_only(&mut self, out: &mut Outbox) {
        if !matches!(self.shard.phase, Phase::ReadBack | Phase::Serving) {
            // Nobody reads back what is missing.
            return self.stop(Refusal::DiskFailed, out);
        }
        self.shard.room = Room::NONE;
        self.shard.tail.end(self.step(), out);
    }

    /// Stops for good: nothing more is acknowledged, and all that waits is refused.
    pub(super) fn stop(&mut self, refusal: Refusal, out: &mut Outbox) {
        if self.shard.has_stopped() {
            return;
        }
        if !matches!(self.shard.phase, Phase::ReadBack | Phase::Serving) {
            self.reports.no_growth(out);
        }
        self.shard.phase = Phase::Stopped(refusal);
        let step = self.step();
        // Held answers are of things done: whoever is refused here must not hear that nothing happened.
        let held = if refusal == Refusal::DiskFailed { refusal } else { Refusal::Crashed };
        self.shard.tail.refuse(|_| true, held, step, out);
        for operation in self.fetches.abandon(&mut self.shard.tail.budget) {
            operation.asker.refuse(refusal, step, out);
        }
        for asker in self.pages.abandon() {
            asker.refuse(refusal, step, out);
        }
        for catch_up in self.catching_up.abandon() {
            catch_up.asker.refuse(refusal, step, out);
        }
        let fencing = core::mem::take(&mut self.fencing).into_iter().map(|(asker, _)| asker);
        for asker in fencing.chain(self.forgetting.abandon()).chain(self.hinted.abandon()) {
            asker.refuse(refusal, step, out);
        }
        self.publish_serving(out);
    }

    /// Stops because the copy's Life runs elsewhere too: another process mints under its name, so that what either writes
    /// may hide what the other wrote.
    pub(super) fn stop_as_clone(&mut self, asker: &Asker, out: &mut Outbox) {
        self.stop(Refusal::NotServing, out);
        asker.refuse(Refusal::NotServing, self.step(), out);
    }
}
