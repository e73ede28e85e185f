//! Fault injection: schedules faults, applies them and ends them.
//!
//! Each occurrence has its own number and generator, so `--skip` can omit some without changing the rest.

pub(crate) mod attrition;
mod changes;
mod clients;
mod crashes;
pub(crate) mod cuts;
mod disks;
mod holds;
pub(crate) mod hooks;
mod impostors;
pub(crate) mod log_damage;
mod long_cut;
mod misrouting;
mod relays;
mod rounds;
mod sites;
mod slowdowns;
pub(crate) mod space;
mod stale_directories;
mod stutter;
mod targeted_loss;
mod updates;

use crate::cluster::{Cluster, SYNC_US};
use crate::disk::FreeSpace;
use crate::job::{Job, Undo};
use crate::kernel::{MS, SECOND};
use crate::network::Congestion;
use crate::profile::Kind;
use crate::recorder::{Injected, Situation};
use crate::rng::SimRng;
use anser_proto::Version;
use attrition::AttritionFaults;
use holds::HoldFault;
use long_cut::LongCut;
use relays::RelayFault;
use rounds::RoundFault;
use slowdowns::Slowdowns;
use targeted_loss::WriteFault;
use updates::UpdateFault;

/// How long after blocks become readable again an earlier read failure may still cause data loss.
const UNSOUND_US: u64 = SECOND;
/// The certificate name of client 0 while faults last. Operators change only this client's rights, so the
/// others keep up the load.
pub(crate) const MANAGED: &str = "managed";

/// The fault injector's state.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// The number of occurrences so far, including skipped ones.
    pub occurred: u64,
    /// The end of the fault phase, which long faults postpone.
    pub until: u64,
    /// Until this time no fault terminates a process or actor, so that a rebuild can run uninterrupted.
    spared_until: u64,
    /// The end of the latest partial cut. They do not overlap, so that a way around the cut remains.
    partial_cut_until: u64,
    /// Whether a majority has been away. One such outage takes most of a run.
    has_had_outage: bool,
    pub write: WriteFault,
    pub relay: RelayFault,
    pub round: RoundFault,
    pub hold: HoldFault,
    pub update: UpdateFault,
    slowdowns: Slowdowns,
    attrition: AttritionFaults,
    long_cut: LongCut,
}

impl Faults {
    /// Injects the profile's fault number `which`, and schedules its next occurrence.
    pub fn next_fault(&mut self, cluster: &mut Cluster, which: usize) {
        let number = self.occurred;
        self.occurred += 1;
        let mut rng = SimRng::new(cluster.seed, &format!("fault-{number}"));
        let (kind, mean_ms) = cluster.profile.faults[which];
        cluster.schedule.after(rng.wait(mean_ms * MS), Job::Fault(which));
        let at = cluster.now();
        let is_spared = (kind.terminates() && at < self.spared_until)
            || (kind.separates() && cluster.nodes.iter().any(|node| node.is_stale))
            || (matches!(kind, Kind::Death | Kind::Wipe) && self.attrition.is_waiting())
            || (kind == Kind::LongCut && self.long_cut.has_begun());
        if !is_spared && !cluster.options.skip.contains(&number) {
            cluster.recorder.log(|| format!("fault {number}: {kind:?}"));
            let machines: Vec<usize> = cluster.in_service().collect();
            self.inject(cluster, kind, machines[rng.index(machines.len())], &mut rng);
        }
    }

