//! Reports of low disk space, on one node or on most replicas of a job queue.

use crate::clients::job_queues::BUSY_QUEUE;
use crate::cluster::Cluster;
use crate::job::Undo;
use crate::kernel::SECOND;
use crate::recorder::Injected;
use crate::rng::SimRng;
use anser_machine::{DiskSpace, Fact, SpaceLevel};

/// Upper bound on the free space that a nearly full disk reports for compaction.
pub(crate) const LOW_SPACE_BYTES: u64 = 40_000;
/// The free space of a disk that has just begun to use its reserve.
const RESERVE_BYTES: u64 = 1 << 30;

/// A low level, with either most of the reserve left or almost none.
pub(crate) fn low(rng: &mut SimRng) -> DiskSpace {
    let free_bytes = if rng.chance(500_000) { RESERVE_BYTES } else { rng.below(LOW_SPACE_BYTES) };
    DiskSpace { level: SpaceLevel::Low, free_bytes, writable_bytes: free_bytes }
}

/// Publishes a disk space level on node `n`.
pub(crate) fn publish(cluster: &mut Cluster, n: usize, space: DiskSpace) {
    if cluster.nodes[n].up {
        cluster.publish(n, &Fact::DiskSpaceChanged(space));
    }
}

/// A random majority of the replicas of the busy job queue.
pub(super) fn queue_majority(cluster: &Cluster, rng: &mut SimRng) -> Vec<usize> {
    let slot = cluster.oracle.job_queues().slot(BUSY_QUEUE);
    let mut nodes = cluster.oracle.slots[slot].nodes.clone();
    rng.shuffle(&mut nodes);
    nodes.truncate(nodes.len() / 2 + 1);
    nodes
}

/// Makes a majority of the busy job queue's replicas low on space, each for its own time.
pub(super) fn fill_majority(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::LowMajority);
    for n in queue_majority(cluster, rng) {
        publish(cluster, n, low(rng));
        cluster.undo_after(SECOND / 2 + rng.wait(2 * SECOND), Undo::LowDiskSpace(n));
    }
}
