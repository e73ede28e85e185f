//! `cargo scale`: measures the real membership machine and placement in clusters of up to thousands of
//! members. It prints each figure with its target, and fails if one is missed.
//!
//! A run takes about nine minutes of CPU time and 4 GB of memory. One target is missed: at 1,000 members and
//! 10 % loss, gossip exceeds 10 kB/s per node. `cargo scale --members 10,100` meets every target.
//!
//! The cluster has the default settings, and one data centre with three zones. Every figure except CPU time
//! is a pure function of the options.
//!
//! - Network. A round trip takes 0.5 to 1.5 ms, each node sends at 1 Gbit/s, and saving a file takes 1 to
//!   10 ms. Loss is independent for each packet.
//! - Failure detection is measured at 10 % loss. Random members crash without notice, 1 % of the cluster at a
//!   time. The zone crashes once, without loss.
//! - False deaths are too rare to observe. Every death follows a suspicion, so their bound is the product of
//!   two 97.5 % Poisson bounds: the rate of false suspicions over all sizes, and the share of provoked
//!   suspicions that end in a death.
//! - Traffic is the mean that a node sends, with QUIC, UDP and IPv4 headers and acknowledgements. Keep-alives
//!   are calculated for two connections to every member, which a test checks against real connections.
//! - Anti-entropy runs one real syncer per member, with equal replicas and one keyspace.
//! - Joins vary the zones, weights and partition count. Their traffic excludes the transferred data.
//!
//! Deliberately absent: storage and client requests, which the main simulator covers at small sizes. Also
//! absent are TLS handshakes, the CPU time and memory of QUIC, congestion control, bursts of loss, pauses of
//! a process, attempts to dial dead members, and the work of the other actors after a ring change.

mod cluster;
mod failures;
mod layout;
mod movement;
mod network;
mod ring_changes;
mod statistics;
mod table;
#[cfg(test)]
mod tests;
mod views;
mod wire;

use crate::idle_sync::{self, IdleSync};
use clap::Parser;
use clap::builder::RangedU64ValueParser;
use cluster::ScaleCluster;
use failures::{Detection, Provoked, Steady};
use movement::Movement;
use ring_changes::Cost;
use statistics::ThreadTime;
use std::process::ExitCode;
use std::sync::Arc;

/// The packet loss in the experiments on failure detection.
const LOSS_PER_MILLION: u64 = 100_000;
/// The time from initialization in which the traffic of the start is counted.
const START_MS: u64 = 20_000;
/// Long enough for every node to start a push-pull exchange.
const IDLE_S: u64 = 40;
/// Larger clusters get fewer samples, because each costs far more.
const FULL_SAMPLE_MEMBERS_MAX: usize = 100;

/// Simulates the membership of large clusters, and prints the scale table. Fails if a target is missed.
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "cargo scale")]
pub struct ScaleArgs {
    /// The cluster sizes.
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "10,100,1000")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(5..=4000))]
    members: Vec<usize>,
    /// The seed of all random choices.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// The node-hours to simulate at 10 % packet loss without a failure; a tenth of them above 100 members.
    #[arg(long, value_name = "N", default_value_t = 240, value_parser = clap::value_parser!(u32).range(1..))]
    node_hours: u32,
    /// The false suspicions to provoke.
    #[arg(long, value_name = "N", default_value_t = 100)]
    suspicions: usize,
    /// The crashes to detect; a third of them above 100 members.
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    crashes: u32,
    /// The mean round-trip time between nodes. Each trip varies by half.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=300))]
    round_trip_ms: u64,
}

/// The results for one cluster size.
#[derive(Debug)]
struct Measurements {
    members: usize,
    partitions: u16,
    record_bytes: usize,
    /// The bytes that a node sends in the first [`START_MS`] of a new cluster.
    start_bytes: u64,
    idle: Steady,
    lossy: Steady,
    /// The upper bound of the false suspicions per node and day, from all sizes of the table.
    suspicion_bound: f64,
    provoked: Provoked,
    detection: Detection,
    zone_detection_s: f64,
    keyspace: Cost,
    join: Cost,
    movement: Movement,
    sync: IdleSync,
}

/// Runs the experiments, a thread per size, and prints the table. Progress goes to standard error.
pub fn run(command: &ScaleArgs) -> ExitCode {
    let column = |members: usize| {
        let started = ThreadTime::now();
        measure(command, members, |stage| {
            let used = started.elapsed_us().map(|us| format!(" ({:.0} s of CPU so far)", us / 1e6));
            eprintln!("{members} members: {stage}{}", used.unwrap_or_default());
        })
    };
    let mut columns: Vec<Measurements> = std::thread::scope(|scope| {
        let column = &column;
        let threads: Vec<_> =
            command.members.iter().map(|members| scope.spawn(move || column(*members))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let periods: Vec<&Steady> = columns.iter().map(|one| &one.lossy).collect();
    let suspicion_bound = failures::suspicion_bound(&periods);
    columns.iter_mut().for_each(|one| one.suspicion_bound = suspicion_bound);
    print!("{}", table::format(&columns));
    let misses: Vec<String> = columns.iter().flat_map(table::misses).collect();
    misses.iter().for_each(|miss| println!("missed: {miss}"));
    if misses.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs all experiments, in turn on one cluster.
fn measure(command: &ScaleArgs, members: usize, on_stage: impl Fn(&str)) -> Measurements {
    on_stage("placement");
    let movement = movement::measure(command.seed, members);
    on_stage("anti-entropy");
    let genesis = Arc::new(layout::genesis(command.seed, members));
    let sync = idle_sync::measure(&genesis, wire::stream_bytes);
    on_stage("start");
    let cluster = &mut ScaleCluster::start(command.seed, &genesis, command.round_trip_ms * 1000);
    cluster.run_ms(START_MS.saturating_sub(cluster.now_us() / 1000));
    let start_bytes = cluster.network.sent_bytes.iter().sum::<u64>() / members as u64;
    on_stage("idle");
    // At least ten node-hours' worth, if the options allow, so that the CPU time is measurable.
    let idle_s = u64::from(command.node_hours.min(10)) * 3600 / members as u64;
    let idle = failures::steady(cluster, idle_s.max(IDLE_S));
    on_stage("packet loss");
    cluster.network.loss_per_million = LOSS_PER_MILLION;
    let node_seconds = u64::from(command.node_hours) * 3600;
    let crashes = command.crashes as usize;
    let is_large = members > FULL_SAMPLE_MEMBERS_MAX;
    let (node_seconds, crashes) =
        if is_large { (node_seconds / 10, crashes.div_ceil(3)) } else { (node_seconds, crashes) };
    let lossy = failures::steady(cluster, node_seconds.div_ceil(members as u64));
    on_stage("false suspicions");
    let provoked = failures::provoke(cluster, command.suspicions);
    on_stage("crashes");
    let detection = failures::crash_members(cluster, crashes);
    on_stage("ring changes");
    cluster.network.loss_per_million = 0;
    let keyspace = ring_changes::create_keyspace(cluster);
    let join = ring_changes::join(cluster);
    on_stage("zone failure");
    cluster.run_ms(START_MS);
    let zone_detection_s = failures::crash_zone(cluster);
    Measurements {
        members,
        partitions: genesis.partitions,
        record_bytes: genesis.encode().len(),
        start_bytes,
        idle,
        suspicion_bound: failures::suspicion_bound(&[&lossy]),
        lossy,
        provoked,
        detection,
        zone_detection_s,
        keyspace,
        join,
        movement,
        sync,
    }
}
