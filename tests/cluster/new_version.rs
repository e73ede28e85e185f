//! A cluster of which every member runs this build finds that out, keeps it on disk, and tells no difference between them.

use crate::harness::{READY_WITHIN, SOON, Signal, TestCluster, signal, wait_for};
use std::fs;

#[test]
fn a_cluster_of_new_nodes_is_soon_and_for_good_left_to_new_builds() {
    let cluster = TestCluster::start();
    let left = || {
        cluster.nodes.iter().all(|node| {
            let identity = fs::read_to_string(node.directory.join("data/identity")).unwrap();
            identity.contains("\nformat 9\n")
        })
    };
    wait_for("all members know that all are new", SOON, left);
    let agreed = || {
        let differences = &cluster.anser(&["cluster", "status", "--json"]).exits(0).json()["differences"];
        assert_eq!(differences["old"], serde_json::json!([]));
        assert_eq!(differences["clocks_ahead_ms"], serde_json::json!({}));
        differences["clocks_agreed"] == true
    };
    wait_for("the clocks are compared", SOON, agreed);

    cluster.anser(&["put", "k", "v"]).exits(0);
    let node = &cluster.nodes[0];
    let pid = node.pid();
    signal(pid, Signal::KILL);
    wait_for("it serves again", READY_WITHIN, || node.pid() != pid && node.is_ready());
    assert!(left());
    assert_eq!(cluster.anser(&["get", "k"]).exits(0).out, b"v");
}
