//! Measures replication between two data centres of three real nodes, over a long and narrow link.
//!
//! Run with `cargo measure wan`, or one scenario with `cargo measure wan -- catch_up`. It needs
//! root, `unshare`, `ip` and `/dev/net/tun`, and is skipped without them. No packet leaves its namespaces.

mod cluster;
mod ledger;
mod link;
mod load;
mod namespace;
mod scenarios;

use anser_benches::mode::Mode;
use cluster::{Cluster, NODES, SITES};
use scenarios::{Run, Sizes};
use std::time::Duration;

type Scenario = fn(&Run<'_>);

/// `join` is first, since it starts from one site and leaves a cluster of two.
const SCENARIOS: [(&str, Scenario); 7] = [
    ("join", |run| run.join()),
    ("writes_1kb", |run| run.writes(1_000, 250)),
    ("writes_64kb", |run| run.writes(64_000, 4)),
    ("catch_up", |run| run.catch_up()),
    ("overload_20mbit", |run| run.overload(20)),
    ("overload_2mbit", |run| run.overload(2)),
    ("outage", |run| run.outage()),
];

const MEASURED: Sizes = Sizes {
    partitions: 256,
    stored_keys: 20_000,
    write_seconds: 20,
    cut: Duration::from_secs(60),
    settle: Duration::from_secs(15),
    request_timeout: anser_client::TIMEOUT_DEFAULT,
    audits_max: 1,
    tests_the_audit: false,
};

/// For an unoptimised build on a busy machine.
const TESTED: Sizes = Sizes {
    partitions: 16,
    stored_keys: 200,
    write_seconds: 1,
    cut: Duration::from_secs(4),
    settle: Duration::from_secs(1),
    request_timeout: Duration::from_secs(30),
    audits_max: 30,
    tests_the_audit: true,
};

fn main() {
    // A measurement gets a new cluster for each scenario. A test saves time by reusing one.
    let mut reused = None;
    for (name, scenario) in SCENARIOS {
        let mode = Mode::from_args(&format!("wan/{name}"));
        let sizes = match mode {
            Mode::Skip => continue,
            Mode::Measure => &MEASURED,
            Mode::Test => &TESTED,
        };
        let start = || {
            let nodes = if name == "join" { SITES[0].clone() } else { NODES };
            Cluster::prepare().inspect(|cluster| cluster.initialize(nodes, sizes.partitions))
        };
        let cluster = match reused.take().map_or_else(start, Ok) {
            Ok(cluster) => cluster,
            Err(error) => {
                return println!("wan: skipped, since it needs root, unshare, ip and /dev/net/tun: {error}");
            }
        };
        scenario(&Run { name, cluster: &cluster, sizes });
        reused = (mode == Mode::Test).then_some(cluster);
    }
}
