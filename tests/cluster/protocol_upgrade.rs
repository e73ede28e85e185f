//! When every member runs this build, the cluster upgrades its protocol version, persists that, and reports
//! no differences between members. Until then it refuses the features that the old version lacks.

use crate::conditional_writes::create_bank;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, SOON, Signal, TestCluster, TestNode, binary, signal, wait_for};
use std::fs;
use std::process::Command;

/// The line of the identity file that names the newest data format.
const NEWEST_FORMAT: &str = "\nformat 10\n";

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

/// Puts a stopped node's data directory at protocol 2, as release 0.2.0 leaves it.
fn mark_as_protocol_2(node: &TestNode) {
    let path = node.directory.join("data/identity");
    let identity = fs::read_to_string(&path).unwrap().replace(NEWEST_FORMAT, "\nformat 8\n");
    let (fields, _) = identity.split_once("crc32c ").unwrap();
    fs::write(path, format!("{fields}crc32c {:08x}\n", crc32c::crc32c(fields.as_bytes()))).unwrap();
}

#[test]
fn linearizable_keyspace_is_refused_until_the_last_member_is_upgraded() {
    let mut cluster = TestCluster::start();
    wait_for("the cluster has left protocol 1", SOON, || {
        cluster.anser(&["keyspace", "create", "a"]).code == 0
    });
    cluster.stop();
    cluster.nodes.iter().for_each(mark_as_protocol_2);
    let start = |node: &TestNode| {
        let mut command = Command::new(binary());
        command.args(["node", "--config"]).arg(node.directory.join("node.toml"));
        StandaloneNode::start(command, node.http, node.directory.join("log"))
    };
    let _upgraded = [start(&cluster.nodes[0]), start(&cluster.nodes[1])];
    wait_for("other changes succeed", SOON, || cluster.anser(&["keyspace", "create", "b"]).code == 0);
    cluster.anser(&["keyspace", "create", "bank", "--mode", "linearizable"]).refused(3, &[": n3; upgrade"]);
    cluster.anser(&["keyspace", "show", "bank"]).exits(2);
    let identity = fs::read_to_string(cluster.nodes[0].directory.join("data/identity")).unwrap();
    assert!(identity.contains("\nformat 8\n"), "a rollback is still possible: {identity}");

    let _last = start(&cluster.nodes[2]);
    create_bank(&cluster);
    cluster.anser(&["put", "bank/ada", "10", "--if-absent"]).exits(0);
}
