//! A store under comparison: its servers and its data, and the measurement of one turn.
//!
//! Invariant: every get is checked against the ledger, and the last writes of each turn are read back.

use super::report::{Background, Turn};
use super::rows::{Request, WorkloadRow};
use crate::cluster::{Client, Cluster};
use crate::ledger::Ledger;
use crate::{REPLY_TIMEOUT, redis};
use anser_benches::cpu::Cpu;
use anser_benches::load::{self, LoadResult, Pace};
use anser_testkit::memory;
use bytes::Bytes;
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Servers count as idle when they use at most two ticks of CPU time per [`POLL_INTERVAL`].
const QUIET_US: f64 = 20_000.0;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest wait for background work.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// After a turn, its last writes and an even sample of the rest are read back, each this many per request in
/// flight.
const READ_BACK_EACH: usize = 2;
/// Well below the time without writes after which a shard starts its idle compaction.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(5);
/// Enough keys to reach every shard, far above those of the ledger.
const TRICKLE_KEYS: std::ops::Range<u64> = 90_000_000_000..90_000_000_064;
/// The unit of a file's block count.
const BLOCK_BYTES: u64 = 512;

/// A running store.
pub struct Subject {
    pub name: String,
    pub cluster: Cluster,
    ledger: Rc<Ledger>,
    /// The number of loaded keys.
    keys: u64,
    /// The position in the sequence of requests, so that a turn does not repeat the previous one.
    position: Cell<u64>,
    _trickle: JoinSet<()>,
}

/// The end of a turn, whichever comes first, and its rate.
#[derive(Clone, Copy)]
pub struct Length {
    pub time: Duration,
    pub requests: u64,
    /// `None` if each request follows the previous reply.
    pub per_second: Option<f64>,
}

impl Length {
    pub fn at_full_speed(time: Duration, requests: u64) -> Length {
        Length { time, requests, per_second: None }
    }
}

/// The outcome of one turn's requests.
pub struct Driven {
    pub succeeded: u64,
    pub elapsed: Duration,
    pub p99_us: u64,
    pub failed: u64,
    pub failure: Option<String>,
    written: Vec<u64>,
}

/// The clients of a row, with one entry for each request in flight.
#[derive(Clone)]
pub struct Clients {
    idle: Rc<RefCell<Vec<Rc<Client>>>>,
    in_flight: u64,
}

impl Clients {
    /// Connects one client, or one for each request in flight.
    pub async fn connect(cluster: &Cluster, in_flight: u64, is_shared: bool) -> Clients {
        let mut idle = vec![Rc::new(cluster.client().await)];
        for _ in 1..in_flight {
            idle.push(if is_shared { idle[0].clone() } else { Rc::new(cluster.client().await) });
        }
        Clients { idle: Rc::new(RefCell::new(idle)), in_flight }
    }

    pub async fn close(&self) {
        join_all(self.idle.take().iter().map(|client| client.close())).await;
    }
}

impl Subject {
    /// Writes `keys` keys to a new cluster.
    pub async fn load(
        name: &str,
        cluster: Cluster,
        keys: u64,
        value_bytes: usize,
        in_flight: u64,
    ) -> Subject {
        eprintln!("{name} (processes {:?}): loading {keys} values of {value_bytes} bytes", cluster.pids());
        let mut tasks = JoinSet::new();
        if matches!(cluster, Cluster::Anser(_)) {
            tasks.spawn_local(trickle(cluster.client().await));
        }
        let ledger = Rc::new(Ledger::new(value_bytes));
        let subject =
            Subject { name: name.into(), cluster, ledger, keys, position: Cell::new(0), _trickle: tasks };
        let clients = Clients::connect(&subject.cluster, in_flight, true).await;
        while subject.ledger.keys() < keys {
            let length = Length::at_full_speed(Duration::from_secs(10), keys - subject.ledger.keys());
            let (run, _) = subject.run(&clients, length, |_| Request::Insert).await;
            assert_eq!(run.failed, 0, "{name}: loading failed: {:?}", run.failure);
            let loaded = subject.ledger.keys();
            let per_second = run.latency_us.len() as f64 / run.elapsed.as_secs_f64();
            eprintln!("{name}: loaded {} %, at {per_second:.0} keys/s", 100 * loaded / keys);
        }
        clients.close().await;
        subject
    }

    /// Runs the next requests of a row.
    pub async fn drive(&self, clients: &Clients, length: Length, row: &WorkloadRow) -> Driven {
        let first = self.position.get();
        let requests = row.mix.requests(self.keys);
        let (run, written) = self.run(clients, length, move |n| requests(first + n)).await;
        self.position.set(first + run.latency_us.len());
        let succeeded = run.latency_us.len() - run.failed;
        let p99_us = run.latency_us.value_at_quantile(0.99);
        Driven { succeeded, elapsed: run.elapsed, p99_us, failed: run.failed, failure: run.failure, written }
    }