    /// Injects a fault. Those that concern one node strike node `n`.
    pub fn inject(&mut self, cluster: &mut Cluster, kind: Kind, n: usize, rng: &mut SimRng) {
        let left_us = self.until.saturating_sub(cluster.now());
        match kind {
            _ if kind.needs_process() && !cluster.nodes[n].up => {}
            Kind::Crash => {
                cluster.recorder.count_fault(Injected::Crash);
                cluster.restart(n, 10 * MS + rng.wait(1500 * MS));
            }
            Kind::LongCrash => self.long_crash(cluster, rng),
            Kind::ReplicasDown => crashes::crash_replicas(cluster, rng),
            Kind::MajorityOutage => self.remove_majority(cluster, rng),
            Kind::LowMajority => space::fill_majority(cluster, rng),
            Kind::PowerLoss => sites::cut_power(cluster, rng),
            Kind::LogDamage => log_damage::inject(cluster, n, rng),
            Kind::Partition | Kind::LongPartition | Kind::OneWay | Kind::ClientCut => {
                self.cut(cluster, kind, n, rng)
            }
            Kind::LongCut => {
                self.until = self.until.max(cluster.now() + self.long_cut.strike(cluster, n, rng))
            }
            Kind::PartialCut => self.cut_one_link(cluster, n, rng),
            Kind::Grey => {
                cluster.recorder.count_fault(Injected::Grey);
                cluster.nodes[n].grey_us = rng.between(100, 30_000);
                cluster.undo_after(rng.wait(2 * SECOND), Undo::Grey(n));
            }
            Kind::Pause => {
                cluster.recorder.count_fault(Injected::Pause);
                cluster.nodes[n].paused = true;
                cluster.undo_after(rng.wait(1500 * MS), Undo::Pause(n));
            }
            Kind::Stutter => stutter::inject(cluster, n, rng),
            Kind::Panic => {
                let actor = rng.index(cluster.nodes[n].hosts.len());
                cluster.nodes[n].hosts[actor].panics = true;
            }
            Kind::Misrouted => {
                cluster.recorder.count_fault(Injected::Misrouted);
                misrouting::misroute(cluster, n, rng);
            }
            Kind::ChangeAccess => changes::change_access(cluster, n, rng),
            Kind::Maintenance => changes::change_maintenance(cluster, n, rng),
            Kind::ChangeFeed => changes::change_feed(cluster, n, rng),
            Kind::ChangeSetOrder => changes::change_set_order(cluster, n, rng),
            Kind::ChangeRing => changes::change_ring(cluster, n, rng),
            Kind::ChangeMembers => changes::change_members(cluster, n, rng),
            Kind::ChangeReplication => changes::change_replication(cluster, n, rng),
            Kind::ChangeRegisterReplicas => changes::change_register_replicas(cluster, n, rng),
            Kind::Poison => inject_poison(cluster, rng),
            Kind::SlowDisk
            | Kind::DiskFailure
            | Kind::UnreadableBlocks
            | Kind::CorruptTable
            | Kind::FullDisk
            | Kind::LowDiskSpace => disks::inject(cluster, kind, n, rng),
            Kind::ClockJump => inject_clock_jump(cluster, n, rng),
            Kind::ClientClockStep => clients::set_clock(cluster, rng),
            Kind::ClientCongestion => clients::congest(cluster, rng),
            Kind::LossBurst => inject_loss_burst(cluster, rng),
            Kind::LostDirectory | Kind::StaleDirectory => disks::destroy_data(cluster, kind, n, rng),
            Kind::FlippedBits => disks::flip_bits(cluster, n, rng),
            Kind::BitRot => {
                self.attrition.rot(cluster, n, left_us, rng);
                disks::damage_restorably(cluster, n, rng);
            }
            Kind::Death | Kind::Wipe => self.attrition.destroy(cluster, kind, n, left_us, rng),
            Kind::Join => hooks::take_turn(cluster, rng),
            Kind::LeaveInOutage => hooks::leave_in_outage(cluster, n),
            Kind::Slowdown => self.slowdowns.inject(cluster, n, rng),
            Kind::SlowLink => sites::slow_down_link(cluster),
            Kind::LinkCut | Kind::LinkOverload | Kind::SiteCrash => sites::inject(cluster, kind, n, rng),
            Kind::RelayFailure => self.relay.arm(rng),
            Kind::RoundFailure => self.round.arm(rng),
            Kind::HoldFailure => self.hold.arm(rng),
            Kind::UpdateFailure => self.update.arm(rng),
            Kind::Swizzle => crashes::swizzle(cluster, rng),
            Kind::Upgrade => crashes::upgrade(cluster, rng),
            Kind::LossAtWrite => self.write.arm(cluster, n, rng),
        }
    }

