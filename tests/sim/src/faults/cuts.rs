//! Network partitions: symmetric, one-way, and between a client and a node.

use super::{Kind, Undo};
use crate::kernel::SECOND;
use crate::recorder::coverage::Injected;
use crate::rng::SimRng;
use crate::world::World;

/// Mean duration of a long partition, and the duration of the rare longest ones.
const LONG_US: u64 = 25 * SECOND;
const HALF_HOUR_US: u64 = 1800 * SECOND;
/// Probability, per million, that a long partition lasts half an hour.
const HALF_HOUR: u64 = 5_000;

impl World {
    /// Whether no active fault hinders communication between running nodes.
    pub(crate) fn all_are_reachable(&self) -> bool {
        let separates = |undo: &Undo| match undo {
            Undo::Cuts(_)
            | Undo::Grey(_)
            | Undo::Slowdown
            | Undo::Pause(_)
            | Undo::LossBurst
            | Undo::Overload(..) => true,
            Undo::Disk(_) | Undo::FullDisk(_) | Undo::LowDiskSpace(_) | Undo::Restart(_) | Undo::Clock(_) => {
                false
            }
        };
        !self.faults.active.values().any(separates)
    }

    /// Injects a network partition of the given kind.
    pub(super) fn cut(&mut self, kind: Kind, n: usize, rng: &mut SimRng) {
        let nodes = self.nodes.len();
        let mut cuts = Vec::new();
        let mut lasts_us = rng.wait(2 * SECOND);
        match kind {
            Kind::Partition | Kind::LongPartition => {
                let long = kind == Kind::LongPartition;
                self.coverage.inject(if long { Injected::LongPartition } else { Injected::Partition });
                if long {
                    lasts_us = if rng.chance(HALF_HOUR) {
                        HALF_HOUR_US
                    } else {
                        LONG_US / 2 + rng.wait(LONG_US / 2)
                    };
                    // Extend the fault phase, so that the partition heals while other faults continue.
                    self.faults_until = self.faults_until.max(self.now() + lasts_us + 5 * SECOND);
                }
                // Sometimes clients reach both sides, and can read on one and write on the other.
                let ends = if rng.chance(400_000) { nodes } else { nodes + self.clients.len() };
                let sides: Vec<bool> = (0..ends).map(|_| rng.chance(500_000)).collect();
                for from in 0..sides.len() {
                    cuts.extend((0..sides.len()).filter(|to| sides[from] != sides[*to]).map(|to| (from, to)));
                }
            }
            Kind::OneWay => {
                self.coverage.inject(Injected::OneWay);
                cuts.push((n, rng.index(nodes)));
            }
            _ => {
                self.coverage.inject(Injected::ClientCut);
                let client = nodes + rng.index(self.clients.len());
                cuts.push((n, client));
                if rng.chance(400_000) {
                    cuts.push((client, n));
                }
            }
        }
        for (from, to) in &cuts {
            self.network.cut(*from, *to, true);
        }
        self.undo_after(lasts_us, Undo::Cuts(cuts));
    }
}
