//! Fault injection: schedules faults, applies them and ends them.
//!
//! Each occurrence has its own number and generator, so `--skip` can omit some without changing the rest.

mod cuts;
mod kind;

use crate::coverage::{Injected, Situation};
use crate::disk::{FIRST_SHARD, Room};
use crate::oracle::Directory;
use crate::rng::Dice;
use crate::schedule::{MS, SECOND};
use crate::world::host::Mail;
use crate::world::node::SHARDS;
use crate::world::stale_directories::OldCopy;
use crate::world::targeted_loss::Aim;
use crate::world::{Job, SYNC_US, World};
use anser_machine::{Fact, Feedback, RoomLevel};
use anser_proto::Version;
pub(crate) use kind::Kind;
use std::collections::BTreeMap;

/// Minimum downtime of a long crash.
const AWAY_US: u64 = 100 * SECOND;
/// How long after blocks become readable again an earlier read failure may still cause data loss.
const UNSOUND_US: u64 = SECOND;
/// Upper bound on the free space that a nearly full disk reports for compaction.
const ROOM_BYTES: u64 = 40_000;

/// The action that ends a lasting fault.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    Cuts(Vec<(usize, usize)>),
    Grey(usize),
    Pause(usize),
    Disk(usize),
    Room(usize),
    Short(usize),
    Restart(usize),
    Clock(usize),
    Storm,
}

/// The fault injector's state.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// The number of occurrences so far, including skipped ones.
    pub occurred: u64,
    /// Lasting faults, by activation number.
    pub active: BTreeMap<u64, Undo>,
    activated: u64,
    /// Whether the fault phase has ended.
    pub over: bool,
    /// Until this time no fault terminates a process or actor, so that a rebuild can run uninterrupted.
    spared_until: u64,
    /// The pending targeted replica loss.
    pub aim: Option<Aim>,
}

impl Faults {
    /// Registers a lasting fault, and returns its activation number.
    pub fn activate(&mut self, undo: Undo) -> u64 {
        self.activated += 1;
        self.active.insert(self.activated, undo);
        self.activated
    }
}

impl World {
    /// Schedules the first occurrence of each fault in the profile.
    pub fn plan_faults(&mut self) {
        for which in 0..self.profile.faults.len() {
            let us = Dice::new(self.seed, &format!("first-{which}")).wait(self.profile.faults[which].1 * MS);
            self.schedule.after(us, Job::Fault(which));
        }
    }

    /// Injects the profile's fault number `which`, and schedules its next occurrence.
    pub(crate) fn next_fault(&mut self, which: usize) {
        if self.faults.over {
            return;
        }
        let number = self.faults.occurred;
        self.faults.occurred += 1;
        let mut dice = Dice::new(self.seed, &format!("fault-{number}"));
        let (kind, mean_ms) = self.profile.faults[which];
        self.schedule.after(dice.wait(mean_ms * MS), Job::Fault(which));
        let at = self.now();
        let is_spared = (kind.ends_any() && at < self.faults.spared_until)
            || (kind.separates() && self.nodes.iter().any(|node| node.put_back));
        if !is_spared && !self.options.skip.contains(&number) {
            self.journal.line(at, || format!("fault {number}: {kind:?}"));
            self.inject(kind, &mut dice);
        }
    }

