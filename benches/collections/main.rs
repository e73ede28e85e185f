//! Measures commands on large collections as ratios of those on small ones, on three local node processes.
//!
//! Run with `cargo measure collections`. One client alternates between the two sizes, so that both meet the
//! same noise. The CPU time includes the flushes and sweeps. The targets are printed, but not enforced.

use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use anser_client::{KeyspaceHandle, Result};
use anser_testkit::ledger::scatter;
use std::time::{Duration, Instant};

const JOB: &[u8] = &[b'.'; 200];
/// The number of elements per request while a collection is filled.
const FILL_BATCH: u64 = 10_000;
const FILL_TIMEOUT: Duration = Duration::from_secs(60);
/// Replaced pages are deleted a second later.
const SWEEP_PAUSE: Duration = Duration::from_millis(1200);

#[derive(Clone, Copy)]
enum Operation {
    PushAndPop,
    /// Gives a random member a random score, which changes three pages.
    Add,
    Rank,
}

struct OperationRow {
    operation: Operation,
    name: &'static str,
    /// The numbers of elements of the small and the large collection.
    lengths: [u64; 2],
    ratio_target: f64,
}

/// The size of a run.
#[derive(Clone, Copy)]
struct Scale {
    jobs: u64,
    members: u64,
    rounds: u64,
    operations_per_round: u64,
}

/// The mean cost of an operation.
#[derive(Clone, Copy, Default)]
struct Cost {
    latency_us: f64,
    cpu_us: f64,
}

fn main() {
    let scale = match Mode::from_args("collections") {
        Mode::Measure => Scale { jobs: 100_000, members: 1_000_000, rounds: 3, operations_per_round: 2_000 },
        Mode::Test => Scale { jobs: 500, members: 2_000, rounds: 1, operations_per_round: 5 },
        Mode::Skip => return,
    };
    let servers = Servers::start();
    anser_testkit::block_on(measure(&servers, scale)).unwrap();
    servers.stop();
}

async fn measure(servers: &Servers, scale: Scale) -> Result<()> {
    let rows = [
        OperationRow {
            operation: Operation::PushAndPop,
            name: "push and pop",
            lengths: [0, scale.jobs],
            ratio_target: 3.0,
        },
        OperationRow {
            operation: Operation::Add,
            name: "`ZADD`",
            lengths: [10, scale.members],
            ratio_target: 10.0,
        },
        OperationRow {
            operation: Operation::Rank,
            name: "`ZRANK`",
            lengths: [10, scale.members],
            ratio_target: 10.0,
        },
    ];
    servers.create_linearizable("large");
    let client = servers.client().await;
    servers.settle().await;
    let keys = client.keyspace("large").with_timeout(FILL_TIMEOUT);
    println!("| operation | elements | mean latency, µs | ratio | node CPU, µs | ratio | target |");
    println!("|---|---|---|---|---|---|---|");
    for row in &rows {
        let [small, large] = compare(servers, &keys, row, scale).await?;
        let columns = |small: f64, large: f64| format!("{small:.0}; {large:.0} | {:.1}", large / small);
        let latency = columns(small.latency_us, large.latency_us);
        let cpu = columns(small.cpu_us, large.cpu_us);
        let [few, many] = row.lengths;
        println!("| {} | {few}; {many} | {latency} | {cpu} | {} |", row.name, row.ratio_target);
    }
    client.close().await;
    Ok(())
}

async fn compare(
    servers: &Servers,
    keys: &KeyspaceHandle,
    row: &OperationRow,
    scale: Scale,
) -> Result<[Cost; 2]> {
    let started = Instant::now();
    for length in row.lengths {
        fill(keys, row.operation, length).await?;
    }
    eprintln!("{}: filled in {:.1?}", row.name, started.elapsed());
    tokio::time::sleep(SWEEP_PAUSE).await;
    servers.settle().await;
    let operations = (scale.rounds * scale.operations_per_round) as f64;
    let mut costs = [Cost::default(); 2];
    for round in 0..scale.rounds {
        for (length, cost) in row.lengths.into_iter().zip(&mut costs) {
            let cpu = servers.cpu();
            let started = Instant::now();
            for number in 0..scale.operations_per_round {
                run(keys, row.operation, length, scatter(round * scale.operations_per_round + number))
                    .await?;
            }
            cost.latency_us += started.elapsed().as_micros() as f64 / operations;
            tokio::time::sleep(SWEEP_PAUSE).await;
            cost.cpu_us += servers.cpu().since(&cpu).total_us() / operations;
        }
    }
    Ok(costs)
}

async fn fill(keys: &KeyspaceHandle, operation: Operation, length: u64) -> Result<()> {
    for first in (0..length).step_by(FILL_BATCH as usize) {
        let numbers = first..length.min(first + FILL_BATCH);
        match operation {
            Operation::PushAndPop => {
                keys.list(format!("jobs:{length}")).extend_back(numbers.map(|_| JOB)).await?
            }
            Operation::Add => {
                let members = numbers.map(|number| (member(number), number as f64));
                keys.sorted_set(format!("scores:{length}")).insert_all(members).await?
            }
            // It reads the sets of `Add`.
            Operation::Rank => break,
        };
    }
    Ok(())
}

async fn run(keys: &KeyspaceHandle, operation: Operation, length: u64, random: u64) -> Result<()> {
    let scores = keys.sorted_set(format!("scores:{length}"));
    match operation {
        Operation::PushAndPop => {
            let jobs = keys.list(format!("jobs:{length}"));
            assert_eq!(jobs.push_back(JOB).await?, length + 1);
            assert!(jobs.pop_front().await?.is_some());
        }
        Operation::Add => {
            assert!(!scores.insert(member(random % length), (scatter(random) % length) as f64).await?)
        }
        Operation::Rank => assert!(scores.rank(member(scatter(random) % length)).await?.is_some()),
    }
    Ok(())
}

fn member(number: u64) -> String {
    format!("player:{number}")
}
