//! Faults of a client's machine: a congested link, and a system clock that is set.

use crate::cluster::Cluster;
use crate::job::Undo;
use crate::kernel::{MS, SECOND};
use crate::network::Congestion;
use crate::recorder::Injected;
use crate::rng::SimRng;

/// The longest extra delay. It exceeds the age at which nodes reject a superseded write.
const DELAY_MS_MAX: u64 = 1500;
/// The errors of a clock that is set: most are too small for nodes to reject its timestamps.
const ERRORS_MS_MAX: [u64; 5] = [0, 400, 1000, 5000, 3_600_000];

/// Delays a client's requests, its replies or both for a while.
pub(super) fn congest(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::ClientCongestion);
    let end = cluster.nodes.len() + rng.index(cluster.clients.len());
    let one_us = rng.between(100, DELAY_MS_MAX) * MS;
    let other_us = rng.between(100, DELAY_MS_MAX) * MS;
    cluster.network.congestion[end] = match rng.below(4) {
        0 => Congestion { sending_us: one_us, receiving_us: other_us },
        1 => Congestion { sending_us: one_us, receiving_us: 0 },
        _ => Congestion { sending_us: 0, receiving_us: one_us },
    };
    cluster.undo_after(rng.wait(2 * SECOND), Undo::Congestion(end));
}

/// Sets a client's system clock, for good.
pub(super) fn set_clock(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::ClientClockStep);
    let c = rng.index(cluster.clients.len());
    let limit_ms = ERRORS_MS_MAX[rng.index(ERRORS_MS_MAX.len())];
    cluster.clients[c].clocks.error_ms = rng.below(2 * limit_ms + 1).cast_signed() - limit_ms.cast_signed();
    cluster.oracle.clocks_agree = false;
}
