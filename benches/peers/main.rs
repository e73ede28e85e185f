//! Compares Anser with other stores by running the same workloads on each in turn, on this machine: an
//! available keyspace with Redis and Dynomite, and a linearizable keyspace with etcd.
//!
//! Run with `cargo measure peers`, optionally with the filter `available` or the name of one of its rows,
//! `linearizable`, `throughput`, `failover`, `collections`, `overload`, `spread`, `timestamp` or `zones`.
//! Each part's module describes its method. Each store has three servers that sync their logs before
//! replying, and acknowledges a put once two servers have it. Compare only ratios within one run; targets are
//! printed but not enforced.

mod available;
mod cluster;
mod dynomite;
mod etcd;
mod failover;
mod gateway;
mod grpc;
mod latency;
mod ledger;
mod linearizable;
mod network;
mod overload;
mod program;
mod redis;
mod redis_benchmark;
mod resp;
mod store;
mod table;

use anser_benches::cpu::{self, Cpu};
use anser_benches::load;
use anser_benches::mode::Mode;
use failover::Schedule;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use store::Store;
use table::Measurement;

/// The concurrency level and the operations for a linearizable keyspace.
const LINEARIZABLE_OUTSTANDING: u64 = 64;
const LINEARIZABLE_OPERATIONS: [Operation; 5] =
    [Operation::Put, Operation::Overwrite, Operation::HotKey, Operation::Get, Operation::Transaction];
/// Timeout of a request to Anser or Dynomite. Generous, so that none fails on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a turn. Requests to Redis and etcd have no timeout of their own.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// The first write of a key.
    Put,
    /// A write of one of the existing keys, in scattered order.
    Overwrite,
    /// A write of the key that all other writers write too.
    HotKey,
    Get,
    /// An atomic write of two existing keys, which no other request in flight uses.
    Transaction,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Overwrite => "overwrite",
            Operation::HotKey => "hot key",
            Operation::Get => "get",
            Operation::Transaction => "transaction",
        }
    }
}

/// An operation, and the number of its requests in flight.
#[derive(Clone, Copy)]
struct Workload {
    operation: Operation,
    outstanding: u64,
}

/// Workload parameters.
struct Sizes {
    /// Measured turns per store and workload, after one warm-up turn.
    rounds: usize,
    /// A turn ends after this time, or after `operations_max` operations.
    turn: Duration,
    operations_max: u64,
}

/// A store and the number of keys written to it.
struct Subject {
    store: Rc<Store>,
    keys: Cell<u64>,
}

fn main() {
    anser_testkit::block_on(async {
        available::compare().await;
        latency::compare().await;
        // A turn spans many of etcd's backend commits, which are 100 ms apart.
        if let Some(sizes) = Sizes::of("peers/linearizable/throughput", Duration::from_millis(1_500)) {
            let workloads = LINEARIZABLE_OPERATIONS
                .map(|operation| Workload { operation, outstanding: LINEARIZABLE_OUTSTANDING });
            compare(Store::linearizable().await, &workloads, &sizes).await;
            println!("targets for the ops/s ratio: put 1, overwrite 2, hot key 1, get 3, transaction 1");
        }
        if let Some(benchmark) = gateway_benchmark("peers/gateway/collections") {
            benchmark.collections().await;
        }
        match Mode::of("peers/linearizable/failover") {
            Mode::Skip => {}
            Mode::Measure => failover::compare(Schedule::FULL).await,
            Mode::Test => failover::compare(Schedule::TEST).await,
        }
        overload::run_selected().await;
    });
}

/// The benchmark called `name`, or `None` if the filter excludes it or its client is missing.
fn gateway_benchmark(name: &str) -> Option<gateway::Benchmark> {
    let mode = Mode::of(name);
    (mode != Mode::Skip).then(|| gateway::Benchmark::find(mode == Mode::Test))?
}

impl Sizes {
    /// The sizes of the comparison called `name`, or `None` if the filter excludes it.
    fn of(name: &str, turn: Duration) -> Option<Sizes> {
        match Mode::of(name) {
            Mode::Skip => None,
            Mode::Measure => Some(Sizes { rounds: 5, turn, operations_max: u64::MAX }),
            Mode::Test => Some(Sizes { rounds: 1, turn, operations_max: 300 }),
        }
    }
}

/// Runs every workload on every store, and prints the result table. The first workload must put, so that the
/// others have keys.
async fn compare(stores: Vec<Store>, workloads: &[Workload], sizes: &Sizes) {
    let subjects: Vec<Subject> =
        stores.into_iter().map(|store| Subject { store: Rc::new(store), keys: Cell::new(0) }).collect();
    let mut turns = vec![vec![Vec::new(); subjects.len()]; workloads.len()];
    for round in 0..=sizes.rounds {
        for (workload, turns) in workloads.iter().zip(&mut turns) {
            for (subject, turns) in subjects.iter().zip(turns) {
                let measured = subject.turn(*workload, sizes).await;
                if round > 0 {
                    turns.push(measured);
                }
            }
        }
    }
    println!("three servers per store, 100-byte values; medians of {} turns", sizes.rounds);
    table::print_head();
    for (Workload { operation, outstanding }, turns) in workloads.iter().zip(&turns) {
        let rows: Vec<(&str, Measurement)> = subjects
            .iter()
            .zip(turns)
            .map(|(subject, turns)| (subject.store.name(), Measurement::medians(turns)))
            .collect();
        table::print(&format!("{}, {outstanding} outstanding", operation.name()), &rows);
    }
}

impl Subject {
    /// Runs one turn. CPU time includes the background work that follows the last reply.
    async fn turn(&self, Workload { operation, outstanding }: Workload, sizes: &Sizes) -> Measurement {
        let before = self.store.cpu();
        let own_before = Cpu::of_this_process();
        let started = Instant::now();
        let Sizes { turn, operations_max, .. } = *sizes;
        let more = move |n| n < operations_max && started.elapsed() < turn;
        let store = self.store.clone();
        let keys = self.keys.get();
        let load = load::run(outstanding, more, async move |n| match operation {
            Operation::Put => store.put(keys + n).await,
            Operation::Overwrite => store.put(load::any_of(keys, n)).await,
            Operation::HotKey => store.put(0).await,
            Operation::Transaction => store.put_both([2 * n % keys, (2 * n + 1) % keys]).await,
            Operation::Get => store.get(load::any_of(keys, n)).await,
        });
        let name = self.store.name();
        let run = tokio::time::timeout(REPLY_TIMEOUT, load).await;
        let run = run.unwrap_or_else(|_| panic!("{name} stopped responding"));
        assert_eq!(run.failed, 0, "{name}: {operation:?} failed: {:?}", run.failure);
        let own = Cpu::of_this_process().since(&own_before);
        cpu::settle(|| self.store.cpu()).await;
        let count = run.latency_us.len();
        if operation == Operation::Put {
            self.keys.set(keys + count);
        }
        Measurement {
            per_second: count as f64 / run.elapsed.as_secs_f64(),
            p50_us: run.latency_us.value_at_quantile(0.5) as f64,
            p99_us: run.latency_us.value_at_quantile(0.99) as f64,
            servers_us: self.store.cpu().since(&before).total_us() / count as f64,
            client_us: own.total_us() / count as f64,
        }
    }
}
