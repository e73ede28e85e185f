//! Measures CPU time, throughput and latency of puts and gets on three local node processes, through the SDK.
//!
//! Run with `cargo measure loopback`. The main figure is the user and system CPU time of all three
//! servers per operation, because elapsed time says little about servers that share a machine with the
//! client. Targets are printed next to the results but not enforced.
//!
//! `BENCH_OUTSTANDING` sets the number of requests in flight, by default 64.

mod anser;

use anser::Anser;
use anser_benches::cpu::Cpu;
use anser_benches::load::{self, LoadResult};
use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use std::ops::Range;
use std::time::Duration;

/// Default number of operations in flight.
const OUTSTANDING: u64 = 64;
/// The environment variable that overrides [`OUTSTANDING`].
const OUTSTANDING_VARIABLE: &str = "BENCH_OUTSTANDING";
/// Maximum operations per unit of concurrency. Keeps runs short at low concurrency, where each put waits for
/// its own sync.
const EACH_MAX: u64 = 5_000;
/// Unmeasured operations that warm up connections and caches.
const WARM_UP: u64 = 5_000;
/// Number of measured puts, each of a new key.
const PUTS: u64 = 100_000;
/// Number of measured gets of those keys.
const GETS: u64 = 200_000;
/// Target CPU time per put and per get, in microseconds.
const TARGET_US: (f64, f64) = (120.0, 60.0);
/// How long the CPU use of idle servers is measured.
const IDLE: Duration = Duration::from_secs(1);

fn main() {
    let (warm_up, puts, gets) = match Mode::from_args("loopback") {
        Mode::Skip => return,
        Mode::Measure => (WARM_UP, PUTS, GETS),
        Mode::Test => (64, 300, 600),
    };
    let outstanding =
        std::env::var(OUTSTANDING_VARIABLE).map_or(OUTSTANDING, |number| number.parse().unwrap());
    let [warm_up, puts, gets] = [warm_up, puts, gets].map(|count| count.min(outstanding * EACH_MAX));
    let servers = Servers::start();
    anser_testkit::block_on(async {
        let anser = Anser::new(servers.client().await);
        put(&anser, outstanding, puts, warm_up).await;
        get(&anser, outstanding, puts..puts + warm_up, warm_up).await;
        let idle = servers.settle().await;
        println!("three local servers; {outstanding} outstanding, 100-byte values, N=3, W=2 (durable), R=2");
        let before = servers.cpu();
        tokio::time::sleep(IDLE).await;
        println!(
            "idle: {:.1} ms CPU/s ({} ms to settle)",
            servers.cpu().since(&before).total_us() / 1e3 / IDLE.as_secs_f64(),
            idle.as_millis()
        );
        measure("put", TARGET_US.0, &servers, &anser, put(&anser, outstanding, 0, puts)).await;
        measure("get", TARGET_US.1, &servers, &anser, get(&anser, outstanding, 0..puts, gets)).await;
        anser.close().await;
    });
    servers.stop();
}

/// Puts `count` new keys, numbered from `first`.
async fn put(anser: &Anser, outstanding: u64, first: u64, count: u64) -> LoadResult {
    let anser = anser.clone();
    load::run(outstanding, move |n| n < count, async move |n| anser.put(first + n).await).await
}

/// Runs `count` gets over the range `keys`.
async fn get(anser: &Anser, outstanding: u64, keys: Range<u64>, count: u64) -> LoadResult {
    let anser = anser.clone();
    let first = keys.start;
    let many = keys.end - keys.start;
    let one = async move |n| anser.get(first + load::any_of(many, n)).await;
    load::run(outstanding, move |n| n < count, one).await
}

/// Runs a load and prints its results. CPU time includes the background work (flushes, compaction, repair)
/// that follows the last reply.
async fn measure(
    name: &str,
    target_us: f64,
    servers: &Servers,
    anser: &Anser,
    load: impl Future<Output = LoadResult>,
) {
    let commits_before = servers.commits();
    let attempts_before = anser.attempts();
    let before = servers.cpu();
    let own_before = Cpu::of_this_process();
    let run = load.await;
    let own = Cpu::of_this_process().since(&own_before);
    servers.settle().await;
    let spent = servers.cpu().since(&before);
    let count = run.latency_us.len();
    let each = |us: f64| us / count as f64;
    let at = |quantile: f64| run.latency_us.value_at_quantile(quantile);
    println!(
        "{name}: {:.1} us CPU/op (target {target_us:.0}), {:.0} ops/s, p50 {} us, p99 {} us, p99.9 {} us, max {} us",
        each(spent.total_us()),
        count as f64 / run.elapsed.as_secs_f64(),
        at(0.5),
        at(0.99),
        at(0.999),
        run.latency_us.max()
    );
    println!(
        "     user {:.1} + system {:.1} us; of {count} operations {} failed; client {:.1} us CPU/op, {} attempts",
        each(spent.user_us),
        each(spent.system_us),
        run.failed,
        each(own.total_us()),
        anser.attempts() - attempts_before
    );
    let commits = servers.commits();
    let groups = commits.groups - commits_before.groups;
    if groups > 0.0 {
        println!(
            "     {groups:.0} syncs, {:.1} records each",
            (commits.records - commits_before.records) / groups
        );
    }
    assert_eq!(run.failed, 0, "operations failed: {:?}", run.failure);
}
