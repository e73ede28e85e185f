//! Topology changes while nodes are down or permanently lost.

use super::{check_ring, ring, start_new_node, start_node};
use crate::console;
use anser_testkit::{SOON, Setup, TestCluster, wait_for};
use serde_json::json;

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn dead_node_with_sole_replicas_blocks_only_their_keyspace() {
    let words = &["--nodes", "4", "--no-restart"];
    let settings = &[("ANSER_CLUSTER_REPLACE_AFTER", "1s")];
    let cluster = TestCluster::start_as(Setup { words, settings, ..Setup::default() });
    cluster.anser(&["keyspace", "create", "cache", "--replicas", "1"]).exits(0);
    cluster.take_down(&[3]);
    wait_for("keyspace default is re-replicated", SOON, || ring(&cluster)["members"]["n4"]["copies"] == 0);
    cluster.wait_ring_known();

    let status = cluster.anser(&["cluster", "status", "--json"]).exits(0).json();
    let blocker = &status["blockers"][0];
    let left = &status["members"][3]["replicas"];
    assert_eq!([&blocker["keyspaces"], &blocker["down"]], [&json!(["cache"]), &json!(["n4"])], "{status}");
    assert_eq!([&blocker["partitions"], &ring(&cluster)["members"]["n4"]["replicas"]], [left, left]);
    let text = cluster.anser(&["cluster", "status"]).exits(0).text();
    for part in ["have not been re-replicated", "`anser cluster remove n4 --dead`", "counts all keyspaces"] {
        assert!(text.contains(part), "{text}");
    }
    console::check_blocked(&cluster.nodes[0], left.as_u64().unwrap());

    let plan = cluster.anser(&["cluster", "plan", "remove-dead=n4", "--json"]).exits(0).json();
    assert_eq!(
        [&plan["warnings"][0]["keyspace"], &plan["warnings"][0]["partitions"]],
        [&json!("cache"), left]
    );
    let removed = cluster.anser(&["cluster", "remove", "n4", "--dead"]).exits(0);
    assert!(removed.err.starts_with("warning: keyspace cache loses the last replicas"), "{removed:?}");
    assert!(!removed.err.contains("continuing"), "no pause without a terminal: {removed:?}");
    check_ring(&cluster, 3);
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn cluster_recovers_from_losing_the_only_data_centre_of_a_keyspace() {
    let cluster = TestCluster::start_with(&["--dcs", "3", "--nodes", "1", "--no-restart"]);
    let [first, second] = [0, 1].map(|node| cluster.nodes[node].name.as_str());
    cluster.anser(&["keyspace", "create", "local", "--replicas", "dc1=1"]).exits(0);
    cluster.anser(&["put", "k", "kept", "--consistency", "all"]).exits(0);
    cluster.anser(&["cluster", "remove", first, "--fewer-replicas"]).refused(2, &["keyspace local"]);
    cluster.take_down(&[0, 1]);
    let status = cluster.anser(&["cluster", "status"]).exits(0).text();
    assert!(status.contains(&format!("accept-loss --without {first} {second}")), "{status}");
    console::check_sites_down(&cluster.nodes[2]);

    let preview = cluster.anser(&["cluster", "accept-loss", "--without", first, second]).exits(0).text();
    let accepted = cluster.anser(&["cluster", "accept-loss", "--yes", "--without", first, second]).exits(0);
    for text in [preview, accepted.err] {
        assert!(text.starts_with("warning: keyspace local loses all its replicas"), "{text}");
    }
    wait_for("the ring settles", SOON, || ring(&cluster)["settled"] == true);
    assert_eq!(cluster.anser(&["get", "k"]).exits(0).out, b"kept");
    cluster.anser(&["keyspace", "create", "local", "--replicas", "dc3=1"]).exits(0);
}

#[test]
fn dead_node_is_replaced_under_its_own_name_and_address() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.anser(&["put", "k", "kept"]).exits(0);
    cluster.take_down(&[2]);
    let address = cluster.nodes[2].quic.to_string();
    let _node = start_new_node(&cluster, "n3", "dc1", cluster.nodes[2].quic.port());
    cluster.anser(&["join", &address]).refused(2, &["`anser cluster replace n3 ADDRESS --dead`"]);
    let join = format!("join={address}");
    let plan = cluster.anser(&["cluster", "plan", &join, "remove-dead=n3", "--json"]).exits(0).json();
    assert_eq!([&plan["members"]["n3"]["takes"], &plan["members"]["n3"]["gives"]], [256, 256], "{plan}");

    cluster.anser(&["cluster", "replace", "n3", &address, "--dead", "--no-wait"]).exits(0);
    // Repeating the command must not remove the replacement.
    cluster.anser(&["cluster", "replace", "n3", &address, "--dead"]).exits(0);
    cluster.anser(&["cluster", "replace", "n3", &address]).refused(2, &["cannot replace itself"]);
    check_ring(&cluster, 3);
    assert_eq!(cluster.anser(&["get", "k", "--consistency", "all"]).exits(0).out, b"kept");
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn rebuild_that_waits_for_a_removed_node_can_be_released_by_accept_loss() {
    let cluster = TestCluster::start_with(&["--nodes", "5", "--no-restart"]);
    cluster.anser(&["put", "k", "kept", "--consistency", "all"]).exits(0);
    cluster.take_down(&[3, 4]);
    cluster.nodes[3].wipe();
    let _node = start_node(&cluster.nodes[3].directory);
    cluster.anser(&["cluster", "remove", "n5", "--dead", "--no-wait"]).exits(0);
    wait_for("the stuck rebuild is listed", SOON, || {
        cluster.anser(&["cluster", "accept-loss", "--json"]).exits(0).json()["waiting"] != json!([])
    });
    cluster.anser(&["cluster", "accept-loss", "--yes"]).exits(0);
    wait_for("the ring settles", 2 * SOON, || ring(&cluster)["settled"] == true);
    cluster.wait_ready(3);
    assert_eq!(cluster.anser(&["get", "k", "--consistency", "all"]).exits(0).out, b"kept");
}
