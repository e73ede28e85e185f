//! Changing the replication factor of a linearizable keyspace under load loses and repeats no increment.

use super::KEYSPACE;
use super::nodes::Nodes;
use super::workload::{Plan, Use, Workload};
use anser_sim::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply};
use anser_testkit::SOON;
use std::collections::BTreeMap;

/// Acknowledged increments before and after each change.
const INCREMENTS: u64 = 100;

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn no_increment_is_lost_while_the_replication_factor_changes() {
    let nodes = Nodes::start(5, 0);
    let plan = Plan { seed: 0, clients: 8, keys: 100, uses: &[Use::Counter], timeouts: &[SOON] };
    let workload = Workload::start(nodes.profile(), plan);
    for replicas in ["5", "1", "3"] {
        workload.await_writes(INCREMENTS);
        let words = ["keyspace", "alter", KEYSPACE, "--replicas", replicas, "--fewer-replicas", "--json"];
        let done = nodes.anser(&words).exits(0).json();
        assert!(done["moved"].as_u64() > Some(0) && done["left"] == 0, "{done}");
    }
    workload.await_writes(INCREMENTS);
    let history = workload.end();
    history.assert_linearizable();
    nodes.assert_no_panics();

    // Each key's acknowledged increments, unknown increments, and final value. The last event is its read.
    let mut counters: BTreeMap<u64, (i64, i64, i64)> = BTreeMap::new();
    for event in &history.events {
        let (acknowledged, unknown, total) = counters.entry(event.key).or_default();
        match (event.command, event.outcome) {
            (
                CheckedCommand::Get,
                CheckedOutcome::Replied { reply: CheckedReply::Value { value, .. }, .. },
            ) => *total = value,
            (CheckedCommand::Increment { .. }, CheckedOutcome::Replied { .. }) => *acknowledged += 1,
            (CheckedCommand::Increment { .. }, CheckedOutcome::Unknown) => *unknown += 1,
            _ => {}
        }
    }
    for (key, (acknowledged, unknown, total)) in counters {
        assert_eq!((total, unknown), (acknowledged, 0), "key {key}");
    }
}
