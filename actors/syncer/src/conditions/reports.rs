//! The latest report of each member, until it expires, and the interval between a node's own reports.
//!
//! Invariant: an empty report is not stored, so it withdraws the previous one.

use crate::context::Context;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use anser_model::NodeId;
use anser_proto::Tick;

/// Shorter problems, such as those of a normal start, are not reported.
pub(super) const FIRST_REPORT_MS: u64 = 1_000;
/// The shortest interval between reports. It grows with the cluster, which limits a node to 50 notices per
/// second of each kind.
const INTERVAL_MS_MIN: u64 = 2_000;
const INTERVAL_MS_PER_MEMBER: u64 = 20;
/// A report expires after this many of the intervals at which it is repeated.
const LIFETIME_INTERVALS: u64 = 3;

pub(super) fn interval_ms(cx: &Context) -> u64 {
    INTERVAL_MS_MIN.max(INTERVAL_MS_PER_MEMBER * cx.members())
}

/// The members' reports, each with its expiry.
#[derive(Debug, Default)]
pub(super) struct MemberReports<T>(BTreeMap<NodeId, (Arc<T>, Tick)>);

impl<T: Default + PartialEq> MemberReports<T> {
    /// Stores a member's report, which is repeated every `interval_ms`. Returns whether it has changed.
    pub fn insert(&mut self, cx: &Context, node: NodeId, report: T, interval_ms: u64) -> bool {
        if !cx.is_member(&node) {
            return false;
        }
        let known = self.0.remove(&node).map(|(known, _)| known).unwrap_or_default();
        let is_changed = *known != report;
        if report != T::default() {
            self.0.insert(node, (Arc::new(report), cx.now.plus_ms(LIFETIME_INTERVALS * interval_ms)));
        }
        is_changed
    }

    /// Discards the expired reports. Returns whether there were any.
    pub fn expire(&mut self, now: Tick) -> bool {
        self.0.extract_if(.., |_, (_, expiry)| *expiry <= now).count() > 0
    }

    pub fn next_expiry(&self) -> Option<Tick> {
        self.0.values().map(|(_, expiry)| *expiry).min()
    }

    pub fn snapshot(&self) -> BTreeMap<NodeId, Arc<T>> {
        self.0.iter().map(|(node, (report, _))| (*node, Arc::clone(report))).collect()
    }
}
