//! Compares the latency and throughput of small requests, which one load generator sends to all nodes of each
//! store. Markdown tables go to stdout, and progress to stderr.
//!
//! Select a group or a row by any part of its name: `cargo measure peers -- spread/ zones/set`.
//! `latency/rows.rs` defines the rows. The variables are those of [`available`](crate::available).
//!
//! # Groups
//!
//! - `spread`: closed loops. 64 clients have one connection each, and a third of them use each node. A lone
//!   client sends each request to the next node.
//! - `poisson`: open loops at a tenth and a half of the capacity of Anser's slowest variant, which is its
//!   throughput with 64 clients. Every store gets the same arrivals. A peer that they would nearly saturate
//!   runs at that share of its own capacity instead, and has no ratio.
//! - `zones`: lone requests, with a round trip of 1 ms [between the servers](crate::network). Each request
//!   goes to the next node, from a client beside that node. The SDK stays in the first zone. The group needs
//!   root, `unshare`, `ip` and `/dev/net/tun`, and is skipped without them.
//! - `sync`: open loops on one node, in turns with a lone `SET`. In `sync/1ms`, a preloaded library extends
//!   every sync to 1 ms. The sync time is the mean of `anser_commit_seconds` during the lone `SET`s, so it
//!   includes the write. The target for the median is one sync more than 1.5 times a lone `SET`'s.
//!
//! # Method
//!
//! - Peers. Redis's clients are always beside its primary, and pipeline a `WAIT` with each write. etcd's
//!   requests share one connection to its leader, except in `zones`. They are linearizable, unlike the rest.
//! - Data. `SET` writes new keys with 100-byte values. The other commands use existing keys, and requests in
//!   flight use different keys. A hash has one field.
//! - Turns. After a warm-up, the stores take five turns each. Figures are the medians of the turns, and a
//!   ratio is the median of the turns' ratios.
//! - CPU time is per operation over all turns. At low rates, the servers' idle work is a visible part of it.
//! - An open loop's latency counts from the due time. It includes the generator's lag, which is also printed.
//! - Verification. An error or a wrong reply fails the run, but only after the tables are complete.

mod clients;
mod poisson;
mod report;
mod rows;
mod subject;
mod zoned;

use crate::available::settings::Settings;
use crate::cluster::Cluster;
use crate::etcd::Etcd;
use crate::network::Network;
use anser_benches::mode::Mode;
use anser_benches::servers::{NODES, Servers};
use clients::Deployment;
use report::Series;
use rows::{Arrivals, GROUPS, LatencyRow, RowGroup, Topology};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use subject::Contender;
use zoned::ZonedNodes;

const TURN_DEFAULT: Duration = Duration::from_secs(2);
/// The warm-up lasts one in this many parts of a turn.
const WARM_UP_DIVISOR: u32 = 5;
/// A peer gets Anser's rate only up to this share of its own capacity.
const UTILISATION_MAX: f64 = 0.8;
/// The sizes under `cargo test-benches`.
const TEST_TURN: Duration = Duration::from_millis(20);
const TEST_KEYS: u64 = 256;

