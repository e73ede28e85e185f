//! The compactor: a state machine that schedules and throttles SSTable compaction for all shards of a node.
//!
//! Each partition group proposes a compaction (`candidate.rs`), and the disk executes it. The node runs one
//! compaction per two shards at a time, the most useful first, and at most one for each shard. Vacating value
//! tables (`value_gc.rs`) precedes other compactions and alternates with urgent ones, or steady writes would
//! starve it. The repair of a damaged SSTable precedes everything else. Until then, no compaction that would
//! read it is started. Scrubbing (`scrub.rs`) runs beside the compactions. A keyspace at its quota or margin
//! gets further compactions (`full_keyspaces.rs`).
//!
//! Only the position of scrubbing is durable. Compaction never changes the result of a read, so a restarted
//! compactor needs only the latest facts. Deliberately absent: SSTable I/O and tombstone GC.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod candidate;
mod full_keyspaces;
mod scrub;
#[cfg(test)]
mod tests;
mod value_gc;
#[cfg(any(test, feature = "workload"))]
pub mod workload;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    CompactionInputs, Count, DiskRequest, DiskSpace, Event, Fact, FeedHorizons, Feedback, FetchId, Machine,
    Now, Outbox, PartitionGroup, Repair, SlotName, SpaceLevel, TableId, TableSummary, UncompressedKeyspaces,
    compactions_max,
};
use anser_model::backoff;
use anser_proto::Tick;
use anser_storage::compaction::choice::runs;
use anser_storage::compaction::{PartitionMerge, ShardActivity, ShardConditions, SortedRun};
use candidate::{CompactionCandidate, GroupState};
use full_keyspaces::FullKeyspaceWork;
use scrub::Scrub;
use value_gc::ValueGc;

/// Pause between two compactions, so that the SSTable changes of the first are known before the next choice.
const PAUSE_MS: u64 = 20;
/// A group's first backoff after a failed compaction (its SSTables had changed, or the disk was nearly full).
/// The delay doubles up to the maximum, because the cause may be a corrupt SSTable that no replica can
/// repair.
const BACKOFF_MS: u64 = 500;
const BACKOFF_MS_MAX: u64 = 600_000;
/// A shard without a flush for this long has time for merges that only speed up lookups.
const QUIET_AFTER_MS: u64 = 10_000;
/// A shard without writes for this long is idle, which lowers the thresholds for compaction.
const IDLE_AFTER_MS: u64 = 600_000;
/// Interval between checks for idle shards.
const CHECK_INTERVAL_MS: u64 = 5_000;
/// Duty cycle of a normal compaction, in percent.
const DUTY: u8 = 50;
/// Duty cycle when a group has so many runs that lookups are slow, or writes are refused for lack of space.
const DUTY_URGENT: u8 = 100;
/// A larger merge proceeds one partition at a time. A smaller one would gain little for its extra SSTables.
const MERGE_BYTES_MAX: u64 = 2 << 30;

#[derive(Debug)]
struct Shard {
    /// Its SSTables, except those that await a repair.
    tables: Arc<[TableSummary]>,
    /// Its SSTables, including those that await a repair.
    all_tables: Arc<[TableSummary]>,
    horizons: FeedHorizons,
    /// The repairs that it has requested.
    repairs: Vec<Arc<Repair>>,
    /// When the shard last flushed a memtable.
    last_flush: Tick,
    /// When the shard's commit log last grew.
    last_write: Tick,
    value_gc: ValueGc,
}

impl Shard {
    fn new(now: Tick) -> Shard {
        Shard {
            tables: Arc::default(),
            all_tables: Arc::default(),
            horizons: FeedHorizons::default(),
            repairs: Vec::new(),
            last_flush: now,
            last_write: now,
            value_gc: ValueGc::default(),
        }
    }

    fn activity(&self, now: Tick) -> ShardActivity {
        if now < self.last_flush.plus_ms(QUIET_AFTER_MS) {
            ShardActivity::Busy
        } else if now < self.last_write.plus_ms(IDLE_AFTER_MS) {
            ShardActivity::Quiet
        } else {
            ShardActivity::Idle
        }
    }
}

/// A shard and one of its partition groups.
type GroupId = (u32, PartitionGroup);

