//! Individual gets: their throughput in a closed loop, and their latency at a fixed rate.

use anser_benches::load;
use anser_client::{Client, KeyspaceHandle, Level};
use hdrhistogram::Histogram;
use std::time::Duration;
use tokio::task::JoinSet;

/// Gets in flight in the closed loop.
pub const OUTSTANDING: u64 = 64;
/// The rate of the open loop.
const PER_SECOND: f64 = 1_000.0;
/// Timeout of a get. Generous, so that none fails on a busy machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the keys of one keyspace at quorum, in scattered order.
#[derive(Clone)]
pub struct Gets {
    keyspace: KeyspaceHandle,
    keys: u64,
}

impl Gets {
    pub fn new(client: &Client, keyspace: &str, keys: u64) -> Gets {
        Gets {
            keyspace: client.keyspace(keyspace).with_level(Level::Quorum).with_timeout(REPLY_TIMEOUT),
            keys,
        }
    }

    /// The gets per second over `count` gets.
    pub async fn rate(&self, count: u64) -> f64 {
        let gets = self.clone();
        let run = load::run(OUTSTANDING, move |n| n < count, async move |n| gets.get(n).await).await;
        assert_eq!(run.failed, 0, "gets failed: {:?}", run.failure);
        count as f64 / run.elapsed.as_secs_f64()
    }

    /// Starts gets at a fixed rate while `more` returns true, and records the latencies. `next` numbers
    /// the gets, so that no phase rereads the cached keys of another.
    pub async fn sample(&self, next: &mut u64, latency_us: &mut Histogram<u64>, more: impl Fn() -> bool) {
        let pace = load::Pace::start(PER_SECOND);
        let mut tasks = JoinSet::new();
        for tick in (0..).take_while(|_| more()) {
            pace.wait(tick).await;
            *next += 1;
            let gets = self.clone();
            let n = *next;
            tasks.spawn_local(async move { gets.get(n).await.map(|()| pace.due(tick).elapsed()) });
        }
        for took in tasks.join_all().await {
            latency_us.record(u64::try_from(took.unwrap().as_micros()).unwrap()).unwrap();
        }
    }

    async fn get(&self, n: u64) -> Result<(), String> {
        let n = load::any_of(self.keys, n);
        match self.keyspace.get(load::key(n)).send().await.map_err(|error| error.to_string())? {
            Some(found) if found.len() == crate::VALUE_BYTES => Ok(()),
            other => Err(format!("key {n} was read as {other:?}")),
        }
    }
}
