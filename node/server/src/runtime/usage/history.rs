//! The last hour of the cluster's requests, errors and latency.
//!
//! Invariant: its memory is constant, whatever the numbers of members and keyspaces. Deliberately absent:
//! storage on disk. The other members keep their histories while one restarts.

use super::{ROUND_MS, activity};
use anser_proto::Tick;
use anser_proto::usage::UsageSummary;
use std::collections::VecDeque;

const HISTORY_MS: u64 = 3_600_000;
const POINTS_MAX: usize = (HISTORY_MS / ROUND_MS) as usize;

/// One round. Rates are per hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryPoint {
    pub(crate) at: Tick,
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) p50_us: Option<u32>,
    pub(crate) p99_us: Option<u32>,
}

impl HistoryPoint {
    pub(crate) fn new(at: Tick, summary: &UsageSummary) -> HistoryPoint {
        let buckets = activity::of_all_operations(&summary.activity);
        HistoryPoint {
            at,
            requests: activity::total(&buckets),
            errors: summary.activity.errors,
            p50_us: activity::quantile_us(&buckets, 0.5),
            p99_us: activity::quantile_us(&buckets, 0.99),
        }
    }
}

/// The rounds that had a summary, oldest first.
#[derive(Clone, Default)]
pub(crate) struct History(VecDeque<HistoryPoint>);

impl History {
    pub(super) fn push(&mut self, now: Tick, summary: &UsageSummary) {
        if self.0.len() == POINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(HistoryPoint::new(now, summary));
    }

    /// The points of the hour before `now`.
    pub(crate) fn points(&self, now: Tick) -> impl Iterator<Item = &HistoryPoint> {
        self.0.iter().filter(move |point| now <= point.at.plus_ms(HISTORY_MS))
    }
}
