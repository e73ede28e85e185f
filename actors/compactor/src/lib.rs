//! The compactor: a state machine that schedules and throttles SSTable compaction for all shards of a node.
//!
//! [`choose`] proposes a compaction for each partition group, and the disk executes it. The node runs one
//! compaction at a time, the most useful first. Vacating value tables (`value_gc.rs`) precedes other
//! compactions and alternates with urgent ones, or steady writes would starve it. Between compactions the
//! node scrubs (`scrub.rs`). The repair of a damaged SSTable precedes everything else. Until then, no
//! compaction that would read it is started.
//!
//! The compactor has no durable state. Compaction never changes the result of a read, so a restarted
//! compactor needs only the latest facts. Deliberately absent: SSTable I/O and tombstone GC.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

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
    CompactionInputs, Count, DiskRequest, DiskSpace, Event, Fact, Feedback, Group, Machine, Now, Outbox,
    Repair, SpaceLevel, TableId, TableSummary, Ticket, UncompressedKeyspaces,
};
use anser_model::backoff;
use anser_proto::Tick;
use anser_storage::compaction::choice::runs;
use anser_storage::compaction::{Activity, Choice, Conditions, SortedRun, choose};
use core::cmp::Reverse;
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

#[derive(Debug)]
struct Shard {
    /// Its SSTables, except those that await a repair.
    tables: Arc<[TableSummary]>,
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
            repairs: Vec::new(),
            last_flush: now,
            last_write: now,
            value_gc: ValueGc::default(),
        }
    }

    fn activity(&self, now: Tick) -> Activity {
        if now < self.last_flush.plus_ms(QUIET_AFTER_MS) {
            Activity::Busy
        } else if now < self.last_write.plus_ms(IDLE_AFTER_MS) {
            Activity::Quiet
        } else {
            Activity::Idle
        }
    }
}

/// A shard and one of its partition groups.
type GroupId = (u32, Group);

/// Backoff state of a group whose latest compactions failed.
#[derive(Clone, Copy, Debug)]
struct Backoff {
    until: Tick,
    /// Free space at the time of the last failure.
    free_bytes: u64,
    /// Consecutive failures. Each one excludes another old run, provided that the remaining runs are worth
    /// compacting, so that a corrupt run does not block the rest.
    failures: usize,
}

/// The work that the disk is doing for the compactor.
#[derive(Clone, Copy, Debug)]
enum Job {
    /// A compaction or scrub of this group.
    Group(GroupId),
    /// The repair of this SSTable of a group, with the ticket of its request.
    Repair(GroupId, TableId, Ticket),
    /// A relocation for this shard's [`ValueGc`].
    ValueGc(u32),
}

impl Job {
    fn shard(self) -> u32 {
        match self {
            Job::Group((shard, _)) | Job::Repair((shard, _), ..) | Job::ValueGc(shard) => shard,
        }
    }
}

/// A compaction that could be started.
struct Candidate {
    group_id: GroupId,
    inputs: CompactionInputs,
    urgent: bool,
    /// Priority: urgent first, then most runs merged, then fewest bytes.
    rank: (bool, usize, Reverse<u64>),
}

/// The state machine that schedules a node's compactions and scrubbing.
#[derive(Debug, Default)]
pub struct Compactor {
    shards: BTreeMap<u32, Shard>,
    space: DiskSpace,
    /// Keyspaces whose SSTables are not compressed.
    plain: UncompressedKeyspaces,
    busy: Option<Job>,
    backoffs: BTreeMap<GroupId, Backoff>,
    /// Earliest start of the next compaction.
    not_before: Tick,
    /// When to look for work next; `None` during a compaction and before any shard has reported its SSTables.
    next_check: Option<Tick>,
    scrub: Scrub,
    /// Whether the last job was a scrub. If so, a pending compaction goes before the next scrub.
    has_scrubbed: bool,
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
    let damaged: BTreeSet<Group> =
        tables.iter().filter(|table| table.awaits_repair).map(|table| table.group).collect();
    let summary = |table: &TableSummary| TableSummary {
        coarse: table.coarse && !damaged.contains(&table.group),
        ..table.clone()
    };
    tables.iter().filter(|table| !table.awaits_repair).map(summary).collect()
}

/// A shard's SSTables, each with its group.
fn with_groups<'a>(
    (number, shard): (&'a u32, &'a Shard),
) -> impl Iterator<Item = (GroupId, &'a TableSummary)> + Clone {
    shard.tables.iter().map(|table| ((*number, table.group), table))
}

