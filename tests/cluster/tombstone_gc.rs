//! Tombstone GC removes tombstones from every node, but only while all members take part.

use anser_client::{GetOptions, Level, PutOptions};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::load::concurrently;
use anser_testkit::{SOON, Setup, TestCluster, block_on, wait_for};
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// With this setting, tombstones are collected after 72 s. That leaves a test the time to count them first.
pub const SHORT_RETRY_WINDOW: (&str, &str) = ("ANSER_TESTING_RETRY_WINDOW", "1m");
/// A cluster with that setting, whose killed nodes stay down.
pub const QUICK_GC: Setup =
    Setup { words: &["--no-restart"], settings: &[SHORT_RETRY_WINDOW], alone: false, confined: false };

fn tombstones(cluster: &TestCluster, node: usize) -> f64 {
    cluster.nodes[node].metric("anser_tombstones", &[])
}

#[test]
fn dead_member_blocks_tombstone_gc_and_is_reported() {
    let cluster = TestCluster::start_as(QUICK_GC);
    // Succeeds once all members have announced a protocol version that supports keyspaces.
    wait_for("the keyspace is created", SOON, || cluster.anser(&["keyspace", "create", "logs"]).code == 0);
    cluster.anser(&["put", "a", "1"]).exits(0);
    cluster.nodes[2].kill();
    cluster.anser(&["del", "a"]).exits(0);
    let waits_for = || cluster.nodes[0].page("/api/v1/cluster")["this_node"]["forgetting_waits_for"].clone();
    wait_for("the API names the dead member", Duration::from_secs(60), || waits_for() == json!(["n3"]));
    wait_for("both live nodes have the tombstone", SOON, || {
        tombstones(&cluster, 0) + tombstones(&cluster, 1) == 2.0
    });
}

/// Number of deleted keys.
const KEYS: usize = 100_000;
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent writes.
const CONCURRENCY: usize = 64;

#[test]
#[ignore = "takes minutes: tombstones are kept while clients may still retry"]
fn deletes_missed_by_a_node_are_collected_and_never_resurrected() {
    let mut cluster = TestCluster::start_as(QUICK_GC);
    let write = |cluster: &TestCluster, delete: bool| {
        block_on(async {
            let client = cluster.client().await;
            let options = PutOptions { timeout: SOON, ..PutOptions::default() };
            let write = async |number: usize| {
                let key = name(&format!("key-{number}"));
                match delete {
                    true => client.delete(&keyspace(), &key, options.clone()).await,
                    false => client.put(&keyspace(), &key, "value", options.clone()).await,
                }
                .unwrap();
            };
            concurrently(CONCURRENCY, (0..KEYS).map(write)).await;
        });
    };
    write(&cluster, false);
    cluster.nodes[2].kill();
    write(&cluster, true);
    cluster.restart();
    let back = Instant::now();
    let shown = |level: Level| {
        block_on(async {
            let client = cluster.client().await;
            let options = GetOptions { level: Some(level), timeout: SOON };
            let mut shown = 0;
            for number in (0..KEYS).step_by(97) {
                let key = name(&format!("key-{number}"));
                shown += client.get(&keyspace(), &key, options.clone()).await.unwrap().versions.len();
            }
            shown
        })
    };
    let left = || (0..3).map(|node| tombstones(&cluster, node)).sum::<f64>();
    // The metric counts only the tombstones that the node tracks in memory.
    let has_all = || tombstones(&cluster, 2) > 0.8 * KEYS as f64;
    wait_for("the third node has the tombstones", Duration::from_secs(180), has_all);
    // Until the node has the rest too, a read at level one may rightly return a stale value.
    cluster.anser(&["repair"]).exits(0);
    println!("tombstones replicated {:?} after the restart", back.elapsed());
    while left() > 0.0 {
        assert_eq!(shown(Level::Count(1)), 0);
        assert!(back.elapsed() < Duration::from_secs(600), "{} are left", left());
        println!("{:?}: {} are left", back.elapsed(), left());
        sleep(POLL_INTERVAL);
    }
    println!("all tombstones collected {:?} after the restart", back.elapsed());
    assert_eq!(shown(Level::All), 0);
}
