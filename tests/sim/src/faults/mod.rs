//! Fault injection: schedules faults, applies them and ends them.
//!
//! Each occurrence has its own number and generator, so `--skip` can omit some without changing the rest.

mod cuts;
mod kind;
mod relays;
mod rounds;
mod sites;
mod slowdowns;
mod updates;

use crate::actor::Mail;
use crate::disk::{FIRST_SHARD, FreeSpace};
use crate::kernel::{MS, SECOND};
use crate::node::SHARDS;
use crate::oracle::DirectoryState;
use crate::recorder::coverage::{Injected, Situation};
use crate::rng::SimRng;
use crate::world::stale_directories::StaleDirectory;
use crate::world::targeted_loss::TargetedLoss;
use crate::world::wan::LinkId;
use crate::world::{Job, SYNC_US, World};
use anser_machine::{Fact, Feedback, Group, SpaceLevel};
use anser_proto::Version;
pub(crate) use kind::Kind;
use rounds::RoundFailure;
pub(crate) use slowdowns::DEFAULT_TIMEOUT_US;
use slowdowns::Slowdowns;
use std::collections::BTreeMap;

/// Minimum downtime of a long crash.
const LONG_CRASH_US: u64 = 100 * SECOND;
/// How long after blocks become readable again an earlier read failure may still cause data loss.
const UNSOUND_US: u64 = SECOND;
/// Upper bound on the free space that a nearly full disk reports for compaction.
const LOW_SPACE_BYTES: u64 = 40_000;