/// Whether a group is still backing off after a failure.
fn is_backing_off(backoffs: &BTreeMap<GroupId, Backoff>, group_id: GroupId, now: Now) -> bool {
    backoffs.get(&group_id).is_some_and(|backoff| now.tick < backoff.until)
}

impl Compactor {
    /// Creates a compactor that scrubs every SSTable once per `scrub_period_ms`, or never if that is `None`.
    pub fn new(scrub_period_ms: Option<u64>) -> Compactor {
        Compactor { scrub: Scrub::new(scrub_period_ms), ..Compactor::default() }
    }

    fn learn(&mut self, now: Now, shard: u32, mut tables: Arc<[TableSummary]>) {
        let shard = self.shards.entry(shard).or_insert_with(|| Shard::new(now.tick));
        shard.value_gc.pin_values_of(tables.iter().filter(|table| table.awaits_repair));
        if tables.iter().any(|table| table.awaits_repair) {
            tables = compactable(&tables);
        }
        if newest(&tables) > newest(&shard.tables) {
            shard.last_flush = now.tick;
        }
        if !tables.is_empty() {
            self.scrub.begin(now);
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

    fn on_finished(&mut self, now: Now, bytes: Option<u64>, out: &mut Outbox) {
        if self.has_scrubbed && matches!(self.busy, Some(Job::Group(_))) && bytes.is_some() {
            self.scrub.on_finished(now);
        }
        match self.busy.take() {
            Some(Job::Group(group_id)) if bytes.is_some() => {
                self.backoffs.remove(&group_id);
            }
            Some(Job::Repair(group_id @ (number, _), sstable, ticket)) if bytes.is_some() => {
                self.backoffs.remove(&group_id);
                // The shard's next report may come after the pause. It lists the repair again if necessary.
                let is_done = |repair: &Arc<Repair>| repair.sstable == sstable && repair.ticket == ticket;
                self.shards.entry(number).and_modify(|shard| shard.repairs.retain(|repair| !is_done(repair)));
            }
            Some(Job::Group(group_id) | Job::Repair(group_id, ..)) => self.back_off(now, group_id),
            Some(Job::ValueGc(shard)) => {
                self.shards
                    .entry(shard)
                    .and_modify(|shard| shard.value_gc.on_finished(now.tick, bytes.is_some()));
            }
            None => {}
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

    /// Starts a repair, a relocation, the best compaction or a due scrub, unless the disk is busy with one.
    fn start_next(&mut self, now: Now, out: &mut Outbox) {
        self.next_check = None;
        if self.busy.is_some() {
            return;
        }
        if let Some((job, inputs)) = self.next_repair(now) {
            return self.start(job, inputs, DUTY, out);
        }
        let best = self.best(now);
        let is_crowded = best.as_ref().is_some_and(|best| best.urgent);
        let urgent = self.is_space_low() || is_crowded;
        let relocation = if is_crowded && self.has_relocated { None } else { self.start_relocation(now) };
        self.has_relocated = relocation.is_some();
        let waits = urgent || relocation.is_some() || (self.has_scrubbed && best.is_some());
        let scrubbed = if waits { None } else { self.scrub(now) };
        self.has_scrubbed = scrubbed.is_some();
        let best = best.map(|best| (Job::Group(best.group_id), best.inputs));
        if let Some((job, inputs)) = relocation.or(scrubbed).or(best) {
            self.start(job, inputs, if urgent { DUTY_URGENT } else { DUTY }, out);
        } else if !self.shards.is_empty() {
            let next_check = now.tick.plus_ms(CHECK_INTERVAL_MS);
            let scrubs = self.scrub.due().filter(|due| *due > now.tick);
            self.next_check = Some(scrubs.map_or(next_check, |due| next_check.min(due)));
        }
    }

    fn start(&mut self, job: Job, inputs: CompactionInputs, duty: u8, out: &mut Outbox) {
        self.busy = Some(job);
        out.disk(DiskRequest::Compaction { shard: job.shard(), inputs, plain: self.plain.clone(), duty });
    }

    /// The first requested repair whose group is not backing off.
    fn next_repair(&self, now: Now) -> Option<(Job, CompactionInputs)> {
        let mut requested = self
            .shards
            .iter()
            .flat_map(|(number, shard)| shard.repairs.iter().map(|repair| (*number, repair)));
        let (number, repair) = requested
            .find(|(number, repair)| !is_backing_off(&self.backoffs, (*number, repair.group), now))?;
        let job = Job::Repair((number, repair.group), repair.sstable, repair.ticket);
        Some((job, CompactionInputs::Repair(repair.clone())))
    }

    /// Starts the next relocation of any shard. A batch in progress goes first, since it holds disk space.
    fn start_relocation(&mut self, now: Now) -> Option<(Job, CompactionInputs)> {
        let mut numbers: Vec<u32> = self.shards.keys().copied().collect();
        numbers.sort_by_key(|number| self.shards.get(number).is_none_or(|shard| !shard.value_gc.has_batch()));
        numbers.into_iter().find_map(|number| {
            let conditions = self.conditions(self.shards.get(&number)?.activity(now.tick), 0);
            let Shard { tables, value_gc, .. } = self.shards.get_mut(&number)?;
            Some((Job::ValueGc(number), value_gc.start(now.tick, tables, conditions)?))
        })
    }

    /// Selects the SSTable to scrub, if a scrub is due.
    fn scrub(&mut self, now: Now) -> Option<(Job, CompactionInputs)> {
        let all = self.shards.iter().flat_map(with_groups);
        let backoffs = &self.backoffs;
        let ready = all.clone().filter(|(group_id, _)| !is_backing_off(backoffs, *group_id, now));
        let (group_id, table) = self.scrub.choose(now.tick, ready)?;
        let inputs = self.scrub.start(now.tick, table, all.map(|(_, table)| table));
        Some((Job::Group(group_id), inputs))
    }

    /// Whether writes are refused for lack of disk space that compaction could reclaim.
    fn is_space_low(&self) -> bool {
        self.space.level == SpaceLevel::Low
    }

    /// The conditions under which to choose for a group with this many consecutive failures.
    fn conditions(&self, activity: Activity, failures: usize) -> Conditions {
        let low_space = self.is_space_low();
        // When space is low, each failure shrinks the space that the next attempt may use.
        let share = if low_space { u64::try_from(failures).unwrap_or(u64::MAX).saturating_add(1) } else { 1 };
        Conditions { activity, low_space, free_bytes: self.space.free_bytes / share }
    }

    /// The highest-ranked compaction among all groups.
    fn best(&self, now: Now) -> Option<Candidate> {
        let of_shard = |(&number, shard): (&u32, &Shard)| -> Vec<Candidate> {
            let activity = shard.activity(now.tick);
            let candidate = |(group, runs): (Group, Vec<SortedRun>)| {
                let group_id = (number, group);
                let failures = self.backoffs.get(&group_id).map_or(0, |backoff| backoff.failures);
                let conditions = self.conditions(activity, failures);
                let newer = runs.get(..runs.len() - failures % runs.len().max(1)).unwrap_or_default();
                let choice = match choose(newer, conditions) {
                    Choice::Nothing => choose(&runs, conditions),
                    worth @ Choice::Compaction { .. } => worth,
                };
                match choice {
                    Choice::Nothing => None,
                    Choice::Compaction { inputs, bytes, runs, urgent } => {
                        Some(Candidate { group_id, inputs, urgent, rank: (urgent, runs, Reverse(bytes)) })
                    }
                }
            };
            let groups = runs(&shard.tables).into_iter();
            groups
                .filter(|(group, _)| !is_backing_off(&self.backoffs, (number, *group), now))
                .filter_map(candidate)
                .collect()
        };
        self.shards.iter().flat_map(of_shard).max_by_key(|candidate| candidate.rank)
    }
}

impl Machine for Compactor {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Fact(Fact::TablesChanged { shard, tables }) => self.learn(now, shard, tables),
            Event::Fact(Fact::ReplicasChanged { shard, copies }) => {
                self.on_repairs(now, shard, &copies.repairs)
            }
            Event::Fact(Fact::LogGrown { shard, .. }) => {
                self.shards.entry(shard).and_modify(|shard| shard.last_write = now.tick);
            }
            Event::Fact(Fact::DiskSpaceChanged(space)) => self.on_disk_space(now, space),
            Event::Fact(Fact::RingAdopted(record)) => self.plain = Arc::new(record.uncompressed_keyspaces()),
            Event::Own(Feedback::Compacted { bytes, .. }) => self.on_finished(now, bytes, out),
            // The compactor receives no messages, makes no other disk requests, and needs no other facts.
            Event::Message(_) | Event::Own(_) | Event::Fact(_) => {}
        }
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        self.next_check.map(|at| (at, "look"))
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self.next_check.is_some_and(|at| at <= now.tick) {
            self.start_next(now, out);
            self.scrub.publish(self.shards.values().any(|shard| !shard.tables.is_empty()), out);
        }
    }
}
