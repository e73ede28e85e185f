//! Faults of entire data centres, and of the links between them.

use crate::cluster::Cluster;
use crate::job::Undo;
use crate::kernel::{MS, SECOND};
use crate::profile::Kind;
use crate::recorder::Injected;
use crate::rng::SimRng;

/// The range of the bandwidth that an overload leaves, in bytes per second: less than the clients write.
const OVERLOAD_BANDWIDTH: (u64, u64) = (3_000, 40_000);

/// Injects a fault at the data centre of node `n`.
pub(super) fn inject(cluster: &mut Cluster, kind: Kind, n: usize, rng: &mut SimRng) {
    let site = cluster.network.dc_of(n);
    let sites = cluster.profile.dcs;
    let other = (site + 1 + rng.index(sites - 1)) % sites;
    match kind {
        Kind::SiteCrash => crash_site(cluster, site, rng),
        Kind::LinkCut => cut_link(cluster, site, other, rng),
        _ => overload_link(cluster, site, other, rng),
    }
}

/// Crashes all data centres.
pub(super) fn cut_power(cluster: &mut Cluster, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::PowerLoss);
    for n in 0..cluster.nodes.len() {
        cluster.kill(n, true);
        cluster.start_after(n, 10 * MS + rng.wait(500 * MS));
    }
}

fn crash_site(cluster: &mut Cluster, site: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::SiteCrash);
    let down_us = rng.wait(3 * SECOND);
    for n in 0..cluster.nodes.len() {
        if cluster.network.dc_of(n) == site {
            cluster.kill(n, true);
            cluster.start_after(n, down_us + 10 * MS + rng.wait(200 * MS));
        }
    }
}

/// Cuts `site` off from `other`, in one direction or both, or from all data centres. Clients share the
/// fate of their data centre.
fn cut_link(cluster: &mut Cluster, site: usize, other: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::LinkCut);
    let is_isolated = rng.chance(500_000);
    let is_one_way = rng.chance(200_000);
    let ends =
        || (0..cluster.nodes.len() + cluster.clients.len()).map(|end| (end, cluster.network.dc_of(end)));
    let mut cuts = Vec::new();
    for (near, _) in ends().filter(|(_, dc)| *dc == site) {
        for (far, _) in ends().filter(|(_, dc)| *dc == other || (is_isolated && *dc != site)) {
            cuts.push((near, far));
            cuts.extend((!is_one_way).then_some((far, near)));
        }
    }
    cluster.cut_for(rng.wait(2 * SECOND), cuts);
}

fn overload_link(cluster: &mut Cluster, site: usize, other: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::LinkOverload);
    let bandwidth = rng.between(OVERLOAD_BANDWIDTH.0, OVERLOAD_BANDWIDTH.1);
    cluster.wan.begin_overload((site, other), bandwidth);
    cluster.undo_after(rng.wait(3 * SECOND), Undo::Overload((site, other), bandwidth));
}

/// Injects the fault.
pub(super) fn slow_down_link(cluster: &mut Cluster) {
    cluster.recorder.count_fault(Injected::SlowLink);
    cluster.wan.is_slow = true;
}