    fn inject(&mut self, kind: Kind, dice: &mut Dice) {
        let n = dice.index(self.nodes.len());
        match kind {
            Kind::Crash => {
                self.coverage.inject(Injected::Crash);
                self.kill(n, false);
                self.start_after(n, 10 * MS + dice.wait(1500 * MS));
            }
            Kind::LongCrash => self.end_for_long(dice),
            Kind::ReplicasAway => self.end_replicas(dice),
            Kind::PowerLoss => {
                self.coverage.inject(Injected::PowerLoss);
                for n in 0..self.nodes.len() {
                    self.kill(n, true);
                    self.start_after(n, 10 * MS + dice.wait(500 * MS));
                }
            }
            Kind::Partition | Kind::LongPartition | Kind::OneWay | Kind::ClientCut => self.cut(kind, n, dice),
            Kind::Grey => {
                self.coverage.inject(Injected::Grey);
                self.nodes[n].grey_us = dice.between(100, 30_000);
                self.undo_after(dice.wait(2 * SECOND), Undo::Grey(n));
            }
            Kind::Pause if self.nodes[n].up => {
                self.coverage.inject(Injected::Pause);
                self.nodes[n].paused = true;
                self.undo_after(dice.wait(1500 * MS), Undo::Pause(n));
            }
            Kind::Panic if self.nodes[n].up => {
                let actor = dice.index(self.nodes[n].cells.len());
                self.nodes[n].cells[actor].panics = true;
            }
            Kind::Stray if self.nodes[n].up => {
                self.coverage.inject(Injected::Stray);
                self.stray(n, dice);
            }
            Kind::ChangeAccess => self.change_access(n, dice),
            Kind::ChangeRing if self.nodes[n].up => self.change_ring(n, dice),
            Kind::ChangeMembers if self.nodes[n].up => self.change_members(n, dice),
            Kind::Pause | Kind::Panic | Kind::Stray | Kind::ChangeRing | Kind::ChangeMembers => {}
            Kind::Poison => {
                self.coverage.inject(Injected::Poison);
                for cell in self.nodes.iter_mut().flat_map(|node| &mut node.cells) {
                    cell.panics |= dice.chance(500_000);
                }
            }
            Kind::SlowDisk
            | Kind::DiskFailure
            | Kind::BadBlocks
            | Kind::BadTable
            | Kind::FullDisk
            | Kind::ShortDisk => self.harm_disk(kind, n, dice),
            Kind::ClockJump => {
                self.coverage.inject(Injected::ClockJump);
                self.nodes[n].wall_offset_ms = i64::try_from(dice.below(10_000)).unwrap_or(0) - 5_000;
                self.truth.clocks_agree = false;
                self.undo_after(dice.wait(3 * SECOND), Undo::Clock(n));
            }
            Kind::Storm => {
                self.coverage.inject(Injected::Storm);
                (self.network.loss, self.network.late) = (dice.between(50_000, 400_000), 200_000);
                self.undo_after(dice.wait(SECOND), Undo::Storm);
            }
            Kind::LostDirectory | Kind::OldCopy | Kind::FlippedBits => self.spoil(kind, n, dice),
            Kind::SlowLink => self.slow_down_link(),
            Kind::Swizzle => self.swizzle(dice),
            Kind::Upgrade => self.upgrade(dice),
            Kind::LossAtWrite => self.take_aim(n, dice),
        }
    }

    fn harm_disk(&mut self, kind: Kind, n: usize, dice: &mut Dice) {
        match kind {
            Kind::SlowDisk => {
                self.coverage.inject(Injected::SlowDisk);
                self.nodes[n].disk.health.sync_us = dice.between(5, 250) * MS;
                self.undo_after(dice.wait(2 * SECOND), Undo::Disk(n));
            }
            Kind::DiskFailure => {
                self.coverage.inject(Injected::DiskFailure);
                self.nodes[n].disk.health.fails = true;
                self.undo_after(dice.wait(2 * SECOND), Undo::Restart(n));
            }
            Kind::BadBlocks => {
                self.settle_directories();
                if self.truth.may_lose_any() {
                    self.coverage.inject(Injected::BadBlocks);
                    self.truth.directories[n] = Directory::Damaged;
                    self.nodes[n].disk.health.bad_blocks = 300_000;
                    self.undo_after(dice.wait(SECOND), Undo::Restart(n));
                    // A failing disk is often slow too, which lets more events interleave with its steps.
                    if dice.chance(400_000) {
                        self.nodes[n].disk.health.sync_us = dice.between(2, 40) * MS;
                        self.undo_after(dice.wait(SECOND), Undo::Disk(n));
                    }
                }
            }
            Kind::BadTable if self.nodes[n].up => self.find_bad_table(n, dice),
            Kind::BadTable => {}
            Kind::ShortDisk => {
                self.coverage.inject(Injected::ShortDisk);
                let level = match dice.below(10) {
                    0..7 => RoomLevel::Low,
                    7..9 => RoomLevel::Full,
                    _ => RoomLevel::Enough,
                };
                self.tell_room(n, anser_machine::Room { level, free_bytes: dice.below(ROOM_BYTES) });
                self.undo_after(dice.wait(8 * SECOND), Undo::Short(n));
            }
            _ => self.fill_disk(n, dice),
        }
    }

    /// Stops most or all replicas of a key for long enough that their peers mark them dead.
    fn end_replicas(&mut self, dice: &mut Dice) {
        self.coverage.inject(Injected::ReplicasAway);
        let slot = dice.index(self.truth.slots.len());
        let mut nodes = self.truth.slots[slot].nodes.clone();
        dice.shuffle(&mut nodes);
        nodes.truncate(if dice.chance(500_000) { 2 } else { 3 });
        for n in nodes {
            self.kill(n, false);
            self.start_after(n, 2 * SECOND + dice.wait(3 * SECOND));
        }
    }

