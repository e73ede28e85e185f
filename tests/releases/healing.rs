//! The current build continues the healing of a saved cluster: it keeps a replaced member, stubs and a hole
//! across the upgrade, and resolves them once all nodes are back.
//!
//! `save_healing.sh` created the fixtures. n4 is replaced, and n1 has a hole that waits for n2.

use crate::conversion::mark_as_converted;
use crate::data::restore_saved;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, Setup, TestCluster, TestNode, node_command, wait_for};
use std::fs;

fn start(node: &TestNode) -> StandaloneNode {
    StandaloneNode::start(
        node_command(node.directory.join("node.toml")),
        node.http,
        node.directory.join("log"),
    )
}

fn replicas_of_n4(cluster: &TestCluster) -> u64 {
    let ring = cluster.cli("cluster ring --json").exits(0).json();
    ring["members"]["n4"]["replicas"].as_u64().unwrap_or_else(|| panic!("{ring}"))
}

#[test]
fn saved_holes_stubs_and_replacements_are_kept_and_healed() {
    for archive in crate::of_releases("healing.tar.gz") {
        let mut cluster = restore_saved(&archive, Setup { words: &["--nodes", "4"], ..Setup::default() });
        // The roll call would wait for the members that stay down.
        mark_as_converted(&cluster.nodes[0], 11);
        let running = [0, 2].map(|node| start(&cluster.nodes[node]));
        let damaged = &cluster.nodes[0];
        wait_for("the hole and the stubs are recovered", READY_WITHIN, || {
            damaged.metric("anser_holes", &[]) > 0.0 && damaged.metric("anser_stubs", &[]) == 2.0
        });
        assert_eq!(replicas_of_n4(&cluster), 0);
        running.into_iter().for_each(StandaloneNode::stop);

        cluster.run_dev();
        wait_for("the hole is repaired, and n4 has replicas again", READY_WITHIN, || {
            cluster.metric("anser_holes", &[]) == 0.0 && replicas_of_n4(&cluster) > 0
        });
        let get = |key: &str| cluster.cli(&format!("get {key} --consistency all"));
        assert_eq!(get("damaged").exits(0).out, fs::read(cluster.dir.join("damaged.txt")).unwrap());
        assert_eq!(get("intact").exits(0).text(), "in a table");
        for key in ["expired-small", "expired-large", "filler"] {
            get(key).exits(1);
        }
        for node in &cluster.nodes {
            assert!(!node.directory.join("data.aside-1").exists(), "{} is quarantined", node.name);
        }
    }
}
