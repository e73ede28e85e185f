//! The workloads, which run through the SDK inside one site.
//!
//! Invariant: a request at `local_quorum` that fails, fails the benchmark. Values are incompressible, so that
//! compression cannot improve the figures.

use crate::cluster::{Cluster, WAIT_MAX};
use crate::ledger::Ledger;
use anser_client::{Client, ContextArg, GetOptions, KeyspaceName, Level, PutOptions};
use anser_testkit::ledger::name;
use anser_testkit::load::{Pace, concurrently};
use bytes::Bytes;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};

const WRITES_IN_FLIGHT: usize = 32;
/// The interval between rounds of the mixed workload. A round has five requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(25);
const MIXED_VALUE_BYTES: usize = 500;
/// `quorum` counts as available once this many probes in a row succeed.
const PROBES_IN_A_ROW: u32 = 5;
/// The pause after a failed probe.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// The source of requests: a site, and the timeout of each request.
#[derive(Clone, Copy)]
pub struct Load<'a> {
    pub cluster: &'a Cluster,
    pub site: usize,
    pub timeout: Duration,
}

/// A client, and the options of its requests.
struct Session {
    client: Client,
    level: Level,
    timeout: Duration,
}

impl Load<'_> {
    /// Writes `count` new keys, at `per_second` or else as fast as possible.
    pub fn write(self, prefix: &str, count: u32, value_bytes: usize, per_second: Option<u32>) -> Ledger {
        self.run(Level::LocalQuorum, async |session| {
            let mut ledger = Ledger::default();
            let pace = per_second.map(|rate| Pace::start(rate.into()));
            let writes = (0..count).map(|number| {
                let key = format!("{prefix}-{number:06}");
                let value = value(&key, value_bytes);
                ledger.set(key.clone(), Some(value.clone()));
                async move {
                    if let Some(pace) = pace {
                        pace.wait(number).await;
                    }
                    session.put(&key, value, ContextArg::Blind).await.unwrap();
                }
            });
            concurrently(WRITES_IN_FLIGHT, writes).await;
            ledger
        })
    }

    /// Creates, reads, overwrites and deletes keys, and writes keys that the other site writes too. Ends when
    /// the sender of `running` is dropped. Returns the writes and the number of requests.
    pub fn mix(self, prefix: &str, running: Receiver<()>) -> (Ledger, u64) {
        self.run(Level::LocalQuorum, async move |session| {
            let mut ledger = Ledger::default();
            let mut round = 0;
            let mut interval = tokio::time::interval(ROUND_INTERVAL);
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while running.try_recv() == Err(TryRecvError::Empty) {
                interval.tick().await;
                let own = |round: u64| format!("{prefix}-{round}");
                let [first, second, sibling] =
                    [1, 2, 3].map(|n| value((prefix, round, n), MIXED_VALUE_BYTES));
                session.put(&own(round), first.clone(), ContextArg::Blind).await.unwrap();
                assert_eq!(session.get(&own(round)).await.unwrap(), Some(first.clone()), "{}", own(round));
                ledger.set(own(round), Some(first));
                // Older keys, which the other site may already have.
                session.put(&own(round / 2), second.clone(), ContextArg::Blind).await.unwrap();
                ledger.set(own(round / 2), Some(second));
                session.delete(&own(round / 4)).await.unwrap();
                ledger.set(own(round / 4), None);
                let shared = format!("shared-{round}");
                session.put(&shared, sibling.clone(), ContextArg::Sibling).await.unwrap();
                ledger.set(shared, Some(sibling));
                round += 1;
            }
            (ledger, 5 * round)
        })
    }

    /// The time until a put and a get at `quorum` have succeeded, and keep succeeding.
    pub fn time_until_quorum_serves(self) -> Duration {
        let started = Instant::now();
        self.run(Level::Quorum, async |session| {
            let mut served_after = Duration::ZERO;
            let mut streak = 0;
            while streak < PROBES_IN_A_ROW {
                assert!(started.elapsed() < WAIT_MAX, "quorum does not serve");
                let put = session.put("probe", value("probe", 100), ContextArg::Blind).await;
                if put.is_err() || session.get("probe").await.is_err() {
                    streak = 0;
                    tokio::time::sleep(PROBE_PAUSE).await;
                    continue;
                }
                if streak == 0 {
                    served_after = started.elapsed();
                }
                streak += 1;
            }
            served_after
        })
    }

    fn run<T: Send>(self, level: Level, work: impl AsyncFnOnce(&Session) -> T + Send) -> T {
        self.cluster.link.sites[self.site].block_on(async move || {
            let client = Client::connect(self.cluster.profile(self.site)).await.unwrap();
            let session = Session { client, level, timeout: self.timeout };
            let result = work(&session).await;
            session.client.close().await;
            result
        })
    }
}

impl Session {
    async fn put(&self, key: &str, value: Bytes, context: ContextArg) -> Result<(), String> {
        let options = PutOptions { context, ..self.put_options() };
        let written = self.client.put(&KeyspaceName::default(), &name(key), value, options).await;
        written.map(drop).map_err(|error| format!("put {key}: {error}"))
    }

    async fn delete(&self, key: &str) -> Result<(), String> {
        let written = self.client.delete(&KeyspaceName::default(), &name(key), self.put_options()).await;
        written.map(drop).map_err(|error| format!("delete {key}: {error}"))
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>, String> {
        let options = GetOptions { level: Some(self.level), timeout: self.timeout };
        let found = self.client.get(&KeyspaceName::default(), &name(key), options).await;
        found.map(|found| found.value().cloned()).map_err(|error| format!("get {key}: {error}"))
    }

    fn put_options(&self) -> PutOptions {
        PutOptions { level: Some(self.level), timeout: self.timeout, ..PutOptions::default() }
    }
}

/// Pseudo-random bytes that depend only on `seed`.
fn value(seed: impl Hash, bytes: usize) -> Bytes {
    let mut hasher = DefaultHasher::new();
    seed.hash(&mut hasher);
    let words = std::iter::repeat_with(|| {
        hasher.write_u8(0);
        hasher.finish().to_le_bytes()
    });
    words.flatten().take(bytes).collect()
}