/// Backoff state of a group whose latest compactions failed.
#[derive(Clone, Copy, Debug)]
struct Backoff {
    until: Tick,
    /// Free space at the time of the last failure.
    free_bytes: u64,
    /// Consecutive failures.
    failures: usize,
}

/// A compaction that the disk is running for one shard.
#[derive(Clone, Debug)]
enum Job {
    /// A [`CompactionCandidate`] of this group, with its progress.
    Group(PartitionGroup, Option<PartitionMerge>),
    /// The repair of this SSTable of a group, with the ticket of its request.
    Repair(PartitionGroup, TableId, FetchId),
    /// A relocation for the shard's [`ValueGc`].
    ValueGc,
    /// A compaction that a scrub has asked for.
    Suspect,
}

/// A compaction to start: its shard, its purpose and its inputs.
type Start = (u32, Job, CompactionInputs);

impl Job {
    fn start_of(candidate: CompactionCandidate) -> Start {
        let CompactionCandidate { group_id: (shard, group), inputs, progress, .. } = candidate;
        (shard, Job::Group(group, progress), inputs)
    }
}

/// The state machine that schedules a node's compactions and scrubbing.
#[derive(Debug)]
pub struct Compactor {
    shards: BTreeMap<u32, Shard>,
    space: DiskSpace,
    full: FullKeyspaceWork,
    /// Keyspaces whose SSTables are not compressed.
    plain: UncompressedKeyspaces,
    /// The running compactions, by shard.
    running: BTreeMap<u32, Job>,
    merge_bytes_max: u64,
    /// The larger merges that have begun.
    large_merges: BTreeMap<GroupId, PartitionMerge>,
    backoffs: BTreeMap<GroupId, Backoff>,
    /// Earliest start of the next compaction.
    not_before: Tick,
    /// When to look for work next; `None` while no more compactions may run, and before any shard has
    /// reported its SSTables.
    next_check: Option<Tick>,
    scrub: Scrub,
    /// Whether the last job was a relocation. If so, an urgent compaction goes before the next one.
    has_relocated: bool,
}

/// The age of a shard's newest SSTable. Only a flush increases it.
fn newest(tables: &[TableSummary]) -> Option<u64> {
    tables.iter().map(|table| table.age).max()
}

/// The SSTables that await no repair. None of a damaged group counts as coarse, since only a merge with the
/// oldest run refines Merkle trees.
fn compactable(tables: &[TableSummary]) -> Arc<[TableSummary]> {
    let damaged: BTreeSet<PartitionGroup> =
        tables.iter().filter(|table| table.awaits_repair).map(|table| table.group).collect();
    let summary = |table: &TableSummary| TableSummary {
        coarse: table.coarse && !damaged.contains(&table.group),
        ..table.clone()
    };
    tables.iter().filter(|table| !table.awaits_repair).map(summary).collect()
}

/// Whether a group is still backing off after a failure.
fn is_backing_off(backoffs: &BTreeMap<GroupId, Backoff>, group_id: GroupId, now: Now) -> bool {
    backoffs.get(&group_id).is_some_and(|backoff| now.tick < backoff.until)
}

impl Compactor {
    /// Creates a compactor that scrubs every table once per `scrub_period_ms`, or never if that is `None`.
    pub fn new(scrub_period_ms: Option<u64>) -> Compactor {
        Compactor {
            shards: BTreeMap::new(),
            space: DiskSpace::default(),
            full: FullKeyspaceWork::default(),
            plain: UncompressedKeyspaces::default(),
            running: BTreeMap::new(),
            merge_bytes_max: MERGE_BYTES_MAX,
            large_merges: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            not_before: Tick::default(),
            next_check: None,
            scrub: Scrub::new(scrub_period_ms),
            has_relocated: false,
        }
    }

    /// Sets the size above which a merge proceeds one partition at a time, for tests with little data.
    #[must_use]
    pub fn with_merge_bytes_max(self, merge_bytes_max: u64) -> Compactor {
        Compactor { merge_bytes_max, ..self }
    }

