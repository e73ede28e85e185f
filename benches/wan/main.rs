//! Measures replication between two data centres of three real nodes, over a long and narrow link.
//!
//! Run with `cargo measure wan`, or one scenario with `cargo measure wan -- catch_up`. It needs
//! root, `unshare`, `ip` and `/dev/net/tun`, and is skipped without them. No packet leaves its namespaces.
//!
//! Each data centre has its own network namespace. The benchmark carries the IP packets between the
//! namespaces itself, with a round trip of 80 ms and 20 Mbit/s in each direction. The link has an MTU of
//! 1,400 bytes, and a drop-tail queue of 100 ms, or 64 kB if that is more. Each scenario gets a new cluster
//! with 256 partitions, three replicas per data centre and 256 MiB per node. Clients write incompressible
//! values at `local_quorum`, with the default timeout.
//!
//! # Scenarios
//!
//! - `writes_1kb`, `writes_64kb`: dc1 writes 2 Mbit/s for 20 s. The figure is WAN bytes per user byte.
//! - `catch_up`: the link is cut, dc1 writes 20,000 values of 1 kB, and the link returns 15 s later. The
//!   figures are the bytes, and the seconds until dc2 has every key.
//! - `join`: dc1 holds 20,000 values of 1 kB, and the nodes of dc2 join in one change. The figures are the
//!   bytes, and the seconds until rebalancing has finished.
//! - `overload_20mbit`, `overload_2mbit`: dc1 writes at twice the link's bandwidth for 20 s. The figures are
//!   the seconds until `quorum` serves, and the peak memory.
//! - `outage`: both sites create, read, overwrite and delete keys, and write siblings. The link is cut for
//!   60 s. Once it is back, dc2 is killed with SIGKILL, and restarted 15 s after dc1 has noticed. The figure
//!   is the seconds from the end of the load to the last repair.
//!
//! Every scenario ends by checking every replica against the acknowledged writes (`ledger.rs`).
//!
//! # Figures
//!
//! - WAN bytes are whole IP packets in both directions, gossip included, until the link is idle again. User
//!   bytes are keys and values.
//! - dc2 has every key once each of its nodes has logged as many records as there are keys. No read is
//!   involved, since reads repair.
//! - `quorum` serves at the end of the first of five consecutive rounds in which a put and a get both
//!   succeed.

mod cluster;
mod ledger;
mod load;
mod scenarios;

use anser_benches::mode::Mode;
use cluster::{Cluster, NODES, SITES};
use scenarios::{ScenarioRun, Sizes};
use std::time::Duration;

type Scenario = fn(&ScenarioRun<'_>);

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
        scenario(&ScenarioRun { name, cluster: &cluster, sizes });
        reused = (mode == Mode::Test).then_some(cluster);
    }
}
