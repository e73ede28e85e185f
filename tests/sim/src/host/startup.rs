//! Starts node processes, and handles data directories that they cannot use.

use super::Host;
use crate::actor::{MEMBERSHIP, Mail};
use crate::cluster::Cluster;
use crate::faults::Faults;
use crate::invariants::{corruption_is_detected, restorable_damage_is_harmless};
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::node::Presence;
use crate::operator;
use crate::recorder::{Invariant, Situation};
use anser_machine::Fact;
use anser_model::RingVersion;
use anser_storage::store::StoreError;
use anser_storage::store::log_files::LogFile;
use anser_storage::store::log_recovery::LogDamage;

/// The supervisor's delay before it retries a failed start.
const RETRY_US: u64 = 300 * MS;
/// Interval at which a node without peers dials its seeds.
const SEEDS_US: u64 = SECOND;

impl Host {
    /// Starts a node's process: opens its store, and builds its actors.
    pub fn start(&mut self, cluster: &mut Cluster, faults: &mut Faults, n: usize) {
        if cluster.nodes[n].up || cluster.nodes[n].presence != Presence::InService {
            return;
        }
        let at = cluster.now();
        if at < cluster.nodes[n].down_until {
            return cluster.start_after(n, cluster.nodes[n].down_until - at);
        }
        cluster.recorder.log(|| format!("node {n} starts"));
        let opened = cluster.nodes[n].disk.open();
        verify_disk_reads(cluster, n);
        if let Err(error) = opened {
            return cannot_start(cluster, n, &error);
        }
        cluster.recorder.verify(Invariant::StoreReopens, Ok(()));
        follow_log_damage(cluster, n);
        cluster.nodes[n].begin(at);
        self.observers.observe_start(n);
        for actor in 0..cluster.nodes[n].hosts.len() {
            self.build(cluster, faults, n, actor);
        }
        if cluster.initialized[n] {
            dial_seeds(cluster, n);
        } else {
            operator::request_init(cluster, n);
        }
    }
}

/// Records the damage that a start has found in its log, and tells the oracle which keys that costs.
fn follow_log_damage(cluster: &mut Cluster, n: usize) {
    let disk = &mut cluster.nodes[n].disk;
    cluster.oracle.holes[n].add_log_losses(disk.take_log_losses());
    for damage in disk.log_damage() {
        cluster.recorder.log(|| format!("node {n} warns: {damage}"));
        cluster.recorder.sometimes(match damage {
            LogDamage::FlippedBits(_) => Situation::LogBitCorrected,
            LogDamage::Incomplete(LogFile::Database) => Situation::FirstSlotCopyRepaired,
            LogDamage::Incomplete(LogFile::Slot(_)) => Situation::SecondSlotCopyRepaired,
            LogDamage::Incomplete(LogFile::StartTail) => Situation::TailRepaired,
            _ => continue,
        });
    }
}

/// Handles a store that fails to open. On a full disk the supervisor retries; a corrupt directory is
/// quarantined, and the node starts with an empty one.
fn cannot_start(cluster: &mut Cluster, n: usize, error: &StoreError) {
    cluster.recorder.log(|| format!("node {n} cannot start: {error}"));
    match error {
        StoreError::Failed(_) if !cluster.nodes[n].disk.has_space() => {
            cluster.recorder.sometimes(Situation::StartedFull);
            cluster.start_after(n, RETRY_US);
        }
        StoreError::Corrupt(_)
            if cluster.nodes[n].disk.was_corrupted() && !cluster.profile.has_log_damage() =>
        {
            cluster.recorder.sometimes(Situation::Quarantine);
            cluster.start_empty(n, MS);
        }
        StoreError::Failed(_) | StoreError::Unreadable(_) | StoreError::Corrupt(_) => {
            cluster.recorder.verify(Invariant::StoreReopens, Err(format!("node {n}: {error}")));
        }
    }
}

/// Checks that a disk's recent reads accepted no corrupt data, and lost nothing that could be restored.
pub(super) fn verify_disk_reads(cluster: &mut Cluster, n: usize) {
    let (reads, misread) = cluster.nodes[n].disk.take_corrupt_reads();
    if reads > 0 {
        cluster.recorder.verify(Invariant::CorruptionIsDetected, corruption_is_detected::check(misread));
    }
    let report = cluster.nodes[n].disk.take_damage_report();
    report.situations.into_iter().for_each(|situation| cluster.recorder.sometimes(situation));
    for verdict in report.log_recoveries {
        let result = verdict.map_err(|flaw| format!("node {n}: {flaw}"));
        cluster.recorder.verify(Invariant::LogLossesAreExact, result);
    }
    if report.has_checks {
        let result = restorable_damage_is_harmless::check(n, report.casualty);
        cluster.recorder.verify(Invariant::RestorableDamageIsHarmless, result);
    }
}

/// Stops the process, quarantines its directory, and restarts it with an empty one.
pub(crate) fn quarantine(cluster: &mut Cluster, n: usize) {
    cluster.recorder.sometimes(Situation::StaleDirectoryDetected);
    cluster.kill(n, false);
    cluster.start_empty(n, 50 * MS);
}

/// Sends the addresses of all reachable nodes to a node that has no peers, or that must join by itself.
pub(crate) fn dial_seeds(cluster: &mut Cluster, n: usize) {
    let knows_nobody = cluster.nodes[n].view.as_ref().is_none_or(|view| view.is_empty());
    let is_applicant = cluster.profile.is_unattended && cluster.nodes[n].ring_version == RingVersion(0);
    if !cluster.nodes[n].up || !(knows_nobody || is_applicant) {
        return;
    }
    for other in 0..cluster.nodes.len() {
        let reachable = !cluster.network.is_cut(n, other) && !cluster.network.is_cut(other, n);
        if other != n && cluster.nodes[other].up && reachable {
            let node = cluster.nodes[other].id();
            let address = cluster.nodes[other].address;
            if is_applicant {
                // A peer's first message usually implies the handshake, but an applicant must speak first.
                let version = cluster.nodes[n].protocol.min(cluster.nodes[other].protocol);
                cluster.publish(n, &Fact::PeerProtocol { node, version });
            }
            cluster.post(n, MEMBERSHIP, Mail::Fact(Fact::PeerSeen { node, address }));
        }
    }
    let boot = cluster.nodes[n].boot;
    cluster.schedule.after(SEEDS_US, Job::Seeds { node: n, boot });
}
