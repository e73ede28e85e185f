//! Topology changes under client load: joining, decommissioning and removing nodes.

mod autoscaling;
mod dead_member;
mod healing;
mod outages;
// It needs GNU `env`, and flags of pseudo-terminals that macOS lacks.
#[cfg(target_os = "linux")]
mod terminal;

use anser_client::ring::{MemberChange, NodeName, Weight};
use anser_client::{Client, Profile, RingError};
use anser_model::ring::ChangeError;
use anser_testkit::{
    READY_WITHIN, Running, TestCluster, block_on, http_get, node_command, program, run, wait_for,
};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// A benchmark that verifies its reads while the topology changes.
const BENCH: [&str; 13] = [
    "bench",
    "--load",
    "--keys",
    "400",
    "--value-bytes",
    "300",
    "--rate",
    "200",
    "--seconds",
    "15",
    "--json",
    "--workload=a",
    "--timeout=30s",
];

/// Runs the node whose `node.toml` is in `directory`.
pub fn start_node(directory: &Path) -> Running {
    Running::spawn(node_command(directory.join("node.toml")).stdin(Stdio::null()).stderr(Stdio::null()))
}

/// Creates the directory of a node with a new key, whose seed is n1.
fn configure_new_node(cluster: &TestCluster, name: &str, dc: &str, port: u16) -> PathBuf {
    let directory = cluster.scratch().join(name);
    let certs = cluster.certs();
    let seed = cluster.nodes[0].quic;
    let certs = certs.to_str().unwrap();
    cluster.anser(&["certs", "node", name, "--ca", certs, "--dir", directory.to_str().unwrap()]).exits(0);
    let config = format!(
        "[node]\nname = '{name}'\ndc = '{dc}'\nzone = 'new'\ndata_dir = 'data'\n[listen]\nquic = '127.0.0.1:{port}'\n\
         [cluster]\nseeds = ['{seed}']\n[tls]\nca = '{certs}/ca.pem'\ncert = '{name}.pem'\nkey = '{name}.key'\n\
         [limits]\nmemory = '256MiB'\n"
    );
    std::fs::write(directory.join("node.toml"), config).unwrap();
    directory
}

/// Runs a node with a new key and an empty data directory, ready to join.
pub fn start_new_node(cluster: &TestCluster, name: &str, dc: &str, port: u16) -> Running {
    let node = start_node(&configure_new_node(cluster, name, dc, port));
    let http = SocketAddr::from(([127, 0, 0, 1], port + 1));
    wait_for("the new node runs", READY_WITHIN, || {
        http_get(http, "/api/v1/actors").is_some_and(|(status, _)| status == 200)
    });
    node
}

/// The ring, at least as new as any node has it now.
fn ring(cluster: &TestCluster) -> Value {
    cluster.wait_ring_known();
    cluster.anser(&["cluster", "ring", "--json"]).exits(0).json()
}

/// Asserts that the ring has settled, with `nodes` members and three replicas per partition.
fn check_ring(cluster: &TestCluster, nodes: usize) {
    let ring = ring(cluster);
    assert_eq!((&ring["settled"], &ring["moving"]), (&true.into(), &0.into()), "{ring}");
    assert_eq!(ring["members"].as_object().unwrap().len(), nodes, "{ring}");
    assert!(ring["rows"].as_array().unwrap().iter().all(|row| row.as_array().unwrap().len() == 3), "{ring}");
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn cluster_grows_and_shrinks_under_load() {
    let cluster = TestCluster::start();
    let mut bench = cluster.command();
    bench.args(BENCH);
    let bench = bench.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let reshape = |nodes: &str| {
        run(program().args(["dev", "--json", "--nodes", nodes, "--dir"]).arg(&cluster.dir), b"")
            .exits(0)
            .json()
    };
    assert_eq!(reshape("5")["nodes"], serde_json::json!(["n1", "n2", "n3", "n4", "n5"]));
    check_ring(&cluster, 5);
    assert_eq!(reshape("4")["nodes"], serde_json::json!(["n1", "n2", "n3", "n4"]));
    check_ring(&cluster, 4);
    assert!(!cluster.dir.join("n5").exists());
    let planned = cluster.anser(&["cluster", "plan", "remove=n4", "--json"]).exits(0).json();
    assert_eq!(planned["members"]["n4"]["gives"], planned["copies"], "{planned}");
    cluster.anser(&["cluster", "drain", "n1"]).exits(0);
    cluster.anser(&["cluster", "apply", "remove=n2", "weight=n3:200"]).refused(2, &["--fewer-replicas"]);
    cluster.anser(&["cluster", "keep", "n1"]).exits(0);
    check_ring(&cluster, 4);
    let output = bench.wait_with_output().unwrap();
    let failure = String::from_utf8_lossy(&output.stderr);
    let output: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&output["errors"], &output["missing"]), (&0.into(), &0.into()), "{failure}{output}");
}

#[test]
fn dead_node_is_removed_and_cannot_rejoin() {
    let cluster = TestCluster::start_with(&["--nodes", "4", "--no-restart"]);
    cluster.anser(&["put", "k", "kept"]).exits(0);
    cluster.anser(&["cluster", "remove", "n2", "--dead"]).refused(2, &["does not appear to be dead"]);
    cluster.take_down(&[1]);
    assert!(cluster.anser(&["cluster", "status"]).exits(0).text().contains("dead"));
    cluster.anser(&["cluster", "remove", "n2"]).refused(2, &["start it first"]);
    cluster.anser(&["cluster", "remove", "n2", "--dead"]).exits(0);
    check_ring(&cluster, 3);
    assert_eq!(cluster.anser(&["get", "k", "--consistency", "all"]).exits(0).out, b"kept");

    let node = &cluster.nodes[1];
    let _node = start_node(&node.directory);
    wait_for("the node knows that it was removed", READY_WITHIN, || {
        http_get(node.http, "/ready")
            .is_some_and(|(_, page)| page.contains("was permanently removed from its cluster"))
    });
    cluster.anser(&["join", &node.quic.to_string()]).refused(2, &["new key"]);
}

#[test]
fn change_planned_on_an_outdated_ring_is_refused() {
    block_on(async {
        let cluster = TestCluster::start();
        let certs = cluster.certs();
        let cert = certs.join("operator.pem");
        let key = certs.join("operator.key");
        let client = Client::connect(Profile { cert, key, ..cluster.profile() }).await.unwrap();
        let planned = client.ring().await.unwrap();
        let weight = |name: &str, weight| {
            vec![(NodeName::new(name).unwrap(), MemberChange::Weight(Weight::new(weight).unwrap()))]
        };
        client.change_members(&planned, weight("n1", 200), false).await.unwrap();
        let second = client.change_members(&planned, weight("n2", 50), false).await;
        assert_eq!(second, Err(RingError::Refused(ChangeError::Outdated)));
        let members = client.ring().await.unwrap().members();
        assert_eq!(members.iter().map(|member| member.weight).collect::<Vec<_>>(), [200, 100, 100]);
        client.close().await;
    });
}
