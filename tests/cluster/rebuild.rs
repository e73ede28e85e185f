//! A node whose data directory is deleted, corrupt or stale rejoins the cluster and rebuilds all its data.

use anser_client::Level;
use anser_testkit::ledger::read_all;
use anser_testkit::{SOON, TestCluster, TestNode, block_on, wait_for};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

const KEYS: usize = 300;
const VALUE_BYTES: usize = 2000;
/// Maximum time until the peers have durably recorded a data directory's progress.
const RECORDED_WITHIN: Duration = Duration::from_secs(8);

fn value(key: usize, round: u8) -> Vec<u8> {
    let mut value = format!("{round}:{key:05}:").into_bytes();
    value.resize(VALUE_BYTES, round);
    value
}

fn key(number: usize) -> String {
    format!("key-{number:05}")
}

fn write_all(cluster: &TestCluster, round: u8, level: Level) {
    cluster.put_all(level, (0..KEYS).map(|number| (key(number), value(number, round))));
}

/// Three nodes that hold round 1 of every key, and stay down when they are killed.
fn filled_cluster() -> TestCluster {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    write_all(&cluster, 1, Level::All);
    cluster
}

/// Waits until a node has finished rebuilding.
fn wait_rebuilt(cluster: &TestCluster, node: usize) {
    cluster.wait_healthy();
    let node = &cluster.nodes[node];
    let in_state = |state| node.metric("anser_partitions", &[("state", state)]);
    assert!(in_state("serving") > 0.0 && in_state("joining") == 0.0 && in_state("starting") == 0.0);
}

/// Kills all other nodes, and checks that this node alone returns every key.
async fn holds_all_alone(cluster: &TestCluster, node: usize, round: u8) {
    for other in (0..cluster.nodes.len()).filter(|other| *other != node) {
        cluster.nodes[other].kill();
    }
    let client = cluster.client().await;
    let keys = (0..KEYS).map(key).collect();
    let mut found: BTreeMap<_, _> =
        read_all(&client, keys, Some(Level::Count(1))).await.into_iter().collect();
    for number in 0..KEYS {
        let key = key(number);
        let found = found.remove(&key).unwrap().unwrap_or_else(|why| panic!("{key}: {why}"));
        assert_eq!(found.value().map(|found| found.to_vec()), Some(value(number, round)), "{key}");
    }
}

fn data(node: &TestNode) -> PathBuf {
    node.directory.join("data")
}

/// The largest file under a directory.
fn largest(dir: &Path) -> (u64, PathBuf) {
    let below = |entry: fs::DirEntry| {
        let path = entry.path();
        if path.is_dir() { largest(&path) } else { (entry.metadata().unwrap().len(), path) }
    };
    fs::read_dir(dir).unwrap().map(|entry| below(entry.unwrap())).max().unwrap_or_default()
}

#[test]
fn anti_entropy_repairs_a_restarted_node_without_reads() {
    let mut cluster = filled_cluster();
    cluster.nodes[1].kill();
    write_all(&cluster, 2, Level::Quorum);
    cluster.restart();
    cluster.wait_healthy();
    let caught_up = || cluster.nodes[1].metric("anser_sync_keys_repaired_total", &[]);
    wait_for("anti-entropy has repaired every key", SOON, || caught_up() >= KEYS as f64);
    let repair = cluster.anser(&["repair", "--json"]).exits(0).json();
    assert_eq!((&repair["repaired"], &repair["away"]), (&0.into(), &json!([])), "{repair}");
    block_on(holds_all_alone(&cluster, 1, 2));
}

#[test]
fn a_node_whose_directory_was_deleted_is_rebuilt() {
    let mut cluster = filled_cluster();
    cluster.stop();
    cluster.nodes[1].wipe();
    cluster.run_dev();
    wait_rebuilt(&cluster, 1);
    block_on(holds_all_alone(&cluster, 1, 1));
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn rebuilds_that_wait_for_each_other_are_reported_and_do_not_block_startup() {
    let mut cluster = filled_cluster();
    cluster.stop();
    for node in &cluster.nodes[..2] {
        node.wipe();
    }
    cluster.run_dev();
    cluster.wait_ready(2);
    let page = || cluster.nodes[0].page("/ready");
    wait_for("/ready names the awaited node", SOON, || {
        page()["reason"].as_str().is_some_and(|why| why.contains("n2"))
    });
    let page = page();
    assert_eq!((&page["ok"], &page["serves"]), (&false.into(), &true.into()), "{page}");
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let from = entry.as_ref().unwrap().path();
        let to = to.join(entry.unwrap().file_name());
        if from.is_dir() {
            copy_dir(&from, &to);
        } else {
            fs::copy(&from, &to).unwrap();
        }
    }
}

/// The entries of the directory that contains a node's data directory.
fn beside(node: &TestNode) -> Vec<String> {
    let entries = fs::read_dir(&node.directory).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn stale_directory_is_detected_quarantined_and_rebuilt() {
    let mut cluster = filled_cluster();
    cluster.stop();
    let directory = data(&cluster.nodes[0]);
    let copy = cluster.scratch().join("copy");
    copy_dir(&directory, &copy);

    cluster.run_dev();
    cluster.wait_healthy();
    write_all(&cluster, 2, Level::All);
    // Give the peers time to record the directory's progress.
    std::thread::sleep(RECORDED_WITHIN);
    cluster.stop();
    fs::remove_dir_all(&directory).unwrap();
    copy_dir(&copy, &directory);
    cluster.run_dev();
    wait_rebuilt(&cluster, 0);
    let aside = fs::canonicalize(&cluster.nodes[0].directory).unwrap().join("data.aside-1");
    assert!(aside.is_dir());
    // The quarantine is still reported, although the process that performed it has exited.
    let told = &cluster.nodes[0].page("/ready")["notes"]["set_aside"];
    assert_eq!(*told, serde_json::json!([aside]));
    block_on(holds_all_alone(&cluster, 0, 2));
}

#[test]
fn corrupt_directory_is_quarantined_and_rebuilt() {
    let mut cluster = filled_cluster();
    cluster.stop();
    let directory = data(&cluster.nodes[2]);
    // The slots are gone in both copies.
    fs::remove_dir_all(directory.join("store/slots")).unwrap();
    let (bytes, file) = largest(&directory.join("store/log"));
    let mut file = OpenOptions::new().write(true).open(file).unwrap();
    file.seek(SeekFrom::Start(0)).unwrap();
    file.write_all(&vec![0; usize::try_from(bytes).unwrap()]).unwrap();
    drop(file);
    cluster.run_dev();
    wait_rebuilt(&cluster, 2);
    assert!(beside(&cluster.nodes[2]).iter().any(|name| name == "data.aside-1"));
    block_on(holds_all_alone(&cluster, 2, 1));
}
