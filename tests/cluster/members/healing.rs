//! Healing without an operator, and what operators see while a guard holds it back.

use super::{check_ring, ring};
use crate::console;
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, wait_for};
use serde_json::{Value, json};

/// Waits for a `cluster status --json` that meets `condition`.
fn status_when(cluster: &TestCluster, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let mut status = Value::Null;
    wait_for(what, SOON, || {
        status = cluster.cli("cluster status --json").exits(0).json();
        condition(&status)
    });
    status
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn second_dead_member_is_healed_and_both_are_removed() {
    let words = &["--nodes", "5", "--no-restart"];
    let settings = &[("ANSER_CLUSTER_REPLACE_AFTER", "1s"), ("ANSER_CLUSTER_REMOVE_AFTER", "15s")];
    // Alone, since a member is seen as vacated only if its replicas move before its removal is due.
    let cluster = TestCluster::start_as(Setup { words, settings, alone: true, ..Setup::default() });
    cluster.cli("put k kept --consistency all").exits(0);
    for victim in [4, 3] {
        cluster.nodes[victim].kill();
        let name = &cluster.nodes[victim].name;
        wait_for("the member's replicas have moved", SOON, || {
            let ring = cluster.cli("cluster ring --json").exits(0).json();
            ring["settled"] == true && ring["members"][name]["replicas"].as_u64().unwrap_or(0) == 0
        });
        let dead = |metric: &str| cluster.nodes[0].metric(metric, &[("state", "dead")]);
        wait_for("the healed loss no longer pages", SOON, || {
            let vacated = dead("anser_vacated_members");
            vacated > 0.0 && vacated == dead("anser_members")
        });
    }
    status_when(&cluster, "both are removed", |status| status["members"].as_array().unwrap().len() == 3);
    check_ring(&cluster, 3);
    assert_eq!(cluster.cli("get k --consistency all").exits(0).out, b"kept");
}

#[test]
#[ignore = "outwaits long timers"]
fn members_that_fall_silent_together_wait_for_the_operator() {
    let words = &["--nodes", "5", "--no-restart"];
    let settings = &[("ANSER_CLUSTER_REPLACE_AFTER", "1s"), ("ANSER_CLUSTER_REMOVE_AFTER", "10s")];
    let cluster = TestCluster::start_as(Setup { words, settings, ..Setup::default() });
    cluster.take_down(&[3, 4]);
    wait_for("the removal is announced", SOON, || {
        cluster.cli("cluster status").exits(0).text().contains("n5 is due for removal in")
    });
    let blocked = || cluster.nodes[0].metric("anser_removal_blocked_members", &[]);
    wait_for("both removals are held", READY_WITHIN, || blocked() == 2.0);
    let text = cluster.cli("cluster status").exits(0).text();
    assert!(text.contains("`anser cluster remove n5 --dead`"), "{text}");
    let status = cluster.cli("cluster status --json").exits(0).json();
    let partners_of_n4 = status["removals"][0]["held"]["partners"].as_array().unwrap();
    assert!(partners_of_n4.contains(&json!("n5")), "{status}");
    assert_eq!(status["members"].as_array().unwrap().len(), 5);
    let is_held = |blocker: &Value| blocker["kind"] == "removal_held";
    assert!(status["blockers"].as_array().unwrap().iter().any(is_held), "{status}");
}

#[test]
fn operator_sees_the_guard_and_the_replicas_on_a_dead_member() {
    let settings = &[("ANSER_CLUSTER_REPLACE_AFTER", "1s")];
    let cluster = TestCluster::start_as(Setup { words: &["--no-restart"], settings, ..Setup::default() });
    let has_reported = |member: &Value| member["risks"]["corruption"]["found"] == 0;
    let status = status_when(&cluster, "every member has reported", |status| {
        status["members"].as_array().unwrap().iter().all(has_reported)
    });
    assert_eq!(status["risks"], json!([]));
    assert_eq!(status["live_replicas"][0]["partitions"], json!([0, 0, 0, 256]));

    cluster.take_down(&[2]);
    for node in &cluster.nodes[..2] {
        let blocked = || node.metric("anser_healing_blocked_members", &[("guard", "too_few_nodes")]);
        wait_for("the guard is reported", SOON, || blocked() == 1.0);
        assert_eq!(node.metric("anser_partitions_by_live_replicas", &[("live", "2")]), 256.0);
        assert_eq!(node.metric("anser_partition_health", &[("state", "under_replicated")]), 256.0);
    }
    for command in ["cluster status", "cluster ring"] {
        let text = cluster.cli(command).exits(0).text();
        assert!(text.contains("partitions of keyspace default by live replicas: 256 with 2"), "{text}");
        assert!(text.contains("blocked: the replicas of n3 are not re-replicated"), "{text}");
        assert!(!text.contains("in place"), "{text}");
    }
    let blocker = &ring(&cluster)["blockers"][0];
    assert_eq!([&blocker["kind"], &blocker["guard"]], ["healing_held", "too_few_nodes"], "{blocker}");
    assert_eq!(blocker["down"], json!(["n3"]));
    console::check_healing_held(&cluster.nodes[0]);
}
