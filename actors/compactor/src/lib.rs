//! The compactor: a state machine that schedules and throttles SSTable compaction for all shards of a node.
//!
//! [`choose`] proposes a compaction for each partition group, and the disk executes it. The node runs one
//! compaction at a time, the most useful first. Between compactions it scrubs SSTables (`scrub.rs`).
//!
//! The compactor has no durable state. Compaction never changes the result of a read, so a restarted
//! compactor needs only the latest facts. Deliberately absent: SSTable I/O and tombstone GC.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod scrub;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    Count, DiskRequest, Event, Fact, Feedback, Group, Inputs, Machine, Now, Outbox, PlainKeyspaces, Room,
    RoomLevel, TableSummary,
};
use anser_model::backoff;
use anser_proto::Tick;
use anser_storage::compaction::choice::runs;
use anser_storage::compaction::{Choice, Occasion, SortedRun, choose};
use core::cmp::Reverse;
use scrub::Scrub;

/// Pause between two compactions, so that the SSTable changes of the first are known before the next choice.
const PAUSE_MS: u64 = 20;
/// A group's first backoff after a failed compaction (its SSTables had changed, or the disk was nearly full).
/// The delay doubles up to the maximum, because the cause may be a corrupt SSTable that no replica can
/// repair.
const LET_BE_MS: u64 = 500;
const LET_BE_MS_MAX: u64 = 600_000;
/// A shard without a flush for this long is idle, which lowers the thresholds for compaction.
const IDLE_AFTER_MS: u64 = 10_000;
/// Interval between checks for idle shards.
const LOOK_EVERY_MS: u64 = 5_000;
/// Duty cycle of a normal compaction, in percent.
const DUTY: u8 = 50;
/// Duty cycle when a group has so many runs that lookups are slow, or writes are refused for lack of space.
const DUTY_URGENT: u8 = 100;

#[derive(Debug)]
struct Shard {
    tables: Arc<[TableSummary]>,
    /// When the shard last flushed a memtable.
    written: Tick,
}

/// A shard and one of its partition groups.
type Place = (u32, Group);

/// Backoff state of a group whose latest compactions failed.
#[derive(Clone, Copy, Debug)]
struct LetBe {
    until: Tick,
    /// Free space at the time of the last failure.
    free_bytes: u64,
    /// Consecutive failures. Each one excludes another old run, provided that the remaining runs are worth
    /// compacting, so that a corrupt run does not block the rest.
    times: usize,
}

/// A compaction that could be started.
struct Candidate {
    place: Place,
    inputs: Inputs,
    urgent: bool,
    /// Priority: urgent first, then most runs merged, then fewest bytes.
    rank: (bool, usize, Reverse<u64>),
}

/// The state machine that schedules a node's compactions and scrubbing.
#[derive(Debug, Default)]
pub struct Compactor {
    shards: BTreeMap<u32, Shard>,
    room: Room,
    /// Keyspaces whose SSTables are not compressed.
    plain: PlainKeyspaces,
    /// The group that is being compacted.
    busy: Option<Place>,
    let_be: BTreeMap<Place, LetBe>,
    /// Earliest start of the next compaction.
    not_before: Tick,
    /// When to look for work next; `None` during a compaction and before any shard has reported its SSTables.
    look: Option<Tick>,
    scrub: Scrub,
    /// Whether the last job was a scrub. If so, a pending compaction goes before the next scrub.
    has_scrubbed: bool,
}

/// The age of a shard's newest SSTable. Only a flush increases it.
fn newest(tables: &[TableSummary]) -> Option<u64> {
    tables.iter().map(|table| table.age).max()
}

/// A shard's SSTables, each with its group.
fn placed<'a>(
    (number, shard): (&'a u32, &'a Shard),
) -> impl Iterator<Item = (Place, &'a TableSummary)> + Clone {
    shard.tables.iter().map(|table| ((*number, table.group), table))
}

/// Whether a group is still backing off after a failure.
fn lets_be(let_be: &BTreeMap<Place, LetBe>, place: Place, now: Now) -> bool {
    let_be.get(&place).is_some_and(|let_be| now.tick < let_be.until)
}

impl Compactor {
    /// Creates a compactor that scrubs every SSTable once per `scrub_within_ms`, or never if that is `None`.
    pub fn new(scrub_within_ms: Option<u64>) -> Compactor {
        Compactor { scrub: Scrub::new(scrub_within_ms), ..Compactor::default() }
    }

    fn learn(&mut self, now: Now, shard: u32, tables: Arc<[TableSummary]>) {
        let before = self.shards.get(&shard);
        let written = match before {
            Some(before) if newest(&before.tables) >= newest(&tables) => before.written,
            Some(_) | None => now.tick,
        };
        if !tables.is_empty() {
            self.scrub.begin(now.tick);
        }
        self.shards.insert(shard, Shard { tables, written });
        self.look = Some(self.not_before.max(now.tick));
    }

    /// Records the free space, and looks for work if the change may allow other compactions.
    fn on_room(&mut self, now: Now, room: Room) {
        let is_other = room.level != self.room.level;
        let has_more = room.level == RoomLevel::Low && room.free_bytes > self.room.free_bytes;
        if has_more {
            // A compaction that was too large may fit once the free space has grown by a quarter.
            let little = |let_be: &LetBe| let_be.free_bytes.saturating_add(let_be.free_bytes / 4);
            self.let_be.retain(|_, let_be| room.free_bytes <= little(let_be));
        }
        if (is_other || has_more) && !self.shards.is_empty() {
            self.look = Some(self.not_before.max(now.tick));
        }
        self.room = room;
    }

