//! One slow disk in a three-node cluster under load delays only the requests that need that disk.
//!
//! The delay is injected below the disk threads, so it would also block an actor that did its own I/O. The
//! time limits derive from the delay: an operation that exceeds them has waited for the disk.

use anser_client::{Client, GetOptions, Level, PutOptions};
use anser_testkit::ledger::{Load, Plan, keyspace, name};
use anser_testkit::load::concurrently;
use anser_testkit::{Setup, TestCluster, TestNode, block_on, http, wait_for};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Delay added to each read, write and sync. Longer than the probe timeout.
const DELAY: Duration = Duration::from_millis(1_000);
/// Longest time for which an actor may occupy its thread, in seconds. Must be a histogram bucket boundary.
const HELD_MAX: &str = "0.5";
const SLOW: usize = 1;
/// At most one in this many observations may show a suspected node.
const ALIVE_PARTS: usize = 20;
/// A busy machine can cause an occasional stall, but blocking on the disk causes one in every round.
const ROUNDS: usize = 3;
const MEMORY: &str = "128MiB";
/// Cold keys fill several memtables, and so are flushed to SSTables.
const COLD: usize = 400;
const COLD_BYTES: usize = 60_000;
/// Keys that stay in the memtable.
const WARM: usize = 40;
/// Cold keys read per round; each round reads different ones.
const COLD_READS: usize = 6;
/// Writes that must succeed between steps.
const WRITES: u64 = 100;
/// The keys of each writer. A stream of new keys would queue a read for every false positive of a Bloom
/// filter, which are more than the slow disk can serve.
const KEYS_PER_WRITER: u64 = 10;
/// Timeout for an operation that waits for the slow disk several times.
const PATIENCE: Duration = Duration::from_secs(30);
const FLUSHED_WITHIN: Duration = Duration::from_secs(60);

/// Makes a node's disk slow until this is dropped.
struct Slowed<'a>(&'a TestNode);

impl Slowed<'_> {
    fn begin(node: &TestNode) -> Slowed<'_> {
        set_delay(node, DELAY);
        Slowed(node)
    }
}

impl Drop for Slowed<'_> {
    fn drop(&mut self) {
        set_delay(self.0, Duration::ZERO);
    }
}

fn set_delay(node: &TestNode, delay: Duration) {
    let output = http(node.http, "POST", &format!("/faults/slow-disk/{}", delay.as_millis()));
    assert_eq!(output.map(|(status, _)| status), Some(204));
}

/// The slow node's state as each peer sees it, and vice versa. Omits observers that did not respond.
fn all_known(cluster: &TestCluster) -> Vec<(String, String)> {
    let slow = &cluster.nodes[SLOW];
    let others = cluster.nodes.iter().filter(|node| node.name != slow.name);
    let pairs = others.flat_map(|other| [(other, slow), (slow, other)]);
    let known = pairs.map(|(by, of)| (format!("{} to {}", of.name, by.name), by.state_of(&of.name)));
    known.filter(|(_, state)| state != "silent").collect()
}

/// Counts how often an actor occupied its thread for longer than [`HELD_MAX`].
fn long_drains(node: &TestNode) -> f64 {
    // Use a single scrape, since the counters keep growing.
    let samples = node.samples();
    let within = |limit: &str| {
        let buckets = samples.iter().filter(|sample| sample.name == "anser_actor_drain_seconds_bucket");
        buckets.filter(|sample| sample.is("le", limit)).map(|sample| sample.value).sum::<f64>()
    };
    within("+Inf") - within(HELD_MAX)
}

async fn write(client: &Client, kind: &str, count: usize, bytes: usize) {
    let options = PutOptions { level: Some(Level::All), timeout: PATIENCE, ..PutOptions::default() };
    let puts = (0..count).map(async |number| {
        let key = name(&format!("{kind}-{number}"));
        client.put(&keyspace(), &key, vec![b'v'; bytes], options.clone()).await.expect("the put succeeds");
    });
    concurrently(8, puts).await;
}

/// Times a read that involves the slow node, as a required replica or as the coordinator.
async fn read(client: &Client, kind: &str, number: usize, level: Level) -> Duration {
    let options = GetOptions { level: Some(level), timeout: PATIENCE };
    let begun = Instant::now();
    let found = client
        .get(&keyspace(), &name(&format!("{kind}-{number}")), options)
        .await
        .expect("the read succeeds");
    assert_eq!(found.versions.len(), 1, "{kind}-{number}");
    begun.elapsed()
}

