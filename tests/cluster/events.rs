//! The record of the cluster's changes, and maintenance windows.
//!
//! I-233: clients receive no events, and the console's events name no operator or client.

use crate::access::{issue, run_as};
use anser_testkit::{SOON, Setup, TestCluster, wait_for};
use serde_json::{Value, json};

const MAINTENANCE_END: &str = "anser_maintenance_end_timestamp_seconds";

/// Waits for the event with this description.
fn event(cluster: &TestCluster, description: &str) -> Value {
    let mut found = None;
    wait_for(description, SOON, || {
        let document = cluster.cli("cluster events --json").exits(0).json();
        let events = document["events"].as_array().unwrap();
        found = events.iter().find(|event| event["description"] == description).cloned();
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn events_name_the_operator_in_every_log_but_not_to_clients_or_the_console() {
    let mut cluster = TestCluster::start();
    assert!(cluster.cli("cluster events").exits(0).text().contains("initialized the cluster"));
    issue(&cluster, "operator", "night-shift");
    issue(&cluster, "client", "web");
    for command in ["repair", "keyspace create orders", "keyspace drop orders --yes", "access revoke billing"]
    {
        run_as(&cluster, "night-shift", command).exits(0);
    }
    for node in &cluster.nodes {
        for change in ["asks to repair", "dropped keyspace orders", "revoked billing"] {
            wait_for(change, SOON, || {
                node.log().lines().any(|line| line.contains(change) && line.contains("night-shift"))
            });
        }
    }
    run_as(&cluster, "web", "cluster events").refused(6, &["operator"]);

    cluster.restart();
    let document = cluster.cli("cluster events --json").exits(0).json();
    assert_eq!(document["events"][0]["kind"], "initialization");
    assert_eq!(document["events"][0]["requester"]["kind"], "operator");
    let dropped = event(&cluster, "dropped keyspace orders");
    assert_eq!(dropped["requester"], json!({ "kind": "operator", "name": "night-shift" }));
    assert!(cluster.cli("cluster events").exits(0).text().contains("operator night-shift"));
    let console = cluster.nodes[0].page("/console/state")["view"]["cluster"]["events"].to_string();
    assert!(console.contains("dropped keyspace orders"), "{console}");
    assert!(!console.contains("night-shift") && !console.contains("billing"), "{console}");
}

#[test]
fn dead_member_is_replaced_only_once_the_maintenance_has_ended() {
    let words = &["--nodes", "4", "--no-restart"];
    let settings = &[("ANSER_CLUSTER_REPLACE_AFTER", "1s")];
    let cluster = TestCluster::start_as(Setup { words, settings, ..Setup::default() });
    cluster.cli("cluster maintenance --for 4h").exits(0);
    cluster.cli("cluster maintenance --for 8d").refused(2, &["at most 7d"]);
    cluster.nodes[3].kill();
    cluster.wait_dead(&[3]);
    let status = cluster.cli("cluster status --json").exits(0).json();
    assert!(status["maintenance"]["left_seconds"].as_u64().unwrap() > 14_000, "{status}");
    assert!(cluster.nodes[0].metric(MAINTENANCE_END, &[]) > 0.0);

    // The shorter window still outlasts `replace_after`.
    cluster.cli("cluster maintenance --for 3s").exits(0);
    let ended = event(&cluster, "ended maintenance");
    let replaced = event(&cluster, "replaced n4");
    assert!(replaced["ring_version"].as_u64() > ended["ring_version"].as_u64(), "{replaced} {ended}");
    assert_eq!(replaced["cause"], "member dead");
    wait_for("the metric is reset", SOON, || cluster.nodes[0].metric(MAINTENANCE_END, &[]) == 0.0);
}
