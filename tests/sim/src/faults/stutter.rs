//! A process that is paused most of the time, but always too briefly to be declared dead.

use crate::cluster::Cluster;
use crate::job::Undo;
use crate::kernel::MS;
use crate::recorder::Injected;
use crate::rng::SimRng;

/// A cycle, and the pause with which it begins.
const CYCLE_US: u64 = 250 * MS;
const PAUSE_US: u64 = 200 * MS;
/// The shortest stutters end before they are reported.
const CYCLES_MIN: u64 = 8;
const CYCLES_MAX: u64 = 24;

pub(super) fn inject(cluster: &mut Cluster, node: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::Stutter);
    start_cycle(cluster, node, rng.between(CYCLES_MIN, CYCLES_MAX));
}

/// Pauses the node, unless the stutter is over.
pub(super) fn start_cycle(cluster: &mut Cluster, node: usize, cycles_left: u64) {
    if cycles_left == 0 || cluster.is_healed || !cluster.nodes[node].up {
        return;
    }
    cluster.nodes[node].paused = true;
    cluster.undo_after(PAUSE_US, Undo::Pause(node));
    cluster.undo_after(CYCLE_US, Undo::Stutter { node, cycles_left: cycles_left - 1 });
}