    /// Measures one turn. With `settles`, its CPU time includes the background work after the last reply.
    pub async fn turn(&self, clients: &Clients, length: Length, row: &WorkloadRow, settles: bool) -> Turn {
        if let Some(directory) = self.cluster.data_directory()
            && row.is_evicted
        {
            memory::evict(directory);
        }
        let pids = self.cluster.pids();
        pids.iter().copied().for_each(memory::reset_peak);
        let background = self.background().await;
        let before = self.cluster.cpu();
        let client_before = Cpu::of_this_process();
        let mut run = self.drive(clients, length, row).await;
        let client = Cpu::of_this_process().since(&client_before);
        if settles {
            self.settle().await;
        }
        let servers = self.cluster.cpu().since(&before);
        let background = self.background().await.since(&background);
        let peaks: Vec<u64> = pids.into_iter().map(memory::peak_bytes).collect();
        let read_back = self.read_back(clients, run.written).await;
        run.failed += read_back.failed;
        run.failure = run.failure.or(read_back.failure);
        Turn {
            succeeded: run.succeeded,
            elapsed: run.elapsed,
            p99_us: run.p99_us,
            servers,
            client,
            peak_bytes: peaks.iter().sum(),
            largest_peak_bytes: peaks.into_iter().max().unwrap(),
            disk_bytes: self.cluster.data_directory().map(used_bytes),
            background,
            failed: run.failed,
            failure: run.failure,
        }
    }

    /// Waits until the servers have finished their background work.
    pub async fn settle(&self) {
        let started = Instant::now();
        while started.elapsed() < SETTLE_TIMEOUT {
            let before = self.cluster.cpu();
            tokio::time::sleep(POLL_INTERVAL).await;
            if !self.cluster.is_rewriting().await && self.cluster.cpu().since(&before).total_us() <= QUIET_US
            {
                return;
            }
        }
        eprintln!("{}: still busy after {SETTLE_TIMEOUT:?}, which disturbs the next turn", self.name);
    }

    async fn read_back(&self, clients: &Clients, written: Vec<u64>) -> LoadResult {
        let count = READ_BACK_EACH * clients.in_flight as usize;
        let sample = written.iter().step_by(written.len() / count + 1);
        let keys: Rc<[u64]> = sample.chain(written.iter().rev().take(count)).copied().collect();
        let length = Length::at_full_speed(REPLY_TIMEOUT, keys.len() as u64);
        self.run(clients, length, move |n| Request::Get(keys[n as usize])).await.0
    }

    async fn run(
        &self,
        clients: &Clients,
        length: Length,
        request: impl Fn(u64) -> Request + Clone + 'static,
    ) -> (LoadResult, Vec<u64>) {
        let started = Instant::now();
        let written = Rc::new(RefCell::new(Vec::new()));
        let more = move |n| n < length.requests && (n == 0 || started.elapsed() < length.time);
        let idle = clients.idle.clone();
        let ledger = self.ledger.clone();
        let keys = written.clone();
        let load =
            load::run_at(length.per_second.map(Pace::start), clients.in_flight, more, async move |n| {
                let client = idle.borrow_mut().pop().unwrap();
                let result = execute(&client, &ledger, request(n)).await;
                idle.borrow_mut().push(client);
                result.map(|key| keys.borrow_mut().extend(key))
            });
        let run = tokio::time::timeout(length.time + REPLY_TIMEOUT, load).await;
        (run.unwrap_or_else(|_| panic!("{} stopped responding", self.name)), written.take())
    }

    /// The counters of background work since the servers started.
    async fn background(&self) -> Background {
        let [flushes, compactions] = match &self.cluster {
            Cluster::Anser(servers) => servers.metrics(["anser_flushes_total", "anser_compactions_total"]),
            Cluster::Redis(_) | Cluster::Dynomite(_) => {
                [None, redis::info(self.cluster.monitors(), "persistence", "aof_rewrites").await]
            }
        };
        let read_bytes: Option<u64> = self.cluster.pids().into_iter().map(memory::device_read_bytes).sum();
        Background { flushes, compactions, read_bytes: read_bytes.map(|bytes| bytes as f64) }
    }
}

/// Executes and verifies a request. Returns the key, if it was written.
async fn execute(client: &Client, ledger: &Ledger, request: Request) -> Result<Option<u64>, String> {
    let key = match request {
        Request::Get(key) => {
            let read = ledger.read(key);
            return ledger.check(read, client.get(key).await?.as_deref()).map(|()| None);
        }
        Request::Put(key) => key,
        Request::Insert => ledger.keys(),
    };
    let (write, value) = ledger.write(key);
    client.put(key, value).await?;
    ledger.acknowledged(write);
    Ok(Some(key))
}

/// Keeps Anser from compacting for idleness between its turns, which a cluster under constant load never
/// does. That work would slow the other stores' turns, and speed up Anser's reads at no cost.
async fn trickle(client: Client) {
    loop {
        tokio::time::sleep(TRICKLE_INTERVAL).await;
        // The turns report a cluster that fails.
        join_all(TRICKLE_KEYS.map(|key| client.put(key, Bytes::new()))).await;
    }
}

/// The space allocated to all files in and below a directory. Files may disappear meanwhile.
fn used_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
            Err(_) => 0,
        })
        .sum()
}