    fn learn(&mut self, now: Now, shard: u32, mut tables: Arc<[TableSummary]>, out: &mut Outbox) {
        if !tables.is_empty() {
            self.scrub.begin(now, out);
        }
        let shard = self.shards.entry(shard).or_insert_with(|| Shard::new(now.tick));
        shard.all_tables = tables.clone();
        shard.value_gc.pin_values_of(tables.iter().filter(|table| table.awaits_repair));
        if tables.iter().any(|table| table.awaits_repair) {
            tables = compactable(&tables);
        }
        if newest(&tables) > newest(&shard.tables) {
            shard.last_flush = now.tick;
        }
        shard.tables = tables;
        self.next_check = Some(self.not_before.max(now.tick));
    }

    /// Records the repairs that a shard requests. The failures that revealed the damage must not delay them.
    fn on_repairs(&mut self, now: Now, number: u32, repairs: &[Arc<Repair>]) {
        if self.shards.get(&number).map_or(repairs.is_empty(), |shard| shard.repairs == repairs) {
            return;
        }
        repairs.iter().for_each(|repair| _ = self.backoffs.remove(&(number, repair.group)));
        self.shards.entry(number).or_insert_with(|| Shard::new(now.tick)).repairs = repairs.to_vec();
        self.next_check = Some(self.not_before.max(now.tick));
    }

    /// Records the free space, and looks for work if the change may allow other compactions.
    fn on_disk_space(&mut self, now: Now, space: DiskSpace) {
        let level_changed = space.level != self.space.level;
        let has_more = space.level == SpaceLevel::Low && space.free_bytes > self.space.free_bytes;
        if has_more {
            // A compaction that was too large may fit once the free space has grown by a quarter.
            let threshold = |backoff: &Backoff| backoff.free_bytes.saturating_add(backoff.free_bytes / 4);
            self.backoffs.retain(|_, backoff| space.free_bytes <= threshold(backoff));
        }
        if level_changed && space.level == SpaceLevel::Low {
            self.shards.values_mut().for_each(|shard| shard.value_gc.on_low_space());
        }
        if (level_changed || has_more) && !self.shards.is_empty() {
            self.next_check = Some(self.not_before.max(now.tick));
        }
        self.space = space;
    }

    fn on_finished(&mut self, now: Now, number: u32, bytes: Option<u64>, out: &mut Outbox) {
        let has_succeeded = bytes.is_some();
        match self.running.remove(&number) {
            Some(Job::Group(group, progress)) if has_succeeded => {
                self.backoffs.remove(&(number, group));
                self.large_merges.extend(progress.map(|progress| ((number, group), progress)));
            }
            Some(Job::Repair(group, sstable, ticket)) if has_succeeded => {
                self.backoffs.remove(&(number, group));
                // The shard's next report may come after the pause. It lists the repair again if necessary.
                let is_done = |repair: &Arc<Repair>| repair.sstable == sstable && repair.ticket == ticket;
                self.shards.entry(number).and_modify(|shard| shard.repairs.retain(|repair| !is_done(repair)));
            }
            Some(Job::Group(group, _) | Job::Repair(group, ..)) => {
                self.large_merges.remove(&(number, group));
                self.back_off(now, (number, group));
            }
            Some(Job::ValueGc) => {
                self.shards
                    .entry(number)
                    .and_modify(|shard| shard.value_gc.on_finished(now.tick, has_succeeded));
            }
            Some(Job::Suspect) | None => {}
        }
        self.not_before = now.tick.plus_ms(PAUSE_MS);
        self.next_check = Some(self.not_before);
        if let Some(bytes) = bytes {
            out.count(Count::Compacted { bytes });
        }
    }

    fn back_off(&mut self, now: Now, group_id: GroupId) {
        let failures = self.backoffs.get(&group_id).map_or(0, |before| before.failures);
        let delay_ms = backoff(BACKOFF_MS, BACKOFF_MS_MAX, u32::try_from(failures).unwrap_or(u32::MAX));
        let until = now.tick.plus_ms(delay_ms);
        let free_bytes = self.space.free_bytes;
        self.backoffs.insert(group_id, Backoff { until, free_bytes, failures: failures + 1 });
    }

    /// The number of compactions that may run. While space is low, one needs all of it.
    fn running_max(&self) -> usize {
        if self.is_space_low() { 1 } else { compactions_max(self.shards.len()) }
    }

