//! Measures the latency of transactions on two keys as a ratio of a put's, on three local node processes.
//!
//! Run with `cargo measure transactions`. One client alternates between the operations on existing keys, so
//! that all meet the same noise. The target is printed, but not enforced.

use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use anser_client::{KeyspaceHandle, Result};
use anser_testkit::SOON;
use std::time::{Duration, Instant};

const SAMPLES: usize = 1000;
const PAIRS: usize = 50;
const VALUE: &[u8] = &[b'.'; 100];
const RATIO_TARGET: f64 = 4.0;
/// The pause after an operation, so that a transaction's cleanup does not slow the next put.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy)]
enum Operation {
    Put,
    WriteTwo,
    UpdateOne,
    UpdateTwo,
}

const ROWS: [(Operation, &str); 4] = [
    (Operation::Put, "put"),
    (Operation::WriteTwo, "transaction that writes two keys"),
    (Operation::UpdateOne, "transaction that reads two keys and writes one"),
    (Operation::UpdateTwo, "transaction that reads and writes two keys"),
];

fn main() {
    let samples = match Mode::from_args("transactions") {
        Mode::Measure => SAMPLES,
        Mode::Test => 1,
        Mode::Skip => return,
    };
    let servers = Servers::start();
    let medians = anser_testkit::block_on(measure(&servers, samples)).unwrap();
    println!("| operation | median latency | in puts; the target is at most {RATIO_TARGET} |\n|---|---|---|");
    for ((_, name), median) in ROWS.iter().zip(medians) {
        println!("| {name} | {median:.2?} | {:.1} |", median.div_duration_f64(medians[0]));
    }
    servers.stop();
}

/// The median latency of each row.
async fn measure(servers: &Servers, samples: usize) -> Result<[Duration; ROWS.len()]> {
    servers.create_linearizable("bank");
    let client = servers.client().await;
    servers.settle().await;
    let bank = client.keyspace("bank").with_timeout(SOON);
    // The first write of a key takes two rounds.
    for pair in 0..PAIRS.min(samples) {
        run(&bank, Operation::WriteTwo, pair).await?;
    }
    let mut latencies = ROWS.map(|_| Vec::new());
    for sample in 0..samples {
        for ((operation, _), latencies) in ROWS.iter().zip(&mut latencies) {
            tokio::time::sleep(PAUSE).await;
            let started = Instant::now();
            run(&bank, *operation, sample % PAIRS).await?;
            latencies.push(started.elapsed());
        }
    }
    client.close().await;
    Ok(latencies.map(|mut latencies| *latencies.select_nth_unstable(samples / 2).1))
}

async fn run(bank: &KeyspaceHandle, operation: Operation, pair: usize) -> Result<()> {
    let first = &format!("first/{pair}");
    let second = &format!("second/{pair}");
    if let Operation::Put = operation {
        return bank.put(first, VALUE).await.map(drop);
    }
    bank.transaction(|tx| async move {
        if let Operation::UpdateOne | Operation::UpdateTwo = operation {
            tx.get_many([first, second]).await?;
        }
        if let Operation::WriteTwo | Operation::UpdateTwo = operation {
            tx.put(first, VALUE).await?;
        }
        tx.put(second, VALUE).await
    })
    .await
}
