//! The cluster's usage in the console's document. Its rates are per second.

use crate::runtime::facts::Facts;
use crate::runtime::monitors::usage_reports::is_exchanged;
use crate::runtime::usage::activity::{self, per_second};
use crate::runtime::usage::history::HistoryPoint;
use crate::runtime::usage::{ROUND_MS, UsageView};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::usage::{KeyspaceUsage, MemberUsage, OPERATIONS, UsageSummary};
use anser_proto::{Tick, Version};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The current requests, and their history.
pub(super) fn document(view: &UsageView, facts: &Facts, now: Tick) -> Value {
    json!({
        "is_exchanged": is_exchanged(facts),
        "round_seconds": ROUND_MS / 1000,
        "now": view.summary.as_ref().map(|summary| current(summary, now)),
        "history": view.history.points(now).map(|one| point(one, now)).collect::<Vec<_>>(),
    })
}

fn current(summary: &UsageSummary, now: Tick) -> Value {
    let operations = OPERATIONS.iter().zip(&summary.activity.latency).map(|(name, buckets)| {
        let requests = per_second(activity::total(buckets));
        json!({ "name": name, "requests": requests, "p99_us": activity::quantile_us(buckets, 0.99) })
    });
    json!({
        "reporting": summary.reporting,
        "total": point(&HistoryPoint::new(now, summary), now),
        "operations": operations.collect::<Vec<_>>(),
    })
}

/// An array of rounded numbers, since each poll carries the whole hour.
fn point(point: &HistoryPoint, now: Tick) -> Value {
    let rate = |per_hour| (per_second(per_hour) * 100.0).round() / 100.0;
    let age_seconds = now.since_us(point.at) / 1_000_000;
    json!([age_seconds, rate(point.requests), rate(point.errors), point.p50_us, point.p99_us])
}

/// The usage of each member and keyspace.
pub(super) struct UsageRows {
    members: BTreeMap<NodeId, MemberUsage>,
    /// `None` without details.
    keyspaces: Option<BTreeMap<KeyspaceId, KeyspaceUsage>>,
}

impl UsageRows {
    pub(super) fn new(view: &UsageView) -> UsageRows {
        let details = view.summary.as_ref().and_then(|summary| summary.details.as_ref());
        UsageRows {
            members: details.iter().flat_map(|details| &details.members).copied().collect(),
            keyspaces: details
                .map(|details| details.keyspaces.iter().map(|one| (one.keyspace, *one)).collect()),
        }
    }

    pub(super) fn member(&self, node: &NodeId) -> Option<Value> {
        let usage = self.members.get(node)?;
        Some(json!({
            "requests": per_second(usage.requests), "errors": per_second(usage.errors),
            "cpu_cores": usage.cpu_millicores.map(|millicores| f64::from(millicores) / 1e3),
            "cores": usage.cores,
            "resident_bytes": usage.resident_bytes, "memory_target_bytes": usage.memory_target_bytes,
            "stored_bytes": usage.stored_bytes,
            "disk_free_bytes": usage.disk_free_bytes, "disk_size_bytes": usage.disk_size_bytes,
        }))
    }

    /// A member's release. Without its report, the protocol of its last connection tells all but the patch.
    pub(super) fn release(&self, node: &NodeId, facts: &Facts) -> Option<String> {
        if let Some(MemberUsage { release: [major, minor, patch], .. }) = self.members.get(node) {
            return Some(format!("{major}.{minor}.{patch}"));
        }
        // A newer release also speaks this node's newest protocol.
        let protocol = *facts.peer_versions.get(node)?;
        Some(format!("0.{protocol}{}", if protocol == Version::NEWEST { "+" } else { "" }))
    }

    pub(super) fn keyspace(&self, id: KeyspaceId) -> Option<Value> {
        let usage = self.keyspaces.as_ref()?.get(&id);
        Some(json!({
            "bytes": usage.map_or(0, |usage| usage.bytes),
            "requests": usage.map_or(0.0, |usage| per_second(usage.requests)),
        }))
    }
}
