//! Compares an available keyspace with Redis and Dynomite: all stores hold the same data, and take turns at
//! each row. Markdown tables go to stdout, and progress to stderr.
//!
//! Run with `cargo measure peers -- available`, or select rows by any part of their names:
//! `cargo measure peers -- lone large/put`. `available/rows.rs` defines the rows. On two cores, allow two
//! hours for four builds of Anser, most of it to load the data. The YCSB rows need 10 GB of memory for Redis
//! and Dynomite, and 8 GB of disk space per cluster.
//!
//! `BENCH_STORES` chooses the stores; the default is `anser,redis,dynomite,etcd`. `BENCH_KEYS` limits the
//! loaded keys. `BENCH_SECONDS` sets the duration of a turn in every row.
//!
//! # Method
//!
//! - Clients share no connection or socket, like separate processes. They all run on one thread, which can
//!   limit Redis's get throughput.
//! - Client strategies. Redis's client pipelines all waiting puts with one `WAIT`, and its gets on a second
//!   connection. Dynomite's sends each key to a fixed node, and runs both with one pipelined connection per
//!   node and with a connection for each request in flight. For 1 MB values, Redis's client also runs with
//!   both strategies.
//! - Ratios refer to each peer's best client, and their range is that of the turns. Anser's client is the
//!   SDK; the [`spread`](crate::latency) rows use its Redis gateway.
//! - Turns. After a warm-up, the stores take five turns each. Throughput and p99 are medians. CPU time and
//!   disk reads are per operation over all turns, so that a compaction in one turn counts. Memory is the
//!   highest sum of the servers' peak resident sizes, without the processes that Redis forks.
//! - Background work. A turn's CPU time lasts until its servers are idle, but its throughput ends with the
//!   last reply. Anser gets a few empty values between its turns, so that it does not start its idle
//!   compaction.
//! - Memory. With the default limit, gets of 100-byte values read no SSTable, and their puts seldom flush.
//!   The limit does not cover the page cache, so `ycsb/a` and `ycsb/b` may not read the disk. Redis and
//!   Dynomite hold all data in memory.
//! - Verification. Values are incompressible, and differ for each key and write. An error, or a wrong or
//!   stale value, fails the run, but only after the tables are complete.

mod report;
mod rows;
pub mod settings;
mod subject;

use crate::cluster::Cluster;
use crate::ledger;
use crate::network::Network;
use anser_benches::mode::Mode;
use anser_benches::servers::{NODES, Servers};
use anser_testkit::memory;
use report::Line;
use rows::{DATA_SETS, DataSet, WorkloadRow};
use settings::Settings;
use std::time::Duration;
use subject::{Clients, Length, Subject};

/// The unmeasured start of a row, which opens the connections.
const WARM_UP: Duration = Duration::from_millis(300);
/// The warm-up of a row that runs at a share of each store's capacity, which it measures.
const CAPACITY_PROBE: Duration = Duration::from_secs(3);
/// From this size, a Redis without pipelines can be the faster one, since it overlaps transfers and syncs.
const LARGE_VALUE_BYTES: usize = 64 << 10;
/// A replica takes up to this multiple of its values on disk, during a compaction or a rewrite.
const DISK_FACTOR: u64 = 2;
/// The keys, the requests per turn, and the requests in flight under `cargo test-benches`.
const TEST_SIZE: u64 = 4;

