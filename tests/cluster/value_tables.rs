//! Value tables on a real node: deleted values are reclaimed even while the disk is nearly full.

use anser_testkit::{Setup, TestCluster, binary, run, wait_for};
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 1 << 20;
/// Enough to fill two memtables, of seven values each.
const VALUES: u8 = 14;
/// One value of each memtable. That is too little garbage for a node with enough space.
const DELETED: [u8; 2] = [2, 9];

/// The total size of the value tables of a stopped node, in whole values.
fn stored_values(cluster: &TestCluster) -> u64 {
    let mut stat = Command::new(binary());
    stat.args(["store", "stat", "--json"]).arg(cluster.nodes[0].directory.join("data"));
    let stat = run(stat, b"").exits(0).json();
    let bytes_of = |table: &Value| table["bytes"].as_u64().unwrap();
    stat["value_tables"].as_array().unwrap().iter().map(bytes_of).sum::<u64>() / VALUE_BYTES as u64
}

#[test]
fn nearly_full_disk_reclaims_deleted_values() {
    let settings = &[("ANSER_LIMITS_MEMORY", "128MiB")];
    let mut cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    cluster.anser(&["keyspace", "create", "large", "--compression", "off"]).exits(0);
    for number in 0..VALUES {
        cluster.anser_with_input(&["put", &format!("large/{number}")], &vec![number; VALUE_BYTES]).exits(0);
    }
    wait_for("both memtables are flushed", PATIENCE, || {
        cluster.nodes[0].metric("anser_flushes_total", &[]) >= 2.0
    });
    cluster.stop();
    assert_eq!(stored_values(&cluster), u64::from(VALUES));

    cluster.run_dev();
    let space = rustix::fs::statvfs(&cluster.dir).unwrap();
    let reserve = space.f_bavail * space.f_frsize / 2 * 3;
    let path = cluster.nodes[0].directory.join("node.toml");
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("{config}\n[limits]\ndisk_reserve = {reserve}\n")).unwrap();
    let node = &cluster.nodes[0];
    let killed = node.kill();
    wait_for("the node has restarted", PATIENCE, || node.pid() != killed && node.is_ready());
    wait_for("writes are refused", PATIENCE, || {
        cluster.anser(&["put", "k", "v"]).err.contains("nearly full")
    });
    for number in DELETED {
        cluster.anser(&["del", &format!("large/{number}")]).exits(0);
    }
    let kept: Vec<u8> = (0..VALUES).filter(|number| !DELETED.contains(number)).collect();
    wait_for("the other values are relocated", PATIENCE, || {
        cluster.nodes[0].metric("anser_compaction_bytes_total", &[]) >= (kept.len() * VALUE_BYTES) as f64
    });
    for number in &kept {
        assert!(
            cluster.anser(&["get", &format!("large/{number}")]).exits(0).out == vec![*number; VALUE_BYTES]
        );
    }
    cluster.stop();
    assert_eq!(stored_values(&cluster), kept.len() as u64);
}
