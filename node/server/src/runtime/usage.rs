//! Gathers the usage of the whole cluster on every node, for the console.
//!
//! In each round, a member reports to the first [`COLLECTORS`] members that it reaches, and each of those
//! sends its sum back. The member keeps the more complete sum. Any node collects for those that report to it,
//! so there is no election, and each side of a network partition sums itself.
//!
//! Invariant: a round's messages and bytes are proportional to the number of members, however many consoles
//! are open. Not notices to all members, whose cost is quadratic. Not polling by an open console, which could
//! not show the past traffic of a member that has died.

pub(super) mod activity;
mod collector;
pub(super) mod history;
#[cfg(test)]
mod tests;

use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::usage::{UsageReport, UsageSummary};
use history::History;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The length of a round.
pub(super) const ROUND_MS: u64 = 5000;
/// The second collector bridges the time until the death of the first one is noticed.
const COLLECTORS: usize = 2;
/// A report or a summary stands in for one that is lost or late, and then expires.
const LIFETIME_MS: u64 = ROUND_MS * 3 / 2;
/// A console counts as open for this long after its last poll.
const WATCHED_MS: u64 = 30_000;

/// A member's latest message, and the time of its arrival.
type Latest<T> = BTreeMap<NodeId, (Arc<T>, Tick)>;

/// The usage that this node has received, and its history.
#[derive(Default)]
pub(crate) struct ClusterUsage(Mutex<UsageState>);

#[derive(Default)]
struct UsageState {
    /// Of the members for which this node collects.
    reports: Latest<UsageReport>,
    /// The members to which this node has last reported.
    collectors: Vec<NodeId>,
    /// Of those collectors.
    summaries: Latest<UsageSummary>,
    history: History,
    watched_until: Tick,
}

/// The cluster's usage, as the console shows it.
pub(super) struct UsageView {
    /// `None` unless a collector has answered recently.
    pub(super) summary: Option<Arc<UsageSummary>>,
    pub(super) history: History,
}

fn is_fresh(arrived: Tick, now: Tick) -> bool {
    now < arrived.plus_ms(LIFETIME_MS)
}

impl ClusterUsage {
    /// Addresses this node's report to its collectors. `candidates` has the same order on every node.
    pub(super) fn report(
        &self,
        now: Tick,
        report: UsageReport,
        candidates: impl Iterator<Item = NodeId>,
    ) -> Vec<(NodeId, SyncReply)> {
        let collectors: Vec<NodeId> = candidates.take(COLLECTORS).collect();
        let mut state = self.lock();
        state.summaries.retain(|node, _| collectors.contains(node));
        state.collectors = collectors;
        let report = Box::new(UsageReport { is_watched: now < state.watched_until, ..report });
        state.collectors.iter().map(|node| (*node, SyncReply::UsageReport(report.clone()))).collect()
    }

    /// Stores a member's report, or a collector's summary.
    pub(super) fn on_notice(&self, now: Tick, from: NodeId, notice: SyncReply) {
        let mut state = self.lock();
        match notice {
            SyncReply::UsageReport(report) => _ = state.reports.insert(from, (Arc::from(report), now)),
            SyncReply::UsageSummary(summary) if state.collectors.contains(&from) => {
                state.summaries.insert(from, (Arc::from(summary), now));
            }
            _ => {}
        }
    }

    /// The summary for each member that has reported to this node.
    pub(super) fn summarize(&self, now: Tick) -> Vec<(NodeId, SyncReply)> {
        // A copy, so that the network does not wait for the sums.
        let reports: Vec<(NodeId, Arc<UsageReport>)> = {
            let mut state = self.lock();
            state.reports.retain(|_, (_, arrived)| is_fresh(*arrived, now));
            state.reports.iter().map(|(node, (report, _))| (*node, Arc::clone(report))).collect()
        };
        collector::summaries(&reports)
    }

    /// Adds the round's summary to the history.
    pub(super) fn end_round(&self, now: Tick) {
        let mut state = self.lock();
        if let Some(summary) = state.best_summary(now) {
            state.history.push(now, &summary);
        }
    }

    /// The figures for a console. The next reports ask the collectors for details.
    pub(super) fn watch(&self, now: Tick) -> UsageView {
        let mut state = self.lock();
        state.watched_until = now.plus_ms(WATCHED_MS);
        UsageView { summary: state.best_summary(now), history: state.history.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, UsageState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UsageState {
    /// The fresh summary of the most members, and of those the latest.
    fn best_summary(&self, now: Tick) -> Option<Arc<UsageSummary>> {
        let fresh = self.summaries.values().filter(|(_, arrived)| is_fresh(*arrived, now));
        let (summary, _) = fresh.max_by_key(|(summary, arrived)| (summary.reporting, *arrived))?;
        Some(Arc::clone(summary))
    }
}
