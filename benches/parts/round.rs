//! Benchmarks a quorum round through the coordinator and replica state machines alone.
//!
//! The figures include any work of the third replica.

use crate::machines::Cluster;
use criterion::{Criterion, Throughput};
use std::time::{Duration, Instant};

/// The cluster is recreated after this many puts of new keys, to bound memory use.
const PUTS_PER_CLUSTER: u64 = 20_000;

pub fn bench(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("quorum round");
    group.throughput(Throughput::Elements(1));
    group.bench_function("put, W=2 of 3", |bencher| bencher.iter_custom(puts));
    let mut cluster = Cluster::new();
    (0..PUTS_PER_CLUSTER).for_each(|n| _ = cluster.put(n));
    let mut n = 0;
    group.bench_function("get, R=2 of 3", |bencher| {
        bencher.iter(|| {
            n = (n + 1) % PUTS_PER_CLUSTER;
            cluster.get(n)
        });
    });
    group.bench_function("overwrite, W=2 of 3", |bencher| {
        bencher.iter(|| {
            n = (n + 1) % 1_000;
            cluster.put(n)
        });
    });
    group.bench_function("SET", |bencher| {
        bencher.iter(|| {
            n = (n + 1) % 1_000;
            cluster.set(n)
        });
    });
    group.finish();
}

fn puts(count: u64) -> Duration {
    let mut spent = Duration::ZERO;
    let mut left = count;
    while left > 0 {
        let now = left.min(PUTS_PER_CLUSTER);
        let mut cluster = Cluster::new();
        let started = Instant::now();
        (0..now).for_each(|n| _ = cluster.put(n));
        spent += started.elapsed();
        left -= now;
    }
    spent
}
