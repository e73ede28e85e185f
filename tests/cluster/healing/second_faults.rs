//! Corruption costs only the damaged keys, even if the replicas that must repair it have faults of their own.

use super::bit_rot::{
    Damage, HOLES_FOUND, HOLES_REPAIRED, PARITY_RESTORES, damage_first, sort_as_stored, value,
};
use super::keys::{Keys, VALUE_BYTES};
use crate::store_check::store;
use anser_client::Level;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, Setup, TestCluster, TestNode, block_on, node_command, wait_for};
use std::time::Duration;

/// The memory limit is low enough to force flushes.
const SMALL: Setup = Setup {
    words: &["--no-restart"],
    settings: &[("ANSER_LIMITS_MEMORY", "128MiB")],
    alone: false,
    confined: false,
};
const KEYS: usize = 3000;
/// Damaged keys are this far apart: in different blocks, but mostly in one partition group.
const DISTANCE: usize = 25;

/// Three nodes whose tables have most keys, and the older half of the keys in the order of the tables.
fn filled_cluster() -> (TestCluster, Keys, Vec<String>) {
    let cluster = TestCluster::start_as(SMALL);
    let (keys, sorted) = block_on(async {
        let client = cluster.client().await;
        let keys = Keys::fill(&client, "default", KEYS).await;
        let mut sorted = keys.unchanged();
        // The later keys may be in a memtable.
        sorted.truncate(KEYS / 2);
        sort_as_stored(&client, "default", &mut sorted).await;
        (keys, sorted)
    });
    (cluster, keys, sorted)
}

/// Damages one of the first keys beyond what parity restores, and returns that key.
fn damage<'a>(node: &TestNode, keys: &'a [String]) -> &'a str {
    let mut index = None;
    wait_for("one of the keys is in a table", READY_WITHIN, || {
        let _paused = node.pause();
        let values = keys[..DISTANCE / 5].iter().map(|key| value(key, 0, VALUE_BYTES));
        index = damage_first(&node.directory.join("data"), values, Damage::BeyondParity);
        index.is_some()
    });
    &keys[index.unwrap()]
}

fn assert_not_quarantined(cluster: &TestCluster) {
    for node in &cluster.nodes {
        assert!(!node.directory.join("data.aside-1").exists(), "{} is quarantined", node.name);
    }
}

#[test]
fn node_without_a_peer_restores_a_bad_bit_after_a_restart() {
    let mut cluster = TestCluster::start_as(Setup { words: &["--nodes", "1", "--no-restart"], ..SMALL });
    let keys = block_on(async { Keys::fill(&cluster.client().await, "default", KEYS).await });
    cluster.stop();
    let data = cluster.nodes[0].directory.join("data");
    let values = keys.unchanged().into_iter().map(|key| value(&key, 0, VALUE_BYTES));
    assert!(damage_first(&data, values, Damage::OneBit).is_some(), "no value is in a volume");
    let report = store(&["check", "--json"], &data).exits(2).json();
    assert!(
        report["damages"].as_array().unwrap().iter().all(|damage| damage["place"] == "a volume"),
        "{report}"
    );

    cluster.run_dev();
    block_on(async { keys.assert_intact(&cluster.client().await).await });
    let metric = |name| cluster.nodes[0].metric(name, &[]);
    assert!(metric(PARITY_RESTORES) > 0.0 && metric(HOLES_FOUND) == 0.0);
    assert_not_quarantined(&cluster);
}

#[test]
#[ignore = "writes much data"]
fn sole_replica_takes_writes_to_its_damaged_keys_once_their_loss_is_accepted() {
    let cluster = TestCluster::start_as(Setup { words: &["--nodes", "1", "--no-restart"], ..SMALL });
    let keys = block_on(async { Keys::fill(&cluster.client().await, "default", KEYS).await }).unchanged();
    let node = &cluster.nodes[0];
    let key = damage(node, &keys);
    wait_for("the hole is reported", READY_WITHIN, || {
        cluster.anser(&["get", key, "--timeout", "1s"]);
        cluster.anser(&["cluster", "accept-loss", "--json"]).exits(0).json()["gone"][0]["keyspace"]
            == "default"
    });
    assert!(node.is_ready());
    wait_for("the SDK's repair names the damaged node", READY_WITHIN, || {
        let repair = block_on(async { cluster.client().await.repair(None, |_| {}).await });
        repair.is_ok_and(|repair| repair.damaged.len() == 1)
    });

    // The repair may find the second damaged block.
    wait_for("the holes are closed", READY_WITHIN, || {
        cluster.cli("cluster accept-loss --yes");
        node.metric(HOLES_REPAIRED, &[]) == node.metric(HOLES_FOUND, &[])
    });
    cluster.anser(&["put", key, "again"]).exits(0);
    cluster.anser(&["get", key]).exits(0);
}