/// Returns the latency of the slowest memtable read at any of these levels.
async fn read_warm(client: &Client, levels: &[Level]) -> Duration {
    let mut slowest = Duration::ZERO;
    for number in 0..WARM {
        for level in levels {
            slowest = slowest.max(read(client, "warm", number, *level).await);
        }
    }
    slowest
}

/// Reads from the memtable, first alone and then concurrently with reads from the slow disk. Returns the
/// latency of the slowest memtable read.
async fn read_beside(client: &Client, round: usize) -> Duration {
    let alone = read_warm(client, &[Level::All, Level::Count(1)]).await;
    let mut reads = JoinSet::new();
    for number in round * COLD_READS..(round + 1) * COLD_READS {
        let client = client.clone();
        reads.spawn(async move { read(&client, "cold", number, Level::All).await });
    }
    let warm = read_warm(client, &[Level::All, Level::Count(1)]).await;
    let cold = reads.join_all().await;
    // Not all need wait: an earlier Bloom filter false positive may have cached the block.
    let waited = cold.iter().filter(|took| **took >= DELAY).count();
    assert!(waited * 2 > COLD_READS, "reads from the slow disk took {cold:?}");
    println!("slowest memtable read: {alone:?} alone, {warm:?} during disk reads, which took {cold:?}");
    alone.max(warm)
}

/// Samples the membership states until `ended` is set.
fn watch(cluster: &TestCluster, ended: &AtomicBool) -> Vec<(String, String)> {
    let mut seen = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        seen.extend(all_known(cluster));
        std::thread::park_timeout(Duration::from_millis(50));
    }
    seen
}

/// Stops the sampling when dropped, even if the test panics.
struct Watched<'a>(&'a AtomicBool);

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn slow_disk_delays_only_requests_that_need_it() {
    let settings = &[("ANSER_LIMITS_MEMORY", MEMORY)];
    let cluster = TestCluster::start_as(Setup { settings, alone: true, ..Setup::default() });
    cluster.wait_healthy();
    let slow = &cluster.nodes[SLOW];
    let mut profile = cluster.profile();
    profile.addresses = vec![slow.quic];
    block_on(async {
        let client = cluster.client().await;
        write(&client, "cold", COLD, COLD_BYTES).await;
        wait_for("cold keys are flushed to SSTables", FLUSHED_WITHIN, || {
            slow.metric("anser_sstables", &[]) >= 2.0
        });
        write(&client, "warm", WARM, 100).await;
    });
    let load = Load::start(
        cluster.profile(),
        "meanwhile",
        Plan { writers: 4, timeout: PATIENCE, new_keys_max: KEYS_PER_WRITER, ..Plan::default() },
    );
    load.await_writes(WRITES);
    let ended = AtomicBool::new(false);
    let seen = std::thread::scope(|scope| {
        let watch = scope.spawn(|| watch(&cluster, &ended));
        let watched = Watched(&ended);
        let slowed = Slowed::begin(slow);
        let free = (0..ROUNDS).any(|round| {
            let before = long_drains(slow);
            load.await_writes(WRITES);
            let slowest = block_on(async {
                let client = Client::connect(profile.clone()).await.expect("the slow node answers");
                read_beside(&client, round).await
            });
            load.await_writes(WRITES);
            let held = long_drains(slow) - before;
            println!("an actor held its thread for longer than {HELD_MAX} s {held} times");
            slowest < DELAY && held == 0.0
        });
        assert!(free, "in every round, an actor or a memtable read waited for the disk");
        drop(slowed);
        drop(watched);
        watch.join().expect("the watch ends")
    });
    assert!(!seen.is_empty(), "no node reported its membership view");
    let not_alive: Vec<_> = seen.iter().filter(|(_, state)| state != "alive").collect();
    // A busy machine may delay a probe, but a node that blocked on this disk would miss every probe.
    assert!(not_alive.len() * ALIVE_PARTS <= seen.len(), "of {} samples: {not_alive:?}", seen.len());
    assert!(not_alive.iter().all(|(_, state)| state == "suspect"), "{not_alive:?}");
    let ledger = load.end();
    ledger.assert_no_errors();
    cluster.assert_holds(&ledger, None);
    println!("{} of {} samples showed a suspected node", not_alive.len(), seen.len());
    println!("{} new keys meanwhile, {} reads", ledger.acknowledged(), ledger.reads);
}