    /// The shards without a running compaction.
    fn available_shards(&self) -> impl Iterator<Item = (u32, &Shard)> {
        let shards = self.shards.iter().map(|(number, shard)| (*number, shard));
        shards.filter(|(number, _)| !self.running.contains_key(number))
    }

    /// Starts as many compactions as are useful and may run.
    fn start_compactions(&mut self, now: Now, out: &mut Outbox) {
        self.next_check = None;
        self.forget_complete_merges();
        while self.running.len() < self.running_max() {
            let Some(((shard, job, inputs), duty)) = self.next_compaction(now) else {
                let usual = now.tick.plus_ms(CHECK_INTERVAL_MS);
                let paced = self.full.not_before;
                let next_check = if now.tick < paced { paced.min(usual) } else { usual };
                self.next_check = (!self.shards.is_empty()).then_some(next_check);
                return;
            };
            self.running.insert(shard, job);
            let horizons = self.shards.get(&shard).map(|shard| shard.horizons.clone()).unwrap_or_default();
            out.disk(DiskRequest::Compaction { shard, inputs, plain: self.plain.clone(), horizons, duty });
        }
    }

    fn forget_complete_merges(&mut self) {
        self.large_merges.retain(|(number, group), merge| {
            let tables = self.shards.get(number).into_iter().flat_map(|shard| shard.tables.iter());
            merge.step(tables.filter(|table| table.group == *group)).is_some()
        });
    }

    /// Chooses a repair, the compaction of a suspect, one for a full keyspace, a relocation or the best
    /// candidate, and its duty cycle.
    fn next_compaction(&mut self, now: Now) -> Option<(Start, u8)> {
        if let Some(start) = self.next_repair(now).or_else(|| self.start_suspect()) {
            return Some((start, DUTY));
        }
        let best = self.best(now);
        let is_crowded = best.as_ref().is_some_and(|best| best.urgent);
        let duty = if self.is_space_low() || is_crowded { DUTY_URGENT } else { DUTY };
        if !is_crowded && let Some(start) = self.start_for_full_keyspace(now) {
            return Some((start, duty));
        }
        let relocation = if is_crowded && self.has_relocated { None } else { self.start_relocation(now) };
        self.has_relocated = relocation.is_some();
        Some((relocation.or(best.map(Job::start_of))?, duty))
    }

    /// The first requested repair whose group is not backing off.
    fn next_repair(&self, now: Now) -> Option<Start> {
        let mut requested = self
            .available_shards()
            .flat_map(|(number, shard)| shard.repairs.iter().map(move |repair| (number, repair)));
        let (number, repair) = requested
            .find(|(number, repair)| !is_backing_off(&self.backoffs, (*number, repair.group), now))?;
        let job = Job::Repair(repair.group, repair.sstable, repair.ticket);
        Some((number, job, CompactionInputs::Repair(repair.clone())))
    }

    /// Starts the next compaction that a scrub has asked for.
    fn start_suspect(&mut self) -> Option<Start> {
        let mut available = self.shards.iter().filter(|(number, _)| !self.running.contains_key(number));
        available.find_map(|(number, shard)| {
            Some((*number, Job::Suspect, self.scrub.start_compaction(&shard.tables)?))
        })
    }

    /// Starts the next relocation of any shard. A batch in progress goes first, since it holds disk space.
    fn start_relocation(&mut self, now: Now) -> Option<Start> {
        let mut numbers: Vec<u32> = self.available_shards().map(|(number, _)| number).collect();
        numbers.sort_by_key(|number| self.shards.get(number).is_none_or(|shard| !shard.value_gc.has_batch()));
        numbers.into_iter().find_map(|number| {
            let conditions = self.conditions(self.shards.get(&number)?.activity(now.tick), 0);
            let Shard { tables, value_gc, .. } = self.shards.get_mut(&number)?;
            Some((number, Job::ValueGc, value_gc.start(now.tick, tables, conditions)?))
        })
    }

    /// Whether writes are refused for lack of disk space that compaction could reclaim.
    fn is_space_low(&self) -> bool {
        self.space.level == SpaceLevel::Low
    }