/// The action that ends a lasting fault.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    Cuts(Vec<(usize, usize)>),
    Grey(usize),
    Pause(usize),
    Disk(usize),
    FullDisk(usize),
    LowDiskSpace(usize),
    Restart(usize),
    Clock(usize),
    LossBurst,
    Slowdown,
    /// The link, and the bandwidth that the overload leaves.
    Overload(LinkId, u64),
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
    pub target: Option<TargetedLoss>,
    /// The generator of the pending relay failure.
    relay_failure: Option<SimRng>,
    /// The pending fault of a consensus round.
    round: Option<RoundFailure>,
    /// The generator of the pending fault of an update.
    update_failure: Option<SimRng>,
    slowdowns: Slowdowns,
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
            let us =
                SimRng::new(self.seed, &format!("first-{which}")).wait(self.profile.faults[which].1 * MS);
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
        let mut rng = SimRng::new(self.seed, &format!("fault-{number}"));
        let (kind, mean_ms) = self.profile.faults[which];
        self.schedule.after(rng.wait(mean_ms * MS), Job::Fault(which));
        let at = self.now();
        let is_spared = (kind.terminates() && at < self.faults.spared_until)
            || (kind.separates() && self.nodes.iter().any(|node| node.is_stale));
        if !is_spared && !self.options.skip.contains(&number) {
            self.event_log.line(at, || format!("fault {number}: {kind:?}"));
            self.inject(kind, rng.index(self.nodes.len()), &mut rng);
        }
    }

    /// Injects a fault. Those that concern one node strike node `n`.
    pub(crate) fn inject(&mut self, kind: Kind, n: usize, rng: &mut SimRng) {
        match kind {
            Kind::Crash => {
                self.coverage.inject(Injected::Crash);
                self.kill(n, false);
                self.start_after(n, 10 * MS + rng.wait(1500 * MS));
            }
            Kind::LongCrash => self.long_crash(rng),
            Kind::ReplicasDown => self.crash_replicas(rng),
            Kind::PowerLoss => self.cut_power(rng),
            Kind::Partition | Kind::LongPartition | Kind::OneWay | Kind::ClientCut => self.cut(kind, n, rng),
            Kind::Grey => {
                self.coverage.inject(Injected::Grey);
                self.nodes[n].grey_us = rng.between(100, 30_000);
                self.undo_after(rng.wait(2 * SECOND), Undo::Grey(n));
            }
            Kind::Pause if self.nodes[n].up => {
                self.coverage.inject(Injected::Pause);
                self.nodes[n].paused = true;
                self.undo_after(rng.wait(1500 * MS), Undo::Pause(n));
            }
            Kind::Panic if self.nodes[n].up => {
                let actor = rng.index(self.nodes[n].hosts.len());
                self.nodes[n].hosts[actor].panics = true;
            }
            Kind::Misrouted if self.nodes[n].up => {
                self.coverage.inject(Injected::Misrouted);
                self.misroute(n, rng);
            }
            Kind::ChangeAccess => self.change_access(n, rng),
            Kind::ChangeRing if self.nodes[n].up => self.change_ring(n, rng),
            Kind::ChangeMembers if self.nodes[n].up => self.change_members(n, rng),
            Kind::ChangeReplication => self.change_replication(n, rng),
            Kind::ChangeRegisterReplicas => self.change_register_replicas(n, rng),
            Kind::Pause | Kind::Panic | Kind::Misrouted | Kind::ChangeRing | Kind::ChangeMembers => {}
            Kind::Poison => {
                self.coverage.inject(Injected::Poison);
                for host in self.nodes.iter_mut().flat_map(|node| &mut node.hosts) {
                    host.panics |= rng.chance(500_000);
                }
            }
            Kind::SlowDisk
            | Kind::DiskFailure
            | Kind::UnreadableBlocks
            | Kind::CorruptTable
            | Kind::FullDisk
            | Kind::LowDiskSpace => self.inject_disk_fault(kind, n, rng),
            Kind::ClockJump => self.inject_clock_jump(n, rng),
            Kind::LossBurst => {
                self.coverage.inject(Injected::LossBurst);
                self.network.loss = rng.between(50_000, 400_000);
                self.network.late = 200_000;
                self.undo_after(rng.wait(SECOND), Undo::LossBurst);
            }
            Kind::LostDirectory | Kind::StaleDirectory | Kind::FlippedBits => self.destroy_data(kind, n, rng),
            Kind::Slowdown => self.slow_down(n, rng),
            Kind::SlowLink => self.slow_down_link(),
            Kind::LinkCut | Kind::LinkOverload | Kind::SiteCrash => self.inject_site_fault(kind, n, rng),
            Kind::RelayFailure => self.target_next_relay(rng),
            Kind::RoundFailure => self.target_next_round(rng),
            Kind::UpdateFailure => self.faults.update_failure = Some(rng.clone()),
            Kind::Swizzle => self.swizzle(rng),
            Kind::Upgrade => self.upgrade(rng),
            Kind::LossAtWrite => self.target_next_write(n, rng),
        }
    }

    fn inject_disk_fault(&mut self, kind: Kind, n: usize, rng: &mut SimRng) {
        match kind {
            Kind::SlowDisk => {
                self.coverage.inject(Injected::SlowDisk);
                self.nodes[n].disk.health.sync_us = rng.between(5, 250) * MS;
                self.undo_after(rng.wait(2 * SECOND), Undo::Disk(n));
            }
            Kind::DiskFailure => {
                self.coverage.inject(Injected::DiskFailure);
                self.nodes[n].disk.health.fails = true;
                self.undo_after(rng.wait(2 * SECOND), Undo::Restart(n));
            }
            Kind::UnreadableBlocks => {
                self.refresh_directories();
                if self.oracle.may_lose_data() {
                    self.coverage.inject(Injected::UnreadableBlocks);
                    self.oracle.directories[n] = DirectoryState::Corrupt;
                    self.nodes[n].disk.health.bad_blocks = 300_000;
                    self.undo_after(rng.wait(SECOND), Undo::Restart(n));
                    // A failing disk is often slow too, which lets more events interleave with its steps.
                    if rng.chance(400_000) {
                        self.nodes[n].disk.health.sync_us = rng.between(2, 40) * MS;
                        self.undo_after(rng.wait(SECOND), Undo::Disk(n));
                    }
                }
            }
            Kind::CorruptTable if self.nodes[n].up => self.find_bad_table(n, rng),
            Kind::CorruptTable => {}
            Kind::LowDiskSpace => {
                self.coverage.inject(Injected::LowDiskSpace);
                let level = match rng.below(10) {
                    0..7 => SpaceLevel::Low,
                    7..9 => SpaceLevel::Full,
                    _ => SpaceLevel::Enough,
                };
                self.publish_disk_space(
                    n,
                    anser_machine::DiskSpace { level, free_bytes: rng.below(LOW_SPACE_BYTES) },
                );
                self.undo_after(rng.wait(8 * SECOND), Undo::LowDiskSpace(n));
            }
            _ => self.fill_disk(n, rng),
        }
    }

    /// Stops most or all replicas of a key for long enough that their peers mark them dead.
    fn crash_replicas(&mut self, rng: &mut SimRng) {
        self.coverage.inject(Injected::ReplicasDown);
        let slot = rng.index(self.oracle.slots.len());
        let mut nodes = self.oracle.slots[slot].nodes.clone();
        rng.shuffle(&mut nodes);
        nodes.truncate(if rng.chance(500_000) { 2 } else { 3 });
        for n in nodes {
            self.kill(n, false);
            self.start_after(n, 2 * SECOND + rng.wait(3 * SECOND));
        }
    }

    /// Stops one replica of a key for a long time, usually while a second loses its directory and needs it
    /// for the rebuild. A third replica, the alternative source, is cut off until then and so is stale.
    fn long_crash(&mut self, rng: &mut SimRng) {
        self.coverage.inject(Injected::LongCrash);
        // Prefer the hot key, if there is one.
        let slot = self.clients[0].hot.unwrap_or_else(|| rng.index(self.oracle.slots.len()));
        let mut nodes = self.oracle.slots[slot].nodes.clone();
        rng.shuffle(&mut nodes);
        let lag_us = rng.between(300, 1500) * MS;
        if let Some(late) = nodes.get(2) {
            let cuts: Vec<(usize, usize)> =
                (0..self.nodes.len()).filter(|n| n != late).flat_map(|n| [(n, *late), (*late, n)]).collect();
            cuts.iter().for_each(|(from, to)| self.network.cut(*from, *to, true));
            self.undo_after(lag_us, Undo::Cuts(cuts));
        }
        let us = LONG_CRASH_US + rng.wait(LONG_CRASH_US / 8);
        let lost = nodes.get(1).copied().filter(|_| rng.chance(800_000));
        self.faults_until = self.faults_until.max(self.now() + lag_us + us + 5 * SECOND);
        self.schedule.after(lag_us - 1, Job::LongCrash { node: nodes[0], us, lost });
    }

    /// Keeps node `n` down for `us` microseconds. Node `lost`, if any, loses its directory at the same time.
    pub(crate) fn stop_for_long(&mut self, n: usize, us: u64, lost: Option<usize>) {
        if self.faults.over {
            return;
        }
        self.kill(n, false);
        self.nodes[n].down_until = self.now() + us;
        self.start_after(n, us);
        if let Some(lost) = lost {
            self.faults.spared_until = self.now() + us;
            let mut rng = SimRng::new(self.seed ^ self.now(), "away");
            self.destroy_data(Kind::LostDirectory, lost, &mut rng);
        }
    }

    /// Reports a corrupt SSTable in a random partition group to its shard.
    fn find_bad_table(&mut self, n: usize, rng: &mut SimRng) {
        self.refresh_directories();
        let shard = u32::try_from(rng.below(u64::from(SHARDS))).expect("few shards");
        let groups = self.nodes[n].disk.groups(shard);
        // A delayed node might lose its data only after another replica has lost the same data.
        let is_delayed = self.nodes[n].paused || self.nodes[n].grey_us > 0;
        if groups.is_empty() || is_delayed || !self.oracle.may_lose_data() {
            return;
        }
        self.coverage.inject(Injected::CorruptTable);
        self.report_corrupt_group(n, shard, groups[rng.index(groups.len())]);
        // A sole replica stops on corruption, and needs a restart.
        self.undo_after(rng.wait(SECOND), Undo::Restart(n));
    }

    /// Tells a shard that an SSTable of a partition group is corrupt.
    pub(crate) fn report_corrupt_group(&mut self, n: usize, shard: u32, group: Group) {
        let actor = FIRST_SHARD + shard as usize;
        let generation = self.nodes[n].hosts[actor].generation;
        self.post(n, actor, Mail::Feedback(generation, Box::new(Feedback::GroupCorrupt { group })));
    }

    /// Publishes a disk space level on node `n`.
    fn publish_disk_space(&mut self, n: usize, space: anser_machine::DiskSpace) {
        if self.nodes[n].up {
            self.publish(n, &Fact::DiskSpaceChanged(space));
        }
    }

    /// Fills a disk: it accepts only a few more puts, or fails its syncs.
    fn fill_disk(&mut self, n: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::FullDisk);
        let few = u32::try_from(rng.below(4)).unwrap_or(0);
        let space = if rng.chance(500_000) { FreeSpace::Keys(few) } else { FreeSpace::NoSync };
        self.nodes[n].disk.set_free_space(space);
        self.undo_after(rng.wait(2 * SECOND), Undo::FullDisk(n));
    }

    /// Destroys some or all of a node's data. Only one node at a time is affected, until it has been rebuilt.
    fn destroy_data(&mut self, kind: Kind, n: usize, rng: &mut SimRng) {
        self.refresh_directories();
        if !self.oracle.may_lose_data() || !self.oracle.is_member(n) {
            return;
        }
        match kind {
            Kind::LostDirectory if !self.has_all_votes() => {}
            Kind::LostDirectory => {
                self.coverage.inject(Injected::LostDirectory);
                self.kill(n, true);
                self.lose_directory(n);
                self.start_after(n, 10 * MS + rng.wait(500 * MS));
            }
            Kind::FlippedBits => {
                let Some(location) = self.nodes[n].disk.corrupt() else { return };
                self.coverage.inject(Injected::FlippedBits);
                self.oracle.directories[n] = DirectoryState::Corrupt;
                self.log(|| format!("node {n}: corruption in {location}"));
                // Corruption is found by a read or at the next start. Restart the node if it stops as a
                // result.
                self.undo_after(SECOND + rng.wait(SECOND), Undo::Restart(n));
                if rng.chance(500_000) {
                    let us = rng.wait(SECOND);
                    self.schedule.after(us, Job::Stop { node: n, us: 50 * MS });
                }
            }
            _ => {
                self.coverage.inject(Injected::StaleDirectory);
                self.oracle.directories[n] = DirectoryState::Snapshotted;
                let store = &self.oracle.stores[n];
                let records = store.records();
                let backup = store.back_up();
                let backup =
                    Box::new(StaleDirectory { directory: self.nodes[n].disk.back_up(), backup, records });
                self.schedule.after(rng.wait(4 * SECOND), Job::Restore { node: n, backup, tries: 0 });
            }
        }
    }

    /// Stops a random set of nodes one by one, and restarts them in another order.
    fn swizzle(&mut self, rng: &mut SimRng) {
        self.coverage.inject(Injected::Swizzle);
        let mut nodes: Vec<usize> = (0..self.nodes.len()).filter(|_| rng.chance(600_000)).collect();
        rng.shuffle(&mut nodes);
        let gap_us = rng.between(20, 400) * MS;
        let mut starts: Vec<u64> = (0..nodes.len() as u64).map(|index| index * gap_us).collect();
        rng.shuffle(&mut starts);
        let all_stopped_us = nodes.len() as u64 * gap_us;
        for (index, (node, start_us)) in nodes.into_iter().zip(starts).enumerate() {
            let stop_us = index as u64 * gap_us;
            let us = all_stopped_us + start_us - stop_us;
            self.schedule.after(stop_us, Job::Stop { node, us });
        }
    }

    /// Restarts one node that runs an older protocol version with the newest.
    fn upgrade(&mut self, rng: &mut SimRng) {
        let old: Vec<usize> = (0..self.nodes.len()).filter(|n| self.nodes[*n].is_old()).collect();
        if !old.is_empty() {
            self.coverage.inject(Injected::Upgrade);
            let n = old[rng.index(old.len())];
            self.kill(n, false);
            self.nodes[n].protocol = Version::NEWEST;
            self.start_after(n, 10 * MS + rng.wait(500 * MS));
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
        self.event_log.line(at, || format!("fault ends: {undo:?}"));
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
            Undo::FullDisk(n) => {
                self.nodes[n].disk.set_free_space(FreeSpace::Plenty);
                if !self.nodes[n].disk.takes_writes() {
                    self.coverage.sometimes(Situation::StoppedFull);
                }
                self.restart_if_stopped(n);
            }
            Undo::LowDiskSpace(n) => self.publish_disk_space(n, anser_machine::DiskSpace::default()),
            Undo::Clock(n) => self.nodes[n].repair_clock(),
            Undo::Slowdown => self.end_slowdown(),
            Undo::Overload(link, bandwidth) => self.wan.end_overload(link, bandwidth),
            Undo::LossBurst => {
                (self.network.loss, self.network.late) = (self.profile.loss, self.profile.late)
            }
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

    /// Half of the jumps are of the system clock. The others reach the machines.
    fn inject_clock_jump(&mut self, n: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::ClockJump);
        let offset_ms = i64::try_from(rng.below(10_000)).unwrap_or(0) - 5_000;
        match offset_ms % 2 {
            0 => self.nodes[n].wall_offset_ms = offset_ms,
            _ => self.nodes[n].undetected_offset_ms = offset_ms,
        }
        self.oracle.clocks_agree = false;
        self.undo_after(rng.wait(3 * SECOND), Undo::Clock(n));
    }

    /// Ends all faults, upgrades all nodes and starts those that are down.
    pub fn heal(&mut self) {
        self.faults.over = true;
        self.faults.target = None;
        for undo in std::mem::take(&mut self.faults.active).into_values() {
            self.undo(undo);
        }
        self.network.loss = 0;
        self.network.late = 0;
        for n in 0..self.nodes.len() {
            self.nodes[n].disk.set_free_space(FreeSpace::Plenty);
            self.nodes[n].repair_clock();
            self.nodes[n].down_until = 0;
            for host in &mut self.nodes[n].hosts {
                host.panics = false;
            }
            if self.nodes[n].is_old() {
                self.kill(n, false);
                self.nodes[n].protocol = Version::NEWEST;
            }
            if !self.nodes[n].up {
                self.start_after(n, MS);
            }
        }
    }
}
