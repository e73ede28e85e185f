//! The series of updates in available keyspaces: batches, forwarding and failover.

use anser_machine::UpdateCount;
use metrics::{Counter, Histogram, counter, histogram};

/// The metric handles for [`UpdateCount`].
pub(super) struct UpdateMeter {
    batch: Histogram,
    blind_sets: Counter,
    forwards: Counter,
    probes: Counter,
    failovers: Counter,
    fallbacks: Counter,
    purges: Counter,
}

impl UpdateMeter {
    pub fn new() -> UpdateMeter {
        UpdateMeter {
            batch: histogram!("anser_update_batch"),
            blind_sets: counter!("anser_update_blind_sets_total"),
            forwards: counter!("anser_update_forwards_total"),
            probes: counter!("anser_update_probes_total"),
            failovers: counter!("anser_update_failovers_total"),
            fallbacks: counter!("anser_update_fallbacks_total"),
            purges: counter!("anser_update_purges_total"),
        }
    }

    pub fn count(&self, count: UpdateCount) {
        match count {
            UpdateCount::Batch(requests) => self.batch.record(f64::from(requests)),
            UpdateCount::BlindSet => self.blind_sets.increment(1),
            UpdateCount::Forward => self.forwards.increment(1),
            UpdateCount::Probe => self.probes.increment(1),
            UpdateCount::Failover => self.failovers.increment(1),
            UpdateCount::Fallback => self.fallbacks.increment(1),
            UpdateCount::Purge => self.purges.increment(1),
        }
    }
}