/// Runs the rows that the filters select.
pub async fn compare() {
    let mode_of = |row: &WorkloadRow| Mode::of(&format!("peers/available/{}", row.name));
    let mut modes = DATA_SETS.iter().flat_map(|data| data.rows).map(mode_of);
    let Some(mode) = modes.find(|mode| *mode != Mode::Skip) else { return };
    let settings = Settings::from_environment(mode == Mode::Test);
    if settings.is_test {
        ledger::test();
    }
    report::print_head();
    let mut results = Vec::new();
    for data in &DATA_SETS {
        let rows: Vec<WorkloadRow> =
            data.rows.iter().filter(|row| mode_of(row) != Mode::Skip).copied().collect();
        if rows.is_empty() {
            continue;
        }
        let subjects = load(data, rows.iter().any(|row| !row.is_evicted), &settings).await;
        for row in rows {
            let lines = measure(data, &row, &subjects, &settings).await;
            report::print(&row, &lines);
            results.push((row, lines));
        }
    }
    report::print_ratios(&results);
    let failures: Vec<String> =
        results.iter().flat_map(|(row, lines)| lines.iter().filter_map(|line| line.failures(row))).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Starts a cluster for each store, and loads the data into one after the other.
async fn load(data: &DataSet, with_in_memory: bool, settings: &Settings) -> Vec<Subject> {
    let mut clusters = Vec::new();
    for variant in &settings.variants {
        let servers = Servers::start_with(variant.command(data.memory_bytes));
        clusters.push((variant.name.as_str(), Cluster::Anser(servers)));
    }
    if with_in_memory && settings.has_redis {
        clusters.extend(Cluster::redis(&Network::Loopback).await.map(|cluster| (cluster.name(), cluster)));
    }
    if with_in_memory && settings.has_dynomite {
        clusters.extend(Cluster::dynomite(&Network::Loopback).await.map(|cluster| (cluster.name(), cluster)));
    }
    let in_memory = clusters.iter().filter(|(_, cluster)| cluster.data_directory().is_none()).count();
    let keys = if settings.is_test { TEST_SIZE } else { data.keys.min(settings.keys_max) };
    let cluster_bytes = keys * data.value_bytes as u64 * u64::from(NODES);
    check_space(cluster_bytes, clusters.len() as u64, in_memory as u64);
    let mut subjects = Vec::new();
    for (name, cluster) in clusters {
        subjects.push(Subject::load(name, cluster, keys, data.value_bytes, data.load_in_flight).await);
    }
    if !settings.is_test {
        for subject in &subjects {
            subject.settle().await;
        }
    }
    subjects
}

/// Panics unless the data of all stores fits on the disk, and that of the in-memory stores in memory.
fn check_space(cluster_bytes: u64, stores: u64, in_memory: u64) {
    let disk = rustix::fs::statvfs(env!("CARGO_TARGET_TMPDIR")).unwrap();
    for (resource, needed, free) in [
        ("disk space", cluster_bytes * stores * DISK_FACTOR, disk.f_bavail * disk.f_frsize),
        ("memory", cluster_bytes * in_memory * 5 / 4, memory::available_bytes()),
    ] {
        assert!(
            needed <= free,
            "the next rows need {} MB of {resource}, and {} MB are free; select other rows, or fewer stores \
             with BENCH_STORES",
            needed / 1_000_000,
            free / 1_000_000
        );
    }
}

/// The client strategies of a store: a suffix for its name, and whether all requests share one client.
fn strategies(cluster: &Cluster, data: &DataSet, row: &WorkloadRow) -> &'static [(&'static str, bool)] {
    const BOTH: &[(&str, bool)] = &[(", pipelined", true), ("", false)];
    match cluster {
        Cluster::Redis(_) | Cluster::Dynomite(_) if row.is_evicted => &[],
        _ if row.has_many_clients || row.in_flight == 1 => &[("", false)],
        Cluster::Anser(_) => &[("", true)],
        Cluster::Redis(_) if data.value_bytes < LARGE_VALUE_BYTES => &BOTH[..1],
        Cluster::Redis(_) | Cluster::Dynomite(_) => BOTH,
    }
}

/// Runs the turns of one row. Each store has a line for each of its client strategies.
async fn measure(data: &DataSet, row: &WorkloadRow, subjects: &[Subject], settings: &Settings) -> Vec<Line> {
    let time = settings.turn.unwrap_or(Duration::from_secs_f64(row.seconds));
    let length = Length::at_full_speed(time, if settings.is_test { TEST_SIZE } else { u64::MAX });
    let in_flight = row.in_flight.min(length.requests);
    let mut contenders = Vec::new();
    for subject in subjects {
        for (suffix, is_shared) in strategies(&subject.cluster, data, row) {
            let clients = Clients::connect(&subject.cluster, in_flight, *is_shared).await;
            let length =
                if settings.is_test { length } else { warm_up(subject, &clients, length, row).await };
            let name = format!("{}{suffix}", subject.name);
            let line = Line { name, store: subject.cluster.name(), turns: Vec::new() };
            contenders.push((subject, clients, length, line));
        }
    }
    for round in 1..=settings.turns {
        for (subject, clients, length, line) in &mut contenders {
            let turn = subject.turn(clients, *length, row, !settings.is_test).await;
            let name = &line.name;
            let turns = settings.turns;
            eprintln!("{}, turn {round} of {turns}, {name}: {:.0} operations/s", row.name, turn.per_second());
            line.turns.push(turn);
        }
    }
    let mut lines = Vec::new();
    for (_, clients, _, line) in contenders {
        clients.close().await;
        lines.push(line);
    }
    lines
}

/// Runs the unmeasured start of a line. Returns the length of its turns, which may depend on the throughput.
async fn warm_up(subject: &Subject, clients: &Clients, length: Length, row: &WorkloadRow) -> Length {
    let time = if row.capacity_share.is_some() { CAPACITY_PROBE } else { WARM_UP };
    let run = subject.drive(clients, Length::at_full_speed(time, u64::MAX), row).await;
    assert_eq!(run.failed, 0, "{}: the warm-up failed: {:?}", subject.name, run.failure);
    subject.settle().await;
    let capacity = run.succeeded as f64 / run.elapsed.as_secs_f64();
    Length { per_second: row.capacity_share.map(|share| share * capacity), ..length }
}
