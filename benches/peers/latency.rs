//! Compares the latency and throughput of small requests, which one load generator sends to all nodes of each
//! store. Markdown tables go to stdout, and progress to stderr.
//!
//! Select a group or a row by any part of its name: `cargo measure peers -- spread/ zones/set`.
//! `latency/rows.rs` defines the rows. The variables are those of [`available`](crate::available).
//!
//! # Groups
//!
//! - `spread`: 64 clients have one connection each, and a third of them use each node. A lone client sends
//!   each request to the next node.
//! - `timestamp`: the `SET`s of `spread`, with `--set-order timestamp`.
//! - `zones`: lone requests, with a round trip of 1 ms [between the servers](crate::network). Each request
//!   goes to the next node, from a client beside that node. The SDK stays in the first zone. The group needs
//!   root, `unshare`, `ip` and `/dev/net/tun`, and is skipped without them.
//!
//! # Method
//!
//! - Peers. Redis's clients are always beside its primary, and pipeline a `WAIT` with each write. etcd runs
//!   only in `zones`. Its requests are linearizable, unlike the rest.
//! - Data. `SET` writes new keys with 100-byte values. The other commands use existing keys, and requests in
//!   flight use different keys. A hash has one field.
//! - Turns. After a warm-up, the stores take five turns each. Figures are the medians of the turns, and a
//!   ratio is the median of the turns' ratios.
//! - CPU time is per operation over all turns. At low rates, the servers' idle work is a visible part of it.
//! - Verification. An error or a wrong reply fails the run, but only after the tables are complete.

mod clients;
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
use rows::{GROUPS, LatencyRow, RowGroup, Topology};
use std::time::Duration;
use subject::Contender;
use zoned::ZonedNodes;

const TURN_DEFAULT: Duration = Duration::from_secs(2);
/// The warm-up lasts one in this many parts of a turn.
const WARM_UP_DIVISOR: u32 = 5;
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
    for row in rows {
        results.extend(measure(row, &contenders, settings).await);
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
    let mut deployments = Vec::new();
    for variant in &settings.variants {
        let deployment = match group.topology {
            Topology::Loopback => {
                let servers = Servers::start_with(variant.command(None));
                if group.has_timestamp_order {
                    servers.order_sets_by_timestamp();
                }
                Deployment::Cluster(Cluster::Anser(servers))
            }
            Topology::Zones => Deployment::Zoned(ZonedNodes::start(variant, network).await),
        };
        deployments.push((variant.name.clone(), deployment));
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

/// Runs a row in turns on all stores that support it, and prints their lines.
async fn measure(row: &LatencyRow, contenders: &[Contender<'_>], settings: &Settings) -> Vec<Series> {
    let time = if settings.is_test { TEST_TURN } else { settings.turn.unwrap_or(TURN_DEFAULT) };
    let mut entries: Vec<(&Contender<'_>, Series)> = Vec::new();
    for contender in contenders.iter().filter(|contender| contender.deployment.supports(row.action)) {
        let series = Series {
            row: *row,
            store: contender.name.clone(),
            is_anser: contender.deployment.is_anser(),
            warm_up: contender.turn(row, time / WARM_UP_DIVISOR).await,
            turns: Vec::new(),
        };
        entries.push((contender, series));
    }
    for round in 1..=settings.turns {
        for (contender, series) in &mut entries {
            let turn = contender.turn(row, time).await;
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
