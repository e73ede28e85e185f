//! Extracts the console's figures from the recorder's Prometheus text, which is the only way to read them.
//! Separate counters for the console would add work to every request.

use anser_gateway::refusals::REASONS;
use anser_proto::usage::{LatencyBuckets, OPERATIONS};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The metrics that the console shows, without the prefix `anser_`.
const TOTALS: [&str; 10] = [
    "certificate_expiry_seconds",
    "collection_last_warning_seconds",
    "disk_bytes",
    "disk_free_bytes",
    "hints_delivered_total",
    "read_repairs_total",
    "sync_bytes_total",
    "sync_keys_repaired_total",
    "sync_rounds_total",
    "tombstones",
];

/// The name, labels and value of each sample.
fn samples(page: &str) -> impl Iterator<Item = (&str, &str, f64)> {
    page.lines().filter_map(|line| {
        let (series, value) = line.strip_prefix("anser_")?.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        Some((name, labels, value.parse().ok()?))
    })
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.split('"').next())
}

/// Each of [`TOTALS`] that has been recorded, summed over its labels.
pub(super) fn totals(page: &str) -> BTreeMap<&str, f64> {
    let mut totals = BTreeMap::new();
    for (name, _, value) in samples(page).filter(|(name, ..)| TOTALS.contains(name)) {
        *totals.entry(name).or_default() += value;
    }
    totals
}

/// The reasons for which the Redis gateway has refused commands, if they need attention.
pub(super) fn refusals(page: &str) -> Vec<Value> {
    let of_gateway = samples(page).filter(|(name, ..)| name.starts_with("redis_"));
    let values: BTreeMap<(&str, &str), f64> = of_gateway
        .filter_map(|(name, labels, value)| Some(((name, label(labels, "reason")?), value)))
        .collect();
    let reasons = REASONS.iter().filter(|reason| reason.needs_attention());
    reasons
        .filter_map(|reason| {
            let count = values.get(&("redis_refusals_total", reason.name)).filter(|count| **count > 0.0)?;
            let last = values.get(&("redis_last_refusal_seconds", reason.name))?;
            Some(json!({ "reason": reason.name, "remedy": reason.remedy, "count": count, "last_seconds": last }))
        })
        .collect()
}

/// The requests since the start in each latency bucket, for each of [`OPERATIONS`].
pub(crate) fn latency(page: &str) -> [LatencyBuckets; OPERATIONS.len()] {
    let buckets: Vec<_> = samples(page).filter(|(name, ..)| *name == "request_seconds_bucket").collect();
    OPERATIONS.map(|op| {
        let of_op = buckets.iter().filter(|(_, labels, _)| label(labels, "op") == Some(op));
        let mut counts = LatencyBuckets::default();
        // The page has ascending bounds, and cumulative counts.
        let mut below = 0.0;
        for (count, (_, _, cumulative)) in counts.iter_mut().zip(of_op) {
            *count = (cumulative - below) as u64;
            below = *cumulative;
        }
        counts
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# TYPE anser_tombstones gauge\n\
        anser_tombstones{shard=\"0\"} 2\n\
        anser_tombstones{shard=\"1\"} 3\n\
        anser_disk_bytes 7\n\
        anser_ring_step 1\n\
        anser_request_seconds_bucket{op=\"get\",le=\"0.5\"} 4\n\
        anser_request_seconds_bucket{op=\"get\",le=\"+Inf\"} 6\n\
        anser_request_seconds_count{op=\"get\"} 6\n";

    #[test]
    fn totals_are_summed_over_labels() {
        assert_eq!(totals(PAGE), BTreeMap::from([("disk_bytes", 7.0), ("tombstones", 5.0)]));
    }

    #[test]
    fn latency_is_counted_by_operation_and_bucket() {
        assert_eq!(OPERATIONS, anser_machine::Op::ALL.map(anser_machine::Op::name));
        let [put, get, ..] = latency(PAGE);
        assert_eq!(put, LatencyBuckets::default());
        assert_eq!(get[..3], [4, 2, 0]);
    }
}
