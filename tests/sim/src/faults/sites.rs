//! Faults of entire data centres, and of the links between them.

use super::{Kind, Undo};
use crate::kernel::{MS, SECOND};
use crate::recorder::coverage::Injected;
use crate::rng::SimRng;
use crate::world::World;

/// The range of the bandwidth that an overload leaves, in bytes per second: less than the clients write.
const OVERLOAD_BANDWIDTH: (u64, u64) = (3_000, 40_000);

impl World {
    /// Injects a fault at the data centre of node `n`.
    pub(super) fn inject_site_fault(&mut self, kind: Kind, n: usize, rng: &mut SimRng) {
        let site = self.network.dc_of(n);
        let sites = self.profile.dcs;
        let other = (site + 1 + rng.index(sites - 1)) % sites;
        match kind {
            Kind::SiteCrash => self.crash_site(site, rng),
            Kind::LinkCut => self.cut_link(site, other, rng),
            _ => self.overload_link(site, other, rng),
        }
    }

    /// Crashes all data centres.
    pub(super) fn cut_power(&mut self, rng: &mut SimRng) {
        self.coverage.inject(Injected::PowerLoss);
        for n in 0..self.nodes.len() {
            self.kill(n, true);
            self.start_after(n, 10 * MS + rng.wait(500 * MS));
        }
    }

    fn crash_site(&mut self, site: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::SiteCrash);
        let down_us = rng.wait(3 * SECOND);
        for n in 0..self.nodes.len() {
            if self.network.dc_of(n) == site {
                self.kill(n, true);
                self.start_after(n, down_us + 10 * MS + rng.wait(200 * MS));
            }
        }
    }

    /// Cuts `site` off from `other`, in one direction or both, or from all data centres. Clients share the
    /// fate of their data centre.
    fn cut_link(&mut self, site: usize, other: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::LinkCut);
        let is_isolated = rng.chance(500_000);
        let is_one_way = rng.chance(200_000);
        let ends = || (0..self.nodes.len() + self.clients.len()).map(|end| (end, self.network.dc_of(end)));
        let mut cuts = Vec::new();
        for (near, _) in ends().filter(|(_, dc)| *dc == site) {
            for (far, _) in ends().filter(|(_, dc)| *dc == other || (is_isolated && *dc != site)) {
                cuts.push((near, far));
                cuts.extend((!is_one_way).then_some((far, near)));
            }
        }
        cuts.iter().for_each(|(from, to)| self.network.cut(*from, *to, true));
        self.undo_after(rng.wait(2 * SECOND), Undo::Cuts(cuts));
    }

    fn overload_link(&mut self, site: usize, other: usize, rng: &mut SimRng) {
        self.coverage.inject(Injected::LinkOverload);
        let bandwidth = rng.between(OVERLOAD_BANDWIDTH.0, OVERLOAD_BANDWIDTH.1);
        self.wan.begin_overload((site, other), bandwidth);
        self.undo_after(rng.wait(3 * SECOND), Undo::Overload((site, other), bandwidth));
    }
}
