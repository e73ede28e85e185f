//! Backups of a linearizable keyspace: the speed of a snapshot relative to a scan, and its pause of writes.

use crate::{Bench, commands};
use std::fs::File;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// The two options that are compared.
const CHOICES: [&str; 2] = ["--snapshot", "--no-snapshot"];
/// The number of alternating turns of each.
const TURNS: usize = 5;

pub async fn measure(bench: &Bench, keys: u64) {
    for keyspace in ["linear", "paused"] {
        bench.run(&format!("keyspace create {keyspace} --mode linearizable"), Stdio::null()).await;
    }
    commands::write_rows(File::create(bench.directory.path().join("rows.jsonl")).unwrap(), keys);
    bench.run("load rows.jsonl --keyspace linear --timeout 60s", Stdio::null()).await;
    let [snapshot, scan] = medians(async |choice| {
        let line = format!("backup linear.anser --keyspace linear --json {choice}");
        let backup = bench.run(&line, Stdio::piped()).await;
        assert_eq!(backup.field("keys"), keys);
        keys as f64 / backup.seconds
    })
    .await;
    println!(
        "{keys} linearizable keys\n  snapshot: {snapshot:.0} keys/s, {:.2} times a scan's {scan:.0} (target 0.8)",
        snapshot / scan
    );
    let [snapshot, scan] = medians(async |choice| slowest_put(bench, choice).await.as_secs_f64() * 1e3).await;
    println!(
        "  slowest put beside a snapshot: {snapshot:.1} ms; beside a scan: {scan:.1} ms (target: 100 more)"
    );
}

/// The median result for each of the [`CHOICES`].
async fn medians(mut measure: impl AsyncFnMut(&str) -> f64) -> [f64; 2] {
    let mut results = [Vec::new(), Vec::new()];
    for _ in 0..TURNS {
        for (choice, results) in CHOICES.into_iter().zip(&mut results) {
            results.push(measure(choice).await);
        }
    }
    results.map(|mut results| {
        results.sort_by(f64::total_cmp);
        results[TURNS / 2]
    })
}

/// Writes one key without a break, for as long as its keyspace is backed up.
async fn slowest_put(bench: &Bench, choice: &str) -> Duration {
    let keyspace = bench.client.keyspace("paused");
    keyspace.put("key", "first").await.unwrap();
    let line = format!("backup paused.anser --keyspace paused {choice}");
    let backup = commands::start(&bench.servers, bench.directory.path(), &line, Stdio::null());
    let mut slowest = Duration::ZERO;
    while !backup.is_finished() {
        let started = Instant::now();
        keyspace.put("key", "value").await.unwrap();
        slowest = slowest.max(started.elapsed());
    }
    backup.join().unwrap();
    slowest
}
