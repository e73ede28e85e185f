//! Lists metric names with their types, labels and label values.

use super::Lines;
use anser_testkit::{Sample, TestNode, http_get, samples};

/// Labels whose values depend on the machine or the cluster.
const OPEN: [&str; 4] = ["address", "le", "peer", "shard"];
/// Keyspaces that the test creates. Whether one node has series for them is not part of the interface.
const TEST_KEYSPACES: [&str; 4] = ["documents", "bank", "copy", "events"];

/// One line per metric and per label value.
pub fn lines(node: &TestNode) -> Lines {
    let (status, page) = http_get(node.http, "/metrics").expect("the metrics page");
    let mut lines = Lines::from([format!("GET /metrics {status}")]);
    let kinds = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    lines.extend(kinds.map(|kind| format!("metric {kind}")));
    let is_stable = |sample: &&Sample| !TEST_KEYSPACES.iter().any(|name| sample.is("keyspace", name));
    for sample in samples(&page).iter().filter(is_stable) {
        for (label, value) in &sample.labels {
            let is_open = OPEN.contains(&label.as_str()) || sample.name == "anser_build_info";
            let value = if is_open { "" } else { value };
            lines.insert(format!("metric {}{{{label}={value}}}", sample.name));
        }
    }
    lines
}
