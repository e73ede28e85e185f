//! Soak test for leaks: each node's file descriptors, threads and memory stay flat over many requests.
//!
//! `ANSER_SOAK_REQUESTS=1000000 cargo test-all --test cluster -- --ignored soak` runs a million requests.

use anser_client::{Client, GetOptions, PutOptions};
use anser_testkit::ledger::{keyspace, name, scatter};
use anser_testkit::load::concurrently;
use anser_testkit::{Setup, TestCluster, block_on, descriptors_except, resident_bytes, threads};
use std::path::Path;
use std::time::Duration;

/// Default number of requests.
const REQUESTS: u64 = 60_000;
/// Resource usage is measured after each of this many phases; the first is the warm-up.
const PARTS: u64 = 5;
/// Generous, since latency is not under test and the machine may be busy.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// Concurrent requests.
const CONCURRENCY: usize = 64;
/// Keys are overwritten repeatedly, so the commit log fills before a memtable does.
const KEYS: u64 = 2_000;
const VALUE_BYTES: usize = 1_500;
/// Memory limit of each node.
const MEMORY: &str = "256MiB";
const MEMORY_BYTES: u64 = 256 << 20;
/// Allowed memory growth in the second half, as memtables and the commit log fill and are truncated.
const GROWTH_BYTES_MAX: u64 = 64 << 20;

/// A node's resource usage.
#[derive(Clone, Copy, Debug)]
struct ResourceUsage {
    descriptors: usize,
    threads: usize,
    resident: u64,
}

/// Whether a file belongs to a current volume. Those come and go with flushes, and each may stay open.
fn is_in_volume(file: &Path) -> bool {
    file.ancestors().any(|directory| directory.ends_with("store/volumes")) && file.exists()
}

fn resource_usage(cluster: &TestCluster) -> Vec<ResourceUsage> {
    let of = |pid| ResourceUsage {
        descriptors: descriptors_except(pid, is_in_volume),
        threads: threads(pid),
        resident: resident_bytes(pid),
    };
    cluster.nodes.iter().map(|node| of(node.pid())).collect()
}

/// Sends alternating puts and gets.
async fn requests(client: &Client, count: u64) {
    let put = PutOptions { timeout: ANSWERED_WITHIN, ..PutOptions::default() };
    let get = GetOptions { timeout: ANSWERED_WITHIN, ..GetOptions::default() };
    let requests = (0..count).map(async |i| {
        let key = name(&format!("key-{}", scatter(i) % KEYS));
        if i % 2 == 0 {
            let value = vec![b'v'; VALUE_BYTES];
            client.put(&keyspace(), &key, value, put.clone()).await.unwrap();
        } else {
            client.get(&keyspace(), &key, get.clone()).await.unwrap();
        }
    });
    concurrently(CONCURRENCY, requests).await;
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn descriptors_threads_and_memory_stay_flat() {
    let settings = &[("ANSER_LIMITS_MEMORY", MEMORY)];
    let cluster = TestCluster::start_as(Setup { settings, alone: true, ..Setup::default() });
    let wanted = std::env::var("ANSER_SOAK_REQUESTS").map(|text| text.parse().expect("a number"));
    let count = wanted.unwrap_or(REQUESTS);
    let history: Vec<Vec<ResourceUsage>> = block_on(async {
        let client = cluster.client().await;
        let mut history = Vec::new();
        for part in 1..=PARTS {
            requests(&client, count / PARTS).await;
            history.push(resource_usage(&cluster));
            println!("after {} requests: {:?}", count / PARTS * part, history.last());
        }
        history
    });
    let warm = &history[0];
    let middle = &history[history.len() / 2];
    let end = &history[history.len() - 1];
    for ((warm, middle), end) in warm.iter().zip(middle).zip(end) {
        assert_eq!(warm.descriptors, end.descriptors, "descriptors: {warm:?} {end:?}");
        assert_eq!(warm.threads, end.threads, "threads: {warm:?} {end:?}");
        assert!(end.resident <= MEMORY_BYTES, "memory: {end:?}");
        let growth = end.resident.saturating_sub(middle.resident);
        assert!(growth <= GROWTH_BYTES_MAX, "memory: {middle:?} {end:?}");
    }
    for node in &cluster.nodes {
        assert!(node.metric("anser_sstables", &[]) >= 1.0, "{}: no memtable was flushed", node.name);
    }
}
