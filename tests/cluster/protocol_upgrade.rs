//! When every member runs this build, the cluster upgrades its protocol version, persists that, and reports
//! no differences between members.

use anser_testkit::{READY_WITHIN, SOON, Signal, TestCluster, signal, wait_for};
use std::fs;

/// The line of the identity file that names the newest data format.
const NEWEST_FORMAT: &str = "\nformat 13\n";

#[test]
fn cluster_of_current_nodes_upgrades_its_format_permanently() {
    let cluster = TestCluster::start();
    let left = || {
        cluster.nodes.iter().all(|node| {
            let identity = fs::read_to_string(node.directory.join("data/identity")).unwrap();
            identity.contains(NEWEST_FORMAT)
        })
    };
    wait_for("every data directory has the new format", SOON, left);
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
    wait_for("the node is ready again", READY_WITHIN, || node.pid() != pid && node.is_ready());
    assert!(left());
    assert_eq!(cluster.anser(&["get", "k"]).exits(0).out, b"v");
}