    /// Ends a lasting fault.
    pub fn undo(&mut self, cluster: &mut Cluster, undo: Undo) {
        let at = cluster.now();
        cluster.recorder.log(|| format!("fault ends: {undo:?}"));
        match undo {
            Undo::Cuts(cuts) => {
                for (from, to) in cuts {
                    cluster.network.cut(from, to, false);
                }
            }
            Undo::Grey(n) => cluster.nodes[n].grey_us = 0,
            Undo::Pause(n) => {
                cluster.nodes[n].paused = false;
                for job in std::mem::take(&mut cluster.nodes[n].held) {
                    cluster.schedule.after(0, job);
                }
            }
            Undo::Stutter { node, cycles_left } => stutter::start_cycle(cluster, node, cycles_left),
            Undo::Disk(n) => cluster.nodes[n].disk.health.sync_us = SYNC_US,
            Undo::Restart(n) => {
                cluster.nodes[n].disk.health.bad_blocks = 0;
                cluster.nodes[n].unsound_until = at + UNSOUND_US;
                cluster.nodes[n].disk.health.fails = false;
                cluster.restart_if_stopped(n);
            }
            Undo::FullDisk(n) => {
                cluster.nodes[n].disk.set_free_space(FreeSpace::Plenty);
                cluster.recorder.sometimes_if(Situation::StoppedFull, !cluster.nodes[n].disk.takes_writes());
                cluster.restart_if_stopped(n);
            }
            Undo::LowDiskSpace(n) => space::publish(cluster, n, anser_machine::DiskSpace::default()),
            Undo::Clock(n) => cluster.nodes[n].repair_clock(),
            Undo::Congestion(end) => cluster.network.congestion[end] = Congestion::default(),
            Undo::Slowdown => self.slowdowns.end(cluster),
            Undo::Overload(link, bandwidth) => cluster.wan.end_overload(link, bandwidth),
            Undo::LossBurst => {
                cluster.network.loss = cluster.profile.loss;
                cluster.network.late = cluster.profile.late;
            }
        }
    }

    /// Ends all faults, upgrades all nodes and starts those that are down.
    pub fn heal(&mut self, cluster: &mut Cluster) {
        cluster.is_healed = true;
        self.write = WriteFault::default();
        for undo in std::mem::take(&mut cluster.impairments).into_values() {
            self.undo(cluster, undo);
        }
        cluster.network.loss = 0;
        cluster.network.late = 0;
        for n in 0..cluster.nodes.len() {
            cluster.nodes[n].disk.set_free_space(FreeSpace::Plenty);
            cluster.nodes[n].repair_clock();
            cluster.nodes[n].down_until = 0;
            for host in &mut cluster.nodes[n].hosts {
                host.panics = false;
            }
            if cluster.nodes[n].is_old() {
                cluster.kill(n, false);
                cluster.nodes[n].protocol = Version::NEWEST;
            }
            if !cluster.nodes[n].up {
                cluster.start_after(n, MS);
            }
        }
    }
}

/// Schedules the first occurrence of each fault in the profile.
pub(crate) fn plan(cluster: &mut Cluster) {
    for which in 0..cluster.profile.faults.len() {
        let us =
            SimRng::new(cluster.seed, &format!("first-{which}")).wait(cluster.profile.faults[which].1 * MS);
        cluster.schedule.after(us, Job::Fault(which));
    }
}

/// About half of all actors panic.
fn inject_poison(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::Poison);
    for host in cluster.nodes.iter_mut().flat_map(|node| &mut node.hosts) {
        host.panics |= rng.chance(500_000);
    }
}

/// For a while, the network drops many messages and delays others.
fn inject_loss_burst(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::LossBurst);
    cluster.network.loss = rng.between(50_000, 400_000);
    cluster.network.late = 200_000;
    cluster.undo_after(rng.wait(SECOND), Undo::LossBurst);
}

/// Half of the jumps are of the system clock. The others reach the machines.
fn inject_clock_jump(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::ClockJump);
    let offset_ms = i64::try_from(rng.below(10_000)).unwrap_or(0) - 5_000;
    match offset_ms % 2 {
        0 => cluster.nodes[n].wall_offset_ms = offset_ms,
        _ => cluster.nodes[n].undetected_offset_ms = offset_ms,
    }
    cluster.oracle.clocks_agree = false;
    cluster.undo_after(rng.wait(3 * SECOND), Undo::Clock(n));
}
