//! Applies and checks the nodes' wall clock corrections.

use super::World;
use crate::invariants::clocks_are_corrected;
use crate::node::true_wall_ms;
use crate::recorder::coverage::Situation;
use anser_machine::ClockOffsets;

impl World {
    /// Applies the correction that a node has computed from its peers' clocks.
    pub(super) fn correct_clock_of(&mut self, n: usize, clocks: &ClockOffsets) {
        self.log(|| format!("node {n} compared clocks: {clocks:?}"));
        if clocks.correction.offset_ms != 0 {
            self.coverage.sometimes(Situation::ClockCorrected);
        }
        self.nodes[n].clocks = clocks.clone();
    }

    /// Checks that every member's corrected clock is close to the true time.
    pub fn clocks_are_right(&self) -> Result<(), String> {
        let at = self.now();
        let times = self.members().into_iter().map(|n| (n, self.nodes[n].now(at).wall_ms));
        times
            .into_iter()
            .try_for_each(|(n, wall_ms)| clocks_are_corrected::check(n, wall_ms, true_wall_ms(at)))
    }
}
