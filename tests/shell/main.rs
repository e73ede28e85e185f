//! Differential test of the host: production machines must behave the same when hosted as when stepped
//! directly.
//!
//! A three-node cluster (membership, coordinator, two replica shards and compactor per node) runs twice from
//! one seed: on a reference model of the host, and on the real host, on one thread in virtual time. Nodes
//! crash and recover from their disks, machines panic at random steps, and messages are lost.
//!
//! For each actor and millisecond, the test compares the sequence of effects of each kind: facts, counts,
//! disk requests with their generation, and the messages for each node and role. It ignores batching and the
//! order across kinds, which the host does not preserve. Effects determine all later events, so the runs
//! diverge permanently at the first difference.

mod bare;
mod clients;
mod cluster;
mod hosted;
mod machines;
mod model;
mod runtime;

use bare::Bare;
use cluster::{Cluster, Scenario};
use hosted::Hosted;
use runtime::Runtime;

const FAULTY: Scenario =
    Scenario { panic_ppm: 500_000, crashes: 2, lost: 30_000, faults_until_ms: 3000, until_ms: 4000 };
const FAULT_FREE: Scenario =
    Scenario { panic_ppm: 0, crashes: 0, lost: 0, faults_until_ms: 0, until_ms: 2000 };
/// A short scenario with every kind of fault, for repeated runs.
const SHORT: Scenario =
    Scenario { panic_ppm: 700_000, crashes: 1, lost: 30_000, faults_until_ms: 1200, until_ms: 1400 };
const RUNS: usize = 100;

fn bare(seed: u64, scenario: Scenario) -> Cluster<Bare> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(Cluster::new(Bare::default(), seed, scenario).run())
}

fn hosted(seed: u64, scenario: Scenario) -> Cluster<Hosted> {
    Hosted::run(async |runtime| Cluster::new(runtime, seed, scenario).run().await)
}

/// Counts the trace lines that contain `what`.
fn count<S: Runtime>(cluster: &Cluster<S>, what: &str) -> usize {
    cluster.lines.iter().filter(|line| line.contains(what)).count()
}

fn assert_same<S: Runtime, T: Runtime>(seed: u64, one: &Cluster<S>, other: &Cluster<T>) {
    for (nth, (one, other)) in one.lines.iter().zip(&other.lines).enumerate() {
        assert_eq!(one, other, "seed {seed}, line {nth}");
    }
    assert_eq!((one.lines.len(), one.rebuilds), (other.lines.len(), other.rebuilds), "seed {seed}");
}

#[test]
fn hosted_machines_match_the_reference_model() {
    const EXPECTED: [&str; 8] = [
        "Refused(Crashed)",
        "Refused(NotServing)",
        "crashes",
        "Flush {",
        "Compaction {",
        "Fetch {",
        "ForwardPut(",
        "Unknown {",
    ];
    let mut met = [0; EXPECTED.len()];
    let mut rebuilds = 0;
    let mut succeeded = 0;
    for seed in 0..8 {
        let bare = bare(seed, FAULTY);
        let hosted = hosted(seed, FAULTY);
        assert_same(seed, &bare, &hosted);
        for (met, what) in met.iter_mut().zip(EXPECTED) {
            *met += count(&hosted, what);
        }
        rebuilds += hosted.rebuilds;
        succeeded += hosted.done().0;
    }
    assert!(
        rebuilds > 40 && succeeded > 1000 && !met.contains(&0),
        "{rebuilds} {succeeded} {met:?} of {EXPECTED:?}"
    );
}

#[test]
fn hosted_cluster_without_faults_serves_every_request() {
    let cluster = hosted(7, FAULT_FREE);
    let (succeeded, unknown) = cluster.done();
    assert!(succeeded > 100 && unknown == 0 && cluster.rebuilds == 0, "{succeeded} {unknown}");
    assert_eq!(count(&cluster, "Failed("), 0);
}

#[test]
fn same_seed_always_produces_the_same_trace() {
    let first = hosted(4, SHORT);
    assert!(first.rebuilds > 0 && count(&first, "crashes") > 0 && first.done().0 > 50);
    for _ in 1..RUNS {
        assert_same(4, &first, &hosted(4, SHORT));
    }
    assert_ne!(hosted(2, SHORT).lines, first.lines, "different seeds must give different traces");
}
