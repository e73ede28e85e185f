//! Crashes that are long, or that choose their nodes.

use super::{Faults, cuts, disks, space};
use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::profile::Kind;
use crate::recorder::Injected;
use crate::rng::SimRng;
use anser_proto::Version;

/// Minimum downtime of a long crash.
const LONG_CRASH_US: u64 = 100 * SECOND;
/// The range of a majority's outage. It exceeds the ten seconds for which a key remembers its results.
const OUTAGE_US: (u64, u64) = (12 * SECOND, 25 * SECOND);

impl Faults {
    /// Stops one replica of a key for a long time, usually while a second loses its directory and needs it
    /// for the rebuild. A third replica, the alternative source, is cut off until then and so is stale.
    pub(super) fn long_crash(&mut self, cluster: &mut Cluster, rng: &mut SimRng) {
        cluster.recorder.count_fault(Injected::LongCrash);
        // Prefer the hot key, if there is one.
        let slot = cluster.clients[0].hot.unwrap_or_else(|| rng.index(cluster.oracle.slots.len()));
        let mut nodes = cluster.oracle.slots[slot].nodes.clone();
        rng.shuffle(&mut nodes);
        let lag_us = rng.between(300, 1500) * MS;
        if let Some(late) = nodes.get(2) {
            cuts::isolate(cluster, &[*late], lag_us);
        }
        let us = LONG_CRASH_US + rng.wait(LONG_CRASH_US / 8);
        let lost = if nodes.len() > 1 && rng.chance(800_000) { Some(nodes[1]) } else { None };
        self.until = self.until.max(cluster.now() + lag_us + us + 5 * SECOND);
        cluster.schedule.after(lag_us - 1, Job::LongCrash { node: nodes[0], us, lost });
    }

    /// Stops or isolates most replicas of the busy job queue, once in a run. The gateways of isolated nodes
    /// survive.
    pub(super) fn remove_majority(&mut self, cluster: &mut Cluster, rng: &mut SimRng) {
        if std::mem::replace(&mut self.has_had_outage, true) {
            return;
        }
        cluster.recorder.count_fault(Injected::MajorityOutage);
        let us = rng.between(OUTAGE_US.0, OUTAGE_US.1);
        self.until = self.until.max(cluster.now() + us + 2 * SECOND);
        for n in space::queue_majority(cluster, rng) {
            if rng.chance(400_000) {
                self.stop_for_long(cluster, n, us, None);
            } else {
                cuts::isolate(cluster, &[n], us);
            }
        }
    }

    /// Keeps node `n` down for `us` microseconds. Node `lost`, if any, loses its directory at the same time.
    pub fn stop_for_long(&mut self, cluster: &mut Cluster, n: usize, us: u64, lost: Option<usize>) {
        cluster.kill(n, false);
        cluster.nodes[n].down_until = cluster.now() + us;
        cluster.start_after(n, us);
        if let Some(lost) = lost {
            self.spared_until = cluster.now() + us;
            let mut rng = SimRng::new(cluster.seed ^ cluster.now(), "away");
            disks::destroy_data(cluster, Kind::LostDirectory, lost, &mut rng);
        }
    }
}

/// Stops most or all replicas of a key for long enough that their peers mark them dead.
pub(super) fn crash_replicas(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::ReplicasDown);
    let slot = rng.index(cluster.oracle.slots.len());
    let mut nodes = cluster.oracle.slots[slot].nodes.clone();
    rng.shuffle(&mut nodes);
    nodes.truncate(if rng.chance(500_000) { 2 } else { 3 });
    for n in nodes {
        cluster.restart(n, 2 * SECOND + rng.wait(3 * SECOND));
    }
}

/// Stops a random set of nodes one by one, and restarts them in another order.
pub(super) fn swizzle(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::Swizzle);
    let mut nodes: Vec<usize> = (0..cluster.nodes.len()).filter(|_| rng.chance(600_000)).collect();
    rng.shuffle(&mut nodes);
    let gap_us = rng.between(20, 400) * MS;
    let mut starts: Vec<u64> = (0..nodes.len() as u64).map(|index| index * gap_us).collect();
    rng.shuffle(&mut starts);
    let all_stopped_us = nodes.len() as u64 * gap_us;
    for (index, (node, start_us)) in nodes.into_iter().zip(starts).enumerate() {
        let stop_us = index as u64 * gap_us;
        let us = all_stopped_us + start_us - stop_us;
        cluster.schedule.after(stop_us, Job::Stop { node, us });
    }
}

/// Restarts one node that runs an older protocol version with the newest.
pub(super) fn upgrade(cluster: &mut Cluster, rng: &mut SimRng) {
    let old: Vec<usize> = (0..cluster.nodes.len()).filter(|n| cluster.nodes[*n].is_old()).collect();
    if !old.is_empty() {
        cluster.recorder.count_fault(Injected::Upgrade);
        let n = old[rng.index(old.len())];
        cluster.kill(n, false);
        cluster.nodes[n].protocol = Version::NEWEST;
        cluster.start_after(n, 10 * MS + rng.wait(500 * MS));
    }
}
