//! Compares YCSB B while a bulk load is being compacted with YCSB B afterwards.
//!
//! Each turn of `cargo measure peers -- compaction` loads 200,000 values of 1 kB into a new cluster with a
//! memory limit of 128 MiB. `BENCH_KEYS` limits the loaded keys. YCSB B then runs for 15 s with 64 requests
//! in flight, and again for 4 s once compaction has ended.
//!
//! The time is divided into windows of 250 ms, and the CPU time of the compaction threads tells in which of
//! them a compaction ran. The first figures count only those windows, and the second only the others.

use super::rows::{MEMORY_BYTES_MIN, Mix, Request, YCSB_VALUE_BYTES};
use super::settings::{Settings, Variant};
use super::subject::{Subject, execute};
use crate::cluster::{Client, Cluster};
use crate::table::with_range;
use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use anser_benches::{cpu, load};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

const KEYS: u64 = 200_000;
const LOAD_IN_FLIGHT: u64 = 512;
const IN_FLIGHT: u64 = 64;
const THREAD_PREFIX: &str = "anser-compact";
const WINDOW: Duration = Duration::from_millis(250);
/// The phase after the load lasts beyond the start of the idle compaction.
const LOADED_WINDOWS: u64 = 60;
const SETTLED_WINDOWS: u64 = 16;
/// Compaction has ended once it has rested for this long.
const REST: Duration = Duration::from_secs(2);
const RESTS_MAX: usize = 60;

/// The requests of some windows.
#[derive(Default)]
struct Period {
    time: Duration,
    operations: u64,
    read_latencies: Vec<Duration>,
}

impl Period {
    fn per_second(&self) -> f64 {
        self.operations as f64 / self.time.as_secs_f64()
    }

    fn read_p99_ms(&self) -> f64 {
        let mut latencies = self.read_latencies.clone();
        latencies.sort_unstable();
        latencies.get(latencies.len() * 99 / 100).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e3)
    }
}

/// The windows of one cluster with and without compaction.
struct Turn {
    during: Period,
    after: Period,
}

/// Runs the benchmark if the filters select it.
pub async fn run() {
    let mode = Mode::of("peers/compaction");
    if mode == Mode::Skip {
        return;
    }
    let settings = Settings::from_environment(mode == Mode::Test);
    let mut turns: Vec<Vec<Turn>> = settings.variants.iter().map(|_| Vec::new()).collect();
    for _ in 0..settings.turns {
        for (variant, turns) in settings.variants.iter().zip(&mut turns) {
            turns.push(turn(variant, &settings).await);
        }
    }
    println!(
        "| store | seconds with compaction | operations/s during it | afterwards | p99 of reads during it, ms | \
         afterwards | ratio; target 1.3 |\n|---|---|---|---|---|---|---|"
    );
    for (variant, turns) in settings.variants.iter().zip(&turns) {
        let column = |of: fn(&Turn) -> f64, decimals| with_range(turns.iter().map(of), decimals);
        let columns = [
            column(|turn| turn.during.time.as_secs_f64(), 1),
            column(|turn| turn.during.per_second(), 0),
            column(|turn| turn.after.per_second(), 0),
            column(|turn| turn.during.read_p99_ms(), 1),
            column(|turn| turn.after.read_p99_ms(), 1),
            column(|turn| turn.during.read_p99_ms() / turn.after.read_p99_ms(), 2),
        ];
        println!("| {} | {} |", variant.name, columns.join(" | "));
    }
}

async fn turn(variant: &Variant, settings: &Settings) -> Turn {
    let cluster = Cluster::Anser(Servers::start_with(variant.command(Some(MEMORY_BYTES_MIN))));
    let client = Rc::new(cluster.client().await);
    let keys = if settings.is_test { IN_FLIGHT } else { KEYS.min(settings.keys_max) };
    let [loaded, settled] = if settings.is_test { [1, 1] } else { [LOADED_WINDOWS, SETTLED_WINDOWS] };
    let subject = Subject::load(&variant.name, cluster, keys, YCSB_VALUE_BYTES, LOAD_IN_FLIGHT).await;
    let mut workload = Workload { subject, client, keys, position: 0 };
    let during = workload.measure(loaded, true).await;
    workload.await_rest().await;
    let after = workload.measure(settled, false).await;
    Turn { during, after }
}

/// YCSB B on a loaded cluster.
struct Workload {
    subject: Subject,
    client: Rc<Client>,
    keys: u64,
    /// The number of requests so far.
    position: u64,
}

impl Workload {
    fn compaction_time(&self) -> Duration {
        cpu::of_threads(&self.subject.cluster.pids(), THREAD_PREFIX)
    }

    /// Runs for a number of windows, and returns either those with compaction or those without.
    async fn measure(&mut self, windows: u64, with_compaction: bool) -> Period {
        let mut period = Period::default();
        let requests = Mix::Ycsb { get_percent: 95 }.requests(self.keys);
        for _ in 0..windows {
            let before = self.compaction_time();
            let first = self.position;
            let window = self.run_window(move |n| requests(first + n)).await;
            self.position += window.operations;
            if (self.compaction_time() > before) == with_compaction {
                period.time += window.time;
                period.operations += window.operations;
                period.read_latencies.extend(window.read_latencies);
            }
        }
        period
    }

    async fn run_window(&self, request: impl Fn(u64) -> Request + Clone + 'static) -> Period {
        let started = Instant::now();
        let read_latencies = Rc::new(RefCell::new(Vec::new()));
        let latencies = read_latencies.clone();
        let client = self.client.clone();
        let ledger = self.subject.ledger.clone();
        let run = load::run(
            IN_FLIGHT,
            move |_| started.elapsed() < WINDOW,
            async move |n| {
                let sent = Instant::now();
                let written = execute(&client, &ledger, request(n)).await?;
                latencies.borrow_mut().extend(written.is_none().then(|| sent.elapsed()));
                Ok(())
            },
        )
        .await;
        assert_eq!(run.failed, 0, "a request failed: {:?}", run.failure);
        Period { time: run.elapsed, operations: run.latency_us.len(), read_latencies: read_latencies.take() }
    }

    async fn await_rest(&self) {
        for _ in 0..RESTS_MAX {
            let before = self.compaction_time();
            tokio::time::sleep(REST).await;
            if self.compaction_time() == before {
                return;
            }
        }
        panic!("compaction did not end");
    }
}