    fn ended(&mut self, now: Now, bytes: Option<u64>, out: &mut Outbox) {
        if let Some(place) = self.busy.take() {
            let before = self.let_be.remove(&place);
            if bytes.is_none() {
                let times = before.map_or(0, |before| before.times);
                let delay_ms = backoff(LET_BE_MS, LET_BE_MS_MAX, u32::try_from(times).unwrap_or(u32::MAX));
                let (until, free_bytes) = (now.tick.plus_ms(delay_ms), self.room.free_bytes);
                self.let_be.insert(place, LetBe { until, free_bytes, times: times + 1 });
            }
        }
        self.not_before = now.tick.plus_ms(PAUSE_MS);
        self.look = Some(self.not_before);
        if let Some(bytes) = bytes {
            out.count(Count::Compacted { bytes });
        }
    }

    /// Starts the best compaction or a due scrub, unless the disk is busy with one.
    fn look(&mut self, now: Now, out: &mut Outbox) {
        self.look = None;
        if self.busy.is_some() {
            return;
        }
        let best = self.best(now);
        let urgent = self.is_short() || best.as_ref().is_some_and(|best| best.urgent);
        let waits = urgent || (self.has_scrubbed && best.is_some());
        let scrubbed = if waits { None } else { self.scrub(now) };
        self.has_scrubbed = scrubbed.is_some();
        let best = best.map(|best| (best.place, best.inputs));
        if let Some((place, inputs)) = scrubbed.or(best) {
            self.busy = Some(place);
            let duty = if urgent { DUTY_URGENT } else { DUTY };
            out.disk(DiskRequest::Merge { shard: place.0, inputs, plain: self.plain.clone(), duty });
        } else if !self.shards.is_empty() {
            let look = now.tick.plus_ms(LOOK_EVERY_MS);
            let scrubs = self.scrub.due().filter(|due| *due > now.tick);
            self.look = Some(scrubs.map_or(look, |due| look.min(due)));
        }
    }

    /// Selects the SSTable to scrub, if a scrub is due.
    fn scrub(&mut self, now: Now) -> Option<(Place, Inputs)> {
        let all = self.shards.iter().flat_map(placed);
        let let_be = &self.let_be;
        let ready = all.clone().filter(|(place, _)| !lets_be(let_be, *place, now));
        let (place, table) = self.scrub.choose(now.tick, ready)?;
        self.scrub.begun(now.tick, table, all.map(|(_, table)| table));
        Some((place, Inputs::Alone(table.id)))
    }

    /// Whether writes are refused for lack of disk space that compaction could reclaim.
    fn is_short(&self) -> bool {
        self.room.level == RoomLevel::Low
    }

    /// The conditions under which to choose for a group with this many consecutive failures.
    fn occasion(&self, idle: bool, in_vain: usize) -> Occasion {
        let short = self.is_short();
        // When space is low, each failure shrinks the space that the next attempt may use.
        let share = if short { u64::try_from(in_vain).unwrap_or(u64::MAX).saturating_add(1) } else { 1 };
        Occasion { idle, short, free_bytes: self.room.free_bytes / share }
    }

    /// The highest-ranked compaction among all groups.
    fn best(&self, now: Now) -> Option<Candidate> {
        let of_shard = |(&number, shard): (&u32, &Shard)| -> Vec<Candidate> {
            let idle = now.tick.since_us(shard.written) >= IDLE_AFTER_MS * 1000;
            let candidate = |(group, runs): (Group, Vec<SortedRun>)| {
                let place = (number, group);
                let in_vain = self.let_be.get(&place).map_or(0, |let_be| let_be.times);
                let occasion = self.occasion(idle, in_vain);
                let newer = runs.get(..runs.len() - in_vain % runs.len().max(1)).unwrap_or_default();
                let choice = match choose(newer, occasion) {
                    Choice::Nothing => choose(&runs, occasion),
                    worth @ Choice::Merge { .. } => worth,
                };
                match choice {
                    Choice::Nothing => None,
                    Choice::Merge { inputs, bytes, runs, urgent } => {
                        Some(Candidate { place, inputs, urgent, rank: (urgent, runs, Reverse(bytes)) })
                    }
                }
            };
            let groups = runs(&shard.tables).into_iter();
            groups
                .filter(|(group, _)| !lets_be(&self.let_be, (number, *group), now))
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
            Event::Fact(Fact::RoomChanged(room)) => self.on_room(now, room),
            Event::Fact(Fact::RingAdopted(record)) => self.plain = Arc::new(record.plain_keyspaces()),
            Event::Own(Feedback::Merged { bytes, .. }) => self.ended(now, bytes, out),
            // The compactor receives no messages, makes no other disk requests, and needs no other facts.
            Event::Message(_) | Event::Own(_) | Event::Fact(_) => {}
        }
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        self.look.map(|at| (at, "look"))
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self.look.is_some_and(|at| at <= now.tick) {
            self.look(now, out);
        }
    }
}
