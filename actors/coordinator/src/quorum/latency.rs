//! Read latency estimates per replica, and the budget for hedged reads.
//!
//! The estimator is a moving mean and mean deviation, from Jacobson, "Congestion Avoidance and Control"
//! (1988).

use crate::config::HEDGE_BURST;
use crate::quorum::node_map::NodeMap;
use anser_model::NodeId;

/// The estimate for a replica without samples.
const UNMEASURED: Estimate = Estimate { mean_us: 500, deviation_us: 500 };
/// Inverse weight of a new sample in the mean.
const MEAN_PARTS: i64 = 8;
/// Inverse weight of a new sample in the deviation.
const DEVIATION_PARTS: i64 = 4;
/// The p95 latency is estimated as this many deviations above the mean.
const P95_DEVIATIONS: i64 = 3;
/// Longer samples are clamped to this.
const SAMPLE_US_MAX: u64 = 10_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Estimate {
    mean_us: i64,
    deviation_us: i64,
}

/// Latency estimates, at most one per ring member.
#[derive(Debug, Default)]
pub(crate) struct Latency(NodeMap<Estimate>);

impl Latency {
    /// Adds a sample: the latency of an answer, or the time waited for one that did not come.
    pub fn sample(&mut self, node: NodeId, us: u64) {
        let us = i64::try_from(us.min(SAMPLE_US_MAX)).unwrap_or(i64::MAX);
        let first = Estimate { mean_us: us, deviation_us: us / 2 };
        self.0
            .entry(node)
            .and_modify(|estimate| {
                let off = us - estimate.mean_us;
                estimate.mean_us += off / MEAN_PARTS;
                estimate.deviation_us += (off.abs() - estimate.deviation_us) / DEVIATION_PARTS;
            })
            .or_insert(first);
    }

    pub fn mean_us(&self, node: &NodeId) -> u64 {
        u64::try_from(self.estimate(node).mean_us).unwrap_or(0)
    }

    pub fn p95_us(&self, node: &NodeId) -> u64 {
        let Estimate { mean_us, deviation_us } = self.estimate(node);
        u64::try_from(mean_us + P95_DEVIATIONS * deviation_us).unwrap_or(0)
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| keep(node));
    }

    fn estimate(&self, node: &NodeId) -> Estimate {
        self.0.get(node).copied().unwrap_or(UNMEASURED)
    }
}

/// The cost of one hedged read, in budget units.
const HEDGE_COST: u32 = 1000;

/// A token bucket that limits hedged reads to a share of all reads, so that hedging cannot double an
/// overload.
#[derive(Debug)]
pub(crate) struct HedgeBudget {
    per_mille: u32,
    saved: u32,
}

impl HedgeBudget {
    /// Creates a full budget.
    pub fn new(per_mille: u32) -> HedgeBudget {
        HedgeBudget { per_mille, saved: HEDGE_BURST * HEDGE_COST }
    }

    /// Credits the share that one read earns.
    pub fn earn(&mut self) {
        self.saved = self.saved.saturating_add(self.per_mille).min(HEDGE_BURST * HEDGE_COST);
    }

    /// Takes one hedged read from the budget. Returns false if the budget is exhausted.
    pub fn spend(&mut self) -> bool {
        let Some(left) = self.saved.checked_sub(HEDGE_COST) else { return false };
        self.saved = left;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_samples() {
        let a = NodeId([1; 16]);
        let b = NodeId([2; 16]);
        let mut latency = Latency::default();
        for _ in 0..100 {
            latency.sample(a, 1_000);
            latency.sample(b, 30_000);
        }
        assert!((900..1_100).contains(&latency.mean_us(&a)), "{}", latency.mean_us(&a));
        assert!(latency.p95_us(&a) < 1_500, "{}", latency.p95_us(&a));
        assert!(latency.mean_us(&b) > latency.mean_us(&a));
        assert!(latency.p95_us(&b) >= 30_000, "{}", latency.p95_us(&b));
        latency.retain(|node| *node == a);
        assert_eq!(latency.mean_us(&b), 500);
    }

    #[test]
    fn the_budget_is_a_share_with_a_bounded_burst() {
        let mut budget = HedgeBudget::new(20);
        let burst = (0..100).filter(|_| budget.spend()).count();
        assert_eq!(burst, 16);
        let hedged = (0..10_000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        assert_eq!(hedged.count(), 200);
    }
}