    /// Stops one replica of a key for a long time, usually while a second loses its directory and needs it
    /// for the rebuild. A third replica, the alternative source, is cut off until then and so is stale.
    fn end_for_long(&mut self, dice: &mut Dice) {
        self.coverage.inject(Injected::LongCrash);
        // Prefer the hot key, if there is one.
        let slot = self.clients[0].hot.unwrap_or_else(|| dice.index(self.truth.slots.len()));
        let mut nodes = self.truth.slots[slot].nodes.clone();
        dice.shuffle(&mut nodes);
        let lag_us = dice.between(300, 1500) * MS;
        if let Some(late) = nodes.get(2) {
            let cuts: Vec<(usize, usize)> =
                (0..self.nodes.len()).filter(|n| n != late).flat_map(|n| [(n, *late), (*late, n)]).collect();
            cuts.iter().for_each(|(from, to)| self.network.cut(*from, *to, true));
            self.undo_after(lag_us, Undo::Cuts(cuts));
        }
        let us = AWAY_US + dice.wait(AWAY_US / 8);
        let lost = nodes.get(1).copied().filter(|_| dice.chance(800_000));
        self.suffer_until = self.suffer_until.max(self.now() + lag_us + us + 5 * SECOND);
        self.schedule.after(lag_us - 1, Job::Away { node: nodes[0], us, lost });
    }

    /// Keeps node `n` down for `us` microseconds. Node `lost`, if any, loses its directory at the same time.
    pub(crate) fn go_away(&mut self, n: usize, us: u64, lost: Option<usize>) {
        if self.faults.over {
            return;
        }
        self.kill(n, false);
        self.nodes[n].away_until = self.now() + us;
        self.start_after(n, us);
        if let Some(lost) = lost {
            self.faults.spared_until = self.now() + us;
            let mut dice = Dice::new(self.seed ^ self.now(), "away");
            self.spoil(Kind::LostDirectory, lost, &mut dice);
        }
    }

    /// Reports a corrupt SSTable in a random partition group to its shard.
    fn find_bad_table(&mut self, n: usize, dice: &mut Dice) {
        self.settle_directories();
        let shard = u32::try_from(dice.below(u64::from(SHARDS))).expect("few shards");
        let actor = FIRST_SHARD + shard as usize;
        let groups = self.nodes[n].disk.groups(shard);
        // A delayed node might lose its data only after another replica has lost the same data.
        let hears_late = self.nodes[n].paused || self.nodes[n].grey_us > 0;
        if groups.is_empty() || hears_late || !self.truth.may_lose_any() {
            return;
        }
        self.coverage.inject(Injected::BadTable);
        let group = groups[dice.index(groups.len())];
        let generation = self.nodes[n].cells[actor].generation;
        self.post(n, actor, Mail::Feedback(generation, Box::new(Feedback::GroupDamaged { group })));
        // A sole replica stops on corruption, and needs a restart.
        self.undo_after(dice.wait(SECOND), Undo::Restart(n));
    }

    /// Publishes a disk space level on node `n`.
    fn tell_room(&mut self, n: usize, room: anser_machine::Room) {
        if self.nodes[n].up {
            self.publish(n, &Fact::RoomChanged(room));
        }
    }

    /// Fills a disk: it accepts only a few more puts, or fails its syncs.
    fn fill_disk(&mut self, n: usize, dice: &mut Dice) {
        self.coverage.inject(Injected::FullDisk);
        let few = u32::try_from(dice.below(4)).unwrap_or(0);
        let room = if dice.chance(500_000) { Room::Keys(few) } else { Room::NoSync };
        self.nodes[n].disk.set_room(room);
        self.undo_after(dice.wait(2 * SECOND), Undo::Room(n));
    }

    /// Destroys some or all of a node's data. Only one node at a time is affected, until it has been rebuilt.
    fn spoil(&mut self, kind: Kind, n: usize, dice: &mut Dice) {
        self.settle_directories();
        if !self.truth.may_lose_any() || !self.truth.is_member(n) {
            return;
        }
        match kind {
            Kind::LostDirectory if !self.has_all_votes() => {}
            Kind::LostDirectory => {
                self.coverage.inject(Injected::LostDirectory);
                self.kill(n, true);
                self.lose_directory(n);
                self.start_after(n, 10 * MS + dice.wait(500 * MS));
            }
            Kind::FlippedBits => {
                let Some(what) = self.nodes[n].disk.damage() else { return };
                self.coverage.inject(Injected::FlippedBits);
                self.truth.directories[n] = Directory::Damaged;
                self.log(|| format!("node {n}: corruption in {what}"));
                // Corruption is found by a read or at the next start. Restart the node if it stops as a
                // result.
                self.undo_after(SECOND + dice.wait(SECOND), Undo::Restart(n));
                if dice.chance(500_000) {
                    let us = dice.wait(SECOND);
                    self.schedule.after(us, Job::Stop { node: n, us: 50 * MS });
                }
            }
            _ => {
                self.coverage.inject(Injected::OldCopy);
                self.truth.directories[n] = Directory::Copied;
                let copies = &self.truth.copies[n];
                let (records, backup) = (copies.records(), copies.back_up());
                let backup = Box::new(OldCopy { directory: self.nodes[n].disk.back_up(), backup, records });
                self.schedule.after(dice.wait(4 * SECOND), Job::PutBack { node: n, backup, tries: 0 });
            }
        }
    }

