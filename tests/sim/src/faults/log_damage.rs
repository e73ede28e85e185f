//! Power failures that damage the logs, slots and volumes of several nodes at once.
//!
//! Invariant: every lost key keeps enough sources, and every loss leaves evidence. Other damage is taken back
//! before a node sees it, so the cluster must heal without an operator.

use crate::actor::SHARDS;
use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::oracle::Cause;
use crate::profile::Kind;
use crate::recorder::{Injected, Situation};
use crate::rng::SimRng;

/// The number of places that a fault tries on each node, until the cluster can heal its damage.
const ATTEMPTS_MAX: usize = 6;
/// The probabilities, per million, that the power fails on all nodes, and that one node boots slowly.
const ALL_NODES: u64 = 600_000;
const SLOW_BOOT: u64 = 350_000;
/// The probability, per million, that the tail lags behind a damaged log, so that lost keys are unknown.
const TAIL_LAGS: u64 = 150_000;
/// The probabilities, per million, that a node also loses a copy of a slot, and a part of a volume.
const SLOT_TOO: u64 = 500_000;
const VOLUME_TOO: u64 = 200_000;
/// The probability, per million, that a start crashes while it repairs the log.
const CRASH_AT_START: u64 = 250_000;
/// The mean time from the report of new holes to a second fault.
const SECOND_FAULT_US: u64 = 4 * MS;

/// Cuts the power of node `n` and of others, and damages their disks.
pub(super) fn inject(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::PowerLoss);
    let strikes_all = rng.chance(ALL_NODES);
    // A node that is down may still have one copy of a slot damaged, and must keep the other.
    let mut victims: Vec<usize> = (0..cluster.nodes.len()).filter(|other| cluster.nodes[*other].up).collect();
    victims.retain(|other| strikes_all || *other == n || rng.chance(500_000));
    rng.shuffle(&mut victims);
    for &victim in &victims {
        cluster.kill(victim, true);
        damage_log(cluster, victim, rng);
        if rng.chance(VOLUME_TOO) {
            shorten_volume(cluster, victim, rng);
        }
        if rng.chance(CRASH_AT_START) {
            cluster.recorder.log(|| format!("node {victim} crashes while it repairs its log"));
            cluster.nodes[victim].disk.crash_during_start(rng);
        }
        let is_slow = victim == n && rng.chance(SLOW_BOOT);
        let boot_us = if is_slow { rng.between(SECOND, 3 * SECOND) } else { 10 * MS + rng.wait(80 * MS) };
        cluster.start_after(victim, boot_us);
    }
    let with_losses =
        victims.iter().filter(|victim| !cluster.nodes[**victim].disk.log_losses().is_empty()).count();
    cluster.recorder.sometimes_if(Situation::LogLossOnSeveralNodes, with_losses > 1);
}

fn record(cluster: &mut Cluster, n: usize, fault: Injected, location: Option<String>) {
    if let Some(location) = location {
        cluster.recorder.count_fault(fault);
        cluster.recorder.log(|| format!("node {n}: {} in {location}", fault.name()));
    }
}

fn can_heal(cluster: &Cluster) -> bool {
    cluster.oracle.unhealable(&cluster.gaps()).is_empty()
}

fn damage_log(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    match rng.below(20) {
        0 => erase_log(cluster, n),
        // Together with other damage, this could hide a loss, or cost all keys.
        1..3 => {
            let location = cluster.nodes[n].disk.damage_tail(rng);
            record(cluster, n, Injected::DamagedTail, location);
        }
        _ => {
            damage_records(cluster, n, rng);
            if rng.chance(SLOT_TOO) {
                let location = cluster.nodes[n].disk.damage_slot_copy(rng);
                record(cluster, n, Injected::DamagedSlot, location);
            }
        }
    }
}

fn damage_records(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    if !rng.chance(TAIL_LAGS) {
        cluster.nodes[n].disk.write_tail();
    }
    for _ in 0..ATTEMPTS_MAX {
        let disk = &mut cluster.nodes[n].disk;
        let location = match rng.below(10) {
            0 => disk.flip_log_bit(rng),
            1..4 => disk.cut_log_end(rng),
            _ => disk.damage_log_records(rng),
        };
        if disk.assess_log_damage() && can_heal(cluster) {
            return record(cluster, n, Injected::DamagedLog, location);
        }
        cluster.nodes[n].disk.undo_log_damage();
    }
}

/// Deletes a node's log and its tail, which costs all its keys.
fn erase_log(cluster: &mut Cluster, n: usize) {
    let mut gaps = cluster.gaps();
    gaps.extend(cluster.gaps_of_node(n, Cause::Damage));
    if cluster.nodes[n].disk.has_slot_copies() && cluster.oracle.unhealable(&gaps).is_empty() {
        cluster.nodes[n].disk.erase_log_and_tail(SHARDS);
        record(cluster, n, Injected::DamagedLog, Some("the whole log and its tail".to_owned()));
    }
}

fn shorten_volume(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    for _ in 0..ATTEMPTS_MAX {
        let Some(cut) = cluster.nodes[n].disk.shorten_volume(rng) else { return };
        if can_heal(cluster) {
            let situation =
                if cut.kept_bytes == 0 { Situation::VolumeMissing } else { Situation::VolumeShort };
            cluster.recorder.sometimes(situation);
            let location = format!("volume {} from byte {}", cut.volume, cut.kept_bytes);
            return record(cluster, n, Injected::ShortVolume, Some(location));
        }
        cluster.nodes[n].disk.undo_volume_cut(cut);
    }
}

/// Sometimes strikes node `n` just after it has reported holes, since a random fault would rarely hit the
/// steps that record them.
pub(crate) fn follow_holes(cluster: &mut Cluster, n: usize) {
    let rng = &mut cluster.nodes[n].rng;
    let job = match rng.below(30) {
        0 => Job::Strike { kind: Kind::LogDamage, node: n, seed: rng.u64() },
        1..5 => Job::Stop { node: n, us: 20 * MS },
        _ => return,
    };
    cluster.schedule.after(rng.wait(SECOND_FAULT_US), job);
}