    /// The conditions under which to choose for a group with this many consecutive failures.
    fn conditions(&self, activity: ShardActivity, failures: usize) -> ShardConditions {
        let low_space = self.is_space_low();
        // When space is low, each failure shrinks the space that the next attempt may use. Otherwise the
        // compactions that may run together share it.
        let share = if low_space { failures.saturating_add(1) } else { self.running_max() };
        let free_bytes = self.space.free_bytes / u64::try_from(share).unwrap_or(u64::MAX);
        ShardConditions { activity, low_space, free_bytes }
    }

    /// The highest-ranked compaction among all groups of the available shards.
    fn best(&self, now: Now) -> Option<CompactionCandidate> {
        self.best_under(now, Compactor::conditions)
    }

    fn best_under(
        &self,
        now: Now,
        conditions: fn(&Compactor, ShardActivity, usize) -> ShardConditions,
    ) -> Option<CompactionCandidate> {
        let of_shard = |(number, shard): (u32, &Shard)| -> Vec<CompactionCandidate> {
            let activity = shard.activity(now.tick);
            let candidate = |(group, runs): (PartitionGroup, Vec<SortedRun>)| {
                let group_id = (number, group);
                let failures = self.backoffs.get(&group_id).map_or(0, |backoff| backoff.failures);
                let conditions = conditions(self, activity, failures);
                let merge_bytes_max = self.merge_bytes_max;
                let state = GroupState { group_id, runs: &runs, conditions, failures, merge_bytes_max };
                state.best(self.large_merges.get(&group_id))
            };
            let groups = runs(&shard.tables).into_iter();
            groups
                .filter(|(group, _)| !is_backing_off(&self.backoffs, (number, *group), now))
                .filter_map(candidate)
                .collect()
        };
        self.available_shards().flat_map(of_shard).max_by_key(CompactionCandidate::rank)
    }

    fn on_scrubbed(&mut self, now: Now, is_damaged: bool, out: &mut Outbox) {
        self.scrub.on_finished(now, is_damaged, out);
        self.publish_scrub(out);
        if is_damaged {
            self.next_check = Some(self.not_before.max(now.tick));
        }
    }

    fn publish_scrub(&mut self, out: &mut Outbox) {
        self.scrub.publish(self.shards.values().any(|shard| !shard.all_tables.is_empty()), out);
    }
}

impl Machine for Compactor {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Fact(Fact::TablesChanged { shard, tables, horizons }) => {
                self.learn(now, shard, tables, out);
                self.shards.entry(shard).and_modify(|shard| shard.horizons = horizons);
            }
            Event::Fact(Fact::ReplicasChanged { shard, copies }) => {
                self.on_repairs(now, shard, &copies.repairs)
            }
            Event::Fact(Fact::LogGrown { shard, .. }) => {
                self.shards.entry(shard).and_modify(|shard| shard.last_write = now.tick);
            }
            Event::Fact(Fact::DiskSpaceChanged(space)) => self.on_disk_space(now, space),
            Event::Fact(Fact::KeyspaceLimitsReached(keyspaces)) => self.full.keyspaces = keyspaces,
            Event::Fact(Fact::RingAdopted(record)) => self.plain = Arc::new(record.uncompressed_keyspaces()),
            Event::Own(Feedback::Compacted { shard, bytes }) => self.on_finished(now, shard, bytes, out),
            Event::Own(Feedback::Loaded { bytes, slot: SlotName::Scrub }) => {
                self.scrub.on_loaded(bytes.as_deref())
            }
            Event::Own(Feedback::Scrubbed { is_damaged }) => self.on_scrubbed(now, is_damaged, out),
            // The compactor receives no messages, and needs no other replies or facts.
            Event::Message(_) | Event::Own(_) | Event::Fact(_) => {}
        }
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let check = self.next_check.map(|at| (at, "look"));
        check.into_iter().chain(self.scrub.due().map(|at| (at, "scrub"))).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self.next_check.is_some_and(|at| at <= now.tick) {
            self.start_compactions(now, out);
            self.publish_scrub(out);
        }
        self.scrub.start_if_due(
            now.tick,
            self.shards.values().flat_map(|shard| shard.all_tables.iter()),
            out,
        );
    }
}