    /// Stops a random set of nodes one by one, and restarts them in another order.
    fn swizzle(&mut self, dice: &mut Dice) {
        self.coverage.inject(Injected::Swizzle);
        let mut nodes: Vec<usize> = (0..self.nodes.len()).filter(|_| dice.chance(600_000)).collect();
        dice.shuffle(&mut nodes);
        let gap_us = dice.between(20, 400) * MS;
        let mut starts: Vec<u64> = (0..nodes.len() as u64).map(|place| place * gap_us).collect();
        dice.shuffle(&mut starts);
        let all_stopped_us = nodes.len() as u64 * gap_us;
        for (place, (node, start_us)) in nodes.into_iter().zip(starts).enumerate() {
            let stop_us = place as u64 * gap_us;
            let us = all_stopped_us + start_us - stop_us;
            self.schedule.after(stop_us, Job::Stop { node, us });
        }
    }

    /// Restarts one node that runs an older protocol version with the newest.
    fn upgrade(&mut self, dice: &mut Dice) {
        let old: Vec<usize> = (0..self.nodes.len()).filter(|n| self.nodes[*n].is_old()).collect();
        if !old.is_empty() {
            self.coverage.inject(Injected::Upgrade);
            let n = old[dice.index(old.len())];
            self.kill(n, false);
            self.nodes[n].speaks = Version::NEWEST;
            self.start_after(n, 10 * MS + dice.wait(500 * MS));
        }
    }

    /// Stops a running node, and restarts it after `us` microseconds.
    pub(crate) fn stop_for(&mut self, n: usize, us: u64) {
        if !self.faults.over && self.nodes[n].up {
            self.kill(n, false);
            self.start_after(n, us);
        }
    }

    /// Ends a lasting fault.
    pub(crate) fn undo(&mut self, undo: Undo) {
        let at = self.now();
        self.journal.line(at, || format!("fault ends: {undo:?}"));
        match undo {
            Undo::Cuts(cuts) => {
                for (from, to) in cuts {
                    self.network.cut(from, to, false);
                }
            }
            Undo::Grey(n) => self.nodes[n].grey_us = 0,
            Undo::Pause(n) => {
                self.nodes[n].paused = false;
                for job in std::mem::take(&mut self.nodes[n].held) {
                    self.schedule.after(0, job);
                }
            }
            Undo::Disk(n) => self.nodes[n].disk.health.sync_us = SYNC_US,
            Undo::Restart(n) => {
                self.nodes[n].disk.health.bad_blocks = 0;
                self.nodes[n].unsound_until = at + UNSOUND_US;
                self.nodes[n].disk.health.fails = false;
                self.restart_if_stopped(n);
            }
            Undo::Room(n) => {
                self.nodes[n].disk.set_room(Room::Plenty);
                if !self.nodes[n].disk.takes_writes() {
                    self.coverage.sometimes(Situation::StoppedFull);
                }
                self.restart_if_stopped(n);
            }
            Undo::Short(n) => self.tell_room(n, anser_machine::Room::default()),
            Undo::Clock(n) => self.nodes[n].wall_offset_ms = 0,
            Undo::Storm => (self.network.loss, self.network.late) = (self.profile.loss, self.profile.late),
        }
    }

    /// Restarts a node whose store or one of whose shards has stopped, as an operator would.
    pub(crate) fn restart_if_stopped(&mut self, n: usize) {
        let node = &self.nodes[n];
        let stopped = !node.disk.takes_writes() || node.serving.values().any(|serving| !serving);
        if node.up && stopped {
            self.kill(n, false);
            self.start_after(n, 100 * MS);
        }
    }

    /// Ends all faults, upgrades all nodes and starts those that are down.
    pub fn heal(&mut self) {
        (self.faults.over, self.faults.aim) = (true, None);
        for undo in std::mem::take(&mut self.faults.active).into_values() {
            self.undo(undo);
        }
        (self.network.loss, self.network.late) = (0, 0);
        for n in 0..self.nodes.len() {
            self.nodes[n].disk.set_room(Room::Plenty);
            (self.nodes[n].wall_offset_ms, self.nodes[n].away_until) = (0, 0);
            for cell in &mut self.nodes[n].cells {
                cell.panics = false;
            }
            if self.nodes[n].is_old() {
                self.kill(n, false);
                self.nodes[n].speaks = Version::NEWEST;
            }
            if !self.nodes[n].up {
                self.start_after(n, MS);
            }
        }
    }
}
