//! The delay of a watch's report, and the cost of idle watches.

use crate::bench::Bench;
use anser_benches::load;
use anser_benches::servers::NODES;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Longer than the interval in which a watch coalesces changes.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Idle watches start evenly over the life of a ticket, as independent ones would.
const START_MS: u64 = 5_000;
const IDLE_MS: u64 = 20_000;

pub async fn measure(bench: &Bench) {
    delay(bench).await;
    idle(bench).await;
}

/// Compares the time from the start of a put to another client's report with a put that nobody watches.
async fn delay(bench: &Bench) {
    let writer = bench.keyspace("default");
    let mut watch = bench.servers.client().await.keyspace("default").watch("watched");
    assert_eq!(watch.next().await.unwrap().unwrap(), None);
    let mut puts = Vec::new();
    let mut reports = Vec::new();
    for n in 0..bench.scaled(300) {
        let write = async {
            sleep(WRITE_INTERVAL).await;
            let started = Instant::now();
            writer.put("unwatched", load::value(n)).await.unwrap();
            puts.push(started.elapsed());
            sleep(WRITE_INTERVAL).await;
            let started = Instant::now();
            writer.put("watched", load::value(n)).await.unwrap();
            started
        };
        let report = async {
            assert_eq!(watch.next().await.unwrap().unwrap(), Some(load::value(n)));
            Instant::now()
        };
        let (started, reported) = tokio::join!(write, report);
        reports.push(reported - started);
    }
    puts.sort();
    reports.sort();
    for (name, at) in [("median", puts.len() / 2), ("p99", puts.len() * 99 / 100)] {
        let ratio = reports[at].div_duration_f64(puts[at]);
        println!("{name}: put {:.2?}, report {:.2?}, ratio {ratio:.2} (target 3)", puts[at], reports[at]);
    }
}

async fn idle(bench: &Bench) {
    let count = bench.scaled(10_000);
    bench.put_all("default", 0..count, load::key).await;
    bench.servers.settle().await;
    let without = cores_per_node(bench, IDLE_MS / 4).await;
    let reports = Rc::new(Cell::new(0));
    let mut watches = JoinSet::new();
    for n in 0..count {
        let mut watch = bench.keyspace("default").watch(load::key(n));
        let reports = Rc::clone(&reports);
        let delay = Duration::from_millis(bench.scaled(START_MS) * n / count);
        watches.spawn_local(async move {
            sleep(delay).await;
            loop {
                assert_eq!(watch.next().await.unwrap().unwrap(), Some(load::value(n)));
                reports.update(|reports| reports + 1);
            }
        });
    }
    while reports.get() < count {
        assert!(watches.try_join_next().is_none(), "a watch has failed");
        sleep(WRITE_INTERVAL).await;
    }
    let with = cores_per_node(bench, IDLE_MS).await;
    assert!(reports.get() == count && watches.try_join_next().is_none());
    println!("{count} idle watches: {with:.3} cores per node (target 0.1); without them {without:.3}");
}

async fn cores_per_node(bench: &Bench, ms: u64) -> f64 {
    let before = bench.servers.cpu();
    let started = Instant::now();
    sleep(Duration::from_millis(bench.scaled(ms))).await;
    bench.servers.cpu().since(&before).total_us() / started.elapsed().as_micros() as f64 / f64::from(NODES)
}