/// Runs the rows that the filters select.
pub async fn compare() {
    let mut failures = Vec::new();
    for group in &GROUPS {
        let mode_of = |row: &LatencyRow| Mode::of(&format!("peers/{}", row.name));
        let rows: Vec<LatencyRow> =
            group.rows.iter().copied().filter(|row| mode_of(row) != Mode::Skip).collect();
        let Some(first) = rows.first() else { continue };
        let settings = Settings::from_environment(mode_of(first) == Mode::Test);
        failures.extend(run_group(group, &rows, &settings).await.iter().filter_map(Series::failure));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Starts the stores of a group, measures these rows, and prints their tables.
async fn run_group(group: &RowGroup, rows: &[LatencyRow], settings: &Settings) -> Vec<Series> {
    let network = if group.topology == Topology::Zones { Network::zones() } else { Ok(Network::Loopback) };
    let network = match network {
        Ok(network) => network,
        Err(error) => {
            eprintln!("skipping zones, which need root, unshare, ip and /dev/net/tun: {error}");
            return Vec::new();
        }
    };
    // The SDK may open a socket at any time.
    let _zone = network.enter(0);
    let keys = if settings.is_test { TEST_KEYS } else { group.keys.min(settings.keys_max) };
    let deployments = deploy(group, &network, settings).await;
    let contenders: Vec<Contender<'_>> = deployments
        .into_iter()
        .map(|(name, deployment)| Contender::new(name, deployment, &network, keys))
        .collect();
    report::print_head();
    let mut results = Vec::new();
    if let Topology::Single { lone, .. } = group.topology {
        let rows: Vec<LatencyRow> = std::iter::once(lone).chain(rows.iter().copied()).collect();
        results.extend(measure(&rows, &contenders, settings).await);
        report::print_targets(&results);
    } else {
        for row in rows {
            results.extend(measure(&[*row], &contenders, settings).await);
        }
    }
    report::print_ratios(&results);
    if network.has_zones() {
        let pings: Vec<String> = (0..NODES).map(|node| format!("{:.2}", network.ping_ms(node))).collect();
        println!("\nMedian ping of each pair of zones: {} ms", pings.join(", "));
    }
    results
}

/// Starts Anser's variants, and then the group's peers. Returns them with their names.
async fn deploy(group: &RowGroup, network: &Network, settings: &Settings) -> Vec<(String, Deployment)> {
    let scratch = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let library = match group.topology {
        Topology::Single { sync: Some(sync), .. } => Some(build_slow_sync(sync, scratch.path())),
        _ => None,
    };
    let mut deployments = Vec::new();
    for variant in &settings.variants {
        let mut command = variant.command(None);
        if let Some(library) = &library {
            command.env("LD_PRELOAD", library);
        }
        let deployment = match group.topology {
            Topology::Loopback => Deployment::Cluster(Cluster::Anser(Servers::start_with(command))),
            Topology::Single { .. } => Deployment::Single(Servers::start_single(command)),
            Topology::Zones => Deployment::Zoned(ZonedNodes::start(variant, network).await),
        };
        deployments.push((variant.name.clone(), deployment));
    }
    if matches!(group.topology, Topology::Single { .. }) {
        return deployments;
    }
    let named = |cluster: Cluster| (cluster.name().to_owned(), Deployment::Cluster(cluster));
    if settings.has_dynomite {
        deployments.extend(Cluster::dynomite(network).await.map(named));
    }
    if settings.has_redis {
        deployments.extend(Cluster::redis(network).await.map(named));
    }
    if settings.has_etcd && group.has_etcd {
        if let Some(program) = Etcd::program() {
            let etcd = Etcd::start(&program, network).await;
            deployments.push((format!("etcd {}", etcd.version), Deployment::Etcd(etcd)));
        } else {
            eprintln!("skipping etcd: run `apt-get install etcd-server`, or set BENCH_ETCD to its path");
        }
    }
    deployments
}

/// Compiles the library that extends every sync to this duration.
fn build_slow_sync(sync: Duration, directory: &Path) -> PathBuf {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/latency/slow_sync.c");
    let library = directory.join("slow_sync.so");
    let mut command = Command::new("cc");
    command.args(["-shared", "-fPIC", "-O1", source, "-o"]).arg(&library);
    command.arg(format!("-DSYNC_NS={}", sync.as_nanos()));
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?} failed");
    library
}

/// Alternates between these rows on all stores that support them, and prints their lines.
async fn measure(rows: &[LatencyRow], contenders: &[Contender<'_>], settings: &Settings) -> Vec<Series> {
    let time = if settings.is_test { TEST_TURN } else { settings.turn.unwrap_or(TURN_DEFAULT) };
    let mut entries: Vec<(&Contender<'_>, Series)> = Vec::new();
    for row in rows {
        for contender in contenders.iter().filter(|contender| contender.deployment.supports(row.action)) {
            let (rate, load) = offered_load(row, contender, contenders, time).await;
            let warm_up = contender.turn(row, rate, time / WARM_UP_DIVISOR, 0).await;
            let series = Series {
                row: *row,
                store: contender.name.clone(),
                is_anser: contender.deployment.is_anser(),
                rate,
                load,
                warm_up,
                turns: Vec::new(),
            };
            entries.push((contender, series));
        }
    }
    for round in 1..=settings.turns {
        for (contender, series) in &mut entries {
            let turn = contender.turn(&series.row, series.rate, time, round).await;
            eprintln!(
                "{}, turn {round}, {}: {:.0} operations/s, median {:.2} ms",
                series.row.name,
                series.store,
                turn.per_second(),
                turn.median_ms()
            );
            series.turns.push(turn);
        }
    }
    let results: Vec<Series> = entries.into_iter().map(|(_, series)| series).collect();
    results.iter().for_each(report::print);
    results
}

/// A store's requests per second if the row is an open loop, and a description of its load.
async fn offered_load(
    row: &LatencyRow,
    contender: &Contender<'_>,
    contenders: &[Contender<'_>],
    time: Duration,
) -> (Option<f64>, String) {
    let share = match row.arrivals {
        Arrivals::Closed(in_flight) => return (None, format!("{in_flight} in flight")),
        Arrivals::PerSecond(rate) => return (Some(rate), format!("{rate:.0}/s")),
        Arrivals::CapacityShare(share) => share,
    };
    let mut capacity = f64::INFINITY;
    let mut owner = &contender.name;
    for variant in contenders.iter().filter(|other| other.deployment.is_anser()) {
        let measured = variant.capacity(row, time).await;
        if measured < capacity {
            capacity = measured;
            owner = &variant.name;
        }
    }
    let own = contender.capacity(row, time).await;
    if share * capacity > UTILISATION_MAX * own {
        capacity = own;
        owner = &contender.name;
    }
    (Some(share * capacity), format!("{share} of {capacity:.0}/s ({owner})"))
}