#[test]
#[ignore = "writes much data"]
fn hole_that_waits_for_a_dead_node_is_named_until_it_is_filled() {
    let (cluster, _, sorted) = filled_cluster();
    let [damaged, dead, intact] = &cluster.nodes[..] else { panic!("the cluster has three nodes") };
    wait_for("the format is raised", READY_WITHIN, || cluster.nodes.iter().all(TestNode::has_newest_format));
    dead.kill();
    let key = damage(damaged, &sorted);
    let holes = || cluster.cli("cluster status --json").exits(0).json()["damage"]["holes"].clone();
    wait_for("the status names the dead node", READY_WITHIN, || {
        cluster.anser(&["get", key, "--consistency", "quorum", "--timeout", "1s"]);
        holes()[0]["down"][0] == dead.name
    });
    assert_eq!(holes()[0]["member"], damaged.name);
    let wait = format!("table data; they wait for other nodes (down: {})", dead.name);
    assert!(cluster.cli("cluster status").text().contains(&wait));
    assert!(damaged.page("/ready")["notes"]["warnings"].to_string().contains(&wait));
    wait_for("another node's console names it", READY_WITHIN, || {
        intact.page("/console/state").to_string().contains(&wait)
    });
    wait_for("a failed scan points to the damage", READY_WITHIN, || {
        let scan = cluster.cli("scan --values --consistency quorum --timeout 1s");
        scan.err.contains(&format!("damaged keys on {}", damaged.name))
    });
    let repair = cluster.cli("repair").exits(3).reports(&["damaged keys remain"]);
    assert!(!repair.text().contains("in sync"));

    let mut command = node_command(dead.directory.join("node.toml"));
    command.envs(SMALL.settings.iter().copied());
    let _restarted = StandaloneNode::start(command, dead.http, dead.directory.join("log"));
    wait_for("the hole is filled", READY_WITHIN, || holes() == serde_json::json!([]));
}

#[test]
#[ignore = "waits for the repair of three nodes"]
fn one_bad_block_on_each_node_loses_nothing() {
    let (cluster, keys, sorted) = filled_cluster();
    let logged = || cluster.metric("anser_user_bytes_total", &[]);
    let logged_before = logged();
    let starts = sorted.chunks(DISTANCE);
    let damaged = Vec::from_iter(cluster.nodes.iter().zip(starts).map(|(node, keys)| damage(node, keys)));

    wait_for("every node has found and repaired its damage", READY_WITHIN, || {
        for key in &damaged {
            // It fails while the damaged replica refuses.
            cluster.anser(&["get", key, "--consistency", "all", "--timeout", "1s"]);
        }
        cluster.nodes.iter().all(|node| {
            let found = node.metric(HOLES_FOUND, &[]);
            found > 0.0 && node.metric(HOLES_REPAIRED, &[]) == found
        })
    });
    block_on(async { keys.assert_intact(&cluster.client().await).await });
    cluster.wait_healthy();
    assert_not_quarantined(&cluster);
    let copied = (logged() - logged_before) / logged_before;
    assert!(copied < 0.03, "the repair has copied {:.1} % of the data", 100.0 * copied);
}

/// The damaged range has one intact replica, which cannot know that it has every acknowledged write. The
/// range therefore waits for an operator, and everything else heals.
#[test]
#[ignore = "writes much data"]
fn empty_disk_beside_a_bad_block_blocks_only_the_damaged_partitions() {
    let (cluster, keys, sorted) = filled_cluster();
    let [damaged, emptied, _] = &cluster.nodes[..] else { panic!("the cluster has three nodes") };
    damage(damaged, &sorted);
    emptied.kill();
    emptied.wipe();
    let mut command = node_command(emptied.directory.join("node.toml"));
    command.envs(SMALL.settings.iter().copied());
    let _restarted = StandaloneNode::start(command, emptied.http, emptied.directory.join("log"));

    let partitions = |state| emptied.metric("anser_partitions", &[("state", state)]);
    wait_for("all but the damaged partitions are rebuilt", READY_WITHIN, || {
        damaged.metric(HOLES_FOUND, &[]) > 0.0 && partitions("serving") >= 253.0
    });
    assert!(damaged.is_ready() && partitions("joining") > 0.0);
    let errors = block_on(async {
        keys.unreadable(&cluster.client().await, Level::Quorum, Duration::from_secs(5)).await
    });
    assert!(errors.len() <= KEYS / 100, "{} keys are unreadable", errors.len());

    wait_for("the accepted loss has ended the wait", READY_WITHIN, || {
        cluster.cli("cluster accept-loss --yes");
        emptied.is_ready() && damaged.metric(HOLES_REPAIRED, &[]) == damaged.metric(HOLES_FOUND, &[])
    });
    block_on(async { keys.assert_intact(&cluster.client().await).await });
    assert_not_quarantined(&cluster);
}
