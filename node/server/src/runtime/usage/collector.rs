//! Sums the members' reports, and chooses the members that get the details.

use super::activity;
use anser_model::{KeyspaceId, NodeId};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::usage::{Activity, KeyspaceUsage, UsageDetails, UsageReport, UsageSummary};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most members that get the details. In a cluster of up to this size all do, so that a console is
/// complete as soon as it is opened. In a larger one, only those with an open console do.
pub(super) const DETAILED_MEMBERS_MAX: usize = 16;

/// A summary for the sender of each report.
pub(super) fn summaries(reports: &[(NodeId, Arc<UsageReport>)]) -> Vec<(NodeId, SyncReply)> {
    let mut sum = Activity::default();
    for (_, report) in reports {
        activity::add(&mut sum, &report.activity);
    }
    let details = details(reports);
    let is_small = reports.len() <= DETAILED_MEMBERS_MAX;
    let wanting = reports.iter().filter(|(_, report)| is_small || report.is_watched);
    let detailed: Vec<NodeId> = wanting.map(|(node, _)| *node).take(DETAILED_MEMBERS_MAX).collect();
    let summary = |node: &NodeId| UsageSummary {
        reporting: u32::try_from(reports.len()).unwrap_or(u32::MAX),
        activity: sum.clone(),
        details: detailed.contains(node).then(|| details.clone()),
    };
    reports.iter().map(|(node, _)| (*node, SyncReply::UsageSummary(Box::new(summary(node))))).collect()
}

fn details(reports: &[(NodeId, Arc<UsageReport>)]) -> UsageDetails {
    let mut keyspaces: BTreeMap<KeyspaceId, KeyspaceUsage> = BTreeMap::new();
    for part in reports.iter().flat_map(|(_, report)| &report.keyspaces) {
        let sum = keyspaces.entry(part.keyspace).or_insert(KeyspaceUsage { bytes: 0, requests: 0, ..*part });
        sum.bytes = sum.bytes.saturating_add(part.bytes);
        sum.requests = sum.requests.saturating_add(part.requests);
    }
    UsageDetails {
        members: reports.iter().map(|(node, report)| (*node, report.member)).collect(),
        keyspaces: keyspaces.into_values().collect(),
    }
}
