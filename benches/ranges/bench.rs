//! The cluster of one part, and the comparison of two operations on it.

use anser_benches::load::{self, LoadResult};
use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use anser_client::{Client, KeyspaceHandle};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The grouped keyspace of every cluster.
pub const GROUPED: &str = "grouped";
/// The number of requests in flight under load.
pub const OUTSTANDING: u64 = 64;
const WRITES_OUTSTANDING: u64 = 256;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Two operations take this many alternating turns.
const TURNS: usize = 5;
const TURN_MS: u64 = 1000;
/// A test run divides all sizes and times by this number.
const TEST_DIVISOR: u64 = 100;

pub struct Bench {
    pub servers: Servers,
    pub client: Client,
    mode: Mode,
}

/// The measurements of one operation.
#[derive(Clone, Copy)]
pub struct Cost {
    pub per_second: f64,
    pub median_us: f64,
    /// The CPU time of all nodes.
    pub cpu_us: f64,
}

/// An operation on the item with a number.
pub trait Operation: AsyncFn(u64) -> Result<(), String> + Clone + 'static {}

impl<F: AsyncFn(u64) -> Result<(), String> + Clone + 'static> Operation for F {}

impl Bench {
    pub async fn start(mode: Mode) -> Bench {
        let servers = Servers::start();
        anser_testkit::run(servers.command().args(["keyspace", "create", GROUPED, "--grouped"]), b"")
            .exits(0);
        Bench { client: servers.client().await, servers, mode }
    }

    /// A size or a time, which a test run reduces.
    pub fn scaled(&self, full: u64) -> u64 {
        if self.mode == Mode::Measure { full } else { full / TEST_DIVISOR }
    }

    pub fn keyspace(&self, name: &str) -> KeyspaceHandle {
        self.client.keyspace(name).with_timeout(TIMEOUT)
    }

    /// Writes the keys with these numbers.
    pub async fn put_all(
        &self,
        keyspace: &str,
        numbers: Range<u64>,
        key: impl Fn(u64) -> String + Clone + 'static,
    ) -> Cost {
        let keyspace = self.keyspace(keyspace);
        let Range { start, end } = numbers;
        let put = async move |n| {
            keyspace
                .put(key(start + n), load::value(start + n))
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        };
        self.cost(load::run(WRITES_OUTSTANDING, move |n| start + n < end, put)).await
    }

    /// Runs two operations in turns, and returns the turn of each with the median throughput.
    pub async fn compare(
        &self,
        outstanding: u64,
        first: impl Operation,
        second: impl Operation,
    ) -> [Cost; 2] {
        self.servers.settle().await;
        let mut turns = [Vec::new(), Vec::new()];
        for turn in 0..TURNS as u64 {
            turns[0].push(self.turn(turn, outstanding, first.clone()).await);
            turns[1].push(self.turn(turn, outstanding, second.clone()).await);
        }
        turns.map(|mut costs| {
            costs.sort_by(|a, b| a.per_second.total_cmp(&b.per_second));
            costs[TURNS / 2]
        })
    }

    /// Each turn starts at another item, so that it does not find the previous turn's blocks in the cache.
    async fn turn(&self, turn: u64, outstanding: u64, operation: impl Operation) -> Cost {
        let end = Instant::now() + Duration::from_millis(self.scaled(TURN_MS));
        self.cost(load::run(
            outstanding,
            move |_| Instant::now() < end,
            async move |n| operation((turn << 32) + n).await,
        ))
        .await
    }

    async fn cost(&self, run: impl Future<Output = LoadResult>) -> Cost {
        let before = self.servers.cpu();
        let LoadResult { elapsed, latency_us, failure, .. } = run.await;
        assert_eq!(failure, None);
        let count = latency_us.len() as f64;
        Cost {
            per_second: count / elapsed.as_secs_f64(),
            median_us: latency_us.value_at_quantile(0.5) as f64,
            cpu_us: self.servers.cpu().since(&before).total_us() / count,
        }
    }
}

impl std::fmt::Display for Cost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.0}/s, median {:.0} us, {:.1} us of CPU", self.per_second, self.median_us, self.cpu_us)
    }
}
