//! Finds costs that grow with the data: runs the same phases on nodes that store different amounts, and
//! prints a column for each.
//!
//! Run with `cargo measure growth`. The default sizes need about 30 GB of disk space. A node's memory limit
//! is 512 MiB, unless `ANSER_LIMITS_MEMORY` is set.
//!
//! # Phases
//!
//! Loads run on one cluster at a time. All clusters share the phases that mostly wait.
//!
//! 1. Load incompressible values, then read and check up to 100,000 random keys. `GROWTH_SIZES` lists the
//!    keys and value bytes of each size; the default is
//!    `1000000x100,10000000x100,100000x10000,1000000x10000`.
//! 2. Overwrite random keys at full speed, which gives the capacity. Their number is
//!    `GROWTH_OVERWRITE_PERCENT` of the key count, by default 10 %.
//! 3. Overwrite at a tenth of the capacity, then stay idle, each for `GROWTH_SECONDS`, by default 60.
//! 4. Delete `GROWTH_DELETES` keys, by default 10,000, and wait about seven minutes for tombstone GC. The
//!    value 0 skips this phase.
//! 5. Wait for `GROWTH_REST_SECONDS`, by default 0, then measure memory and disk use.
//! 6. Restart twice, with a warm page cache.
//!
//! # Figures
//!
//! - A load's costs include the flushes and compactions that follow it. Those of tombstone GC include the
//!   idle costs of its wait.
//! - Written bytes are those of all `write` calls, so they include sled's rewrites. During tombstone GC they
//!   also include a page of metrics every 10 s.
//! - A node's first scrub and its idle compaction can fall into any phase. The compacted bytes show them.
//! - One node maintains its Merkle trees, but has no peer to compare them with. `GROWTH_NODES=3` includes
//!   anti-entropy, and measures the first node.

mod settings;
mod subject;

use anser_benches::disk;
use anser_benches::mode::Mode;
use anser_testkit::{block_on, memory};
use settings::Settings;
use std::time::{Duration, Instant};
use subject::{Operation, Subject, Usage};
use tokio::task::LocalSet;
use tokio::time::sleep;

const MIB: f64 = (1 << 20) as f64;
/// The moderate load's share of the capacity.
const MODERATE_SHARE: f64 = 0.1;
const GETS_MAX: u64 = 100_000;
const GC_POLL_INTERVAL: Duration = Duration::from_secs(10);
const GC_TIMEOUT: Duration = Duration::from_secs(1800);

fn main() {
    let mode = Mode::from_args("growth");
    if mode != Mode::Skip {
        let settings = Settings::from_environment(mode == Mode::Test);
        block_on(LocalSet::new().run_until(compare(&settings)));
    }
}

async fn compare(settings: &Settings) {
    let mut subjects = Vec::new();
    for size in &settings.sizes {
        let mut subject = Subject::start(*size, settings);
        under_load(&mut subject, settings).await;
        subjects.push(subject);
    }
    idle(&mut subjects, settings.phase).await;
    if settings.deletes > 0 {
        tombstone_gc(&mut subjects, settings.deletes).await;
    }
    sleep(settings.rest).await;
    for subject in &mut subjects {
        subject.settle().await;
        footprint(subject);
        subject.stop();
    }
    for subject in &mut subjects {
        for restart in ["first restart", "second restart"] {
            let (took, peak_bytes) = subject.time_startup();
            subject.record(format!("{restart}: seconds"), took.as_secs_f64());
            subject.record(format!("{restart}: peak memory, MiB"), peak_bytes as f64 / MIB);
        }
    }
    print(&subjects);
}

async fn under_load(subject: &mut Subject, settings: &Settings) {
    let keys = subject.size.keys;
    phase(subject, "load", Operation::Insert, keys, None).await;
    phase(subject, "gets", Operation::Get, keys.min(GETS_MAX), None).await;
    let count = (keys * settings.overwritten_percent / 100).max(1);
    let capacity = phase(subject, "overwrites", Operation::Overwrite, count, None).await;
    let per_second = capacity * MODERATE_SHARE;
    let count = (per_second * settings.phase.as_secs_f64()).ceil() as u64;
    phase(subject, "a tenth of the capacity", Operation::Overwrite, count, Some(per_second)).await;
}

/// Records the costs of `count` requests, and returns their rate.
async fn phase(
    subject: &mut Subject,
    name: &str,
    operation: Operation,
    count: u64,
    per_second: Option<f64>,
) -> f64 {
    let before = subject.usage();
    let run = subject.run(operation, count, per_second).await;
    let used = subject.usage_per(count as f64, before);
    let reached = count as f64 / run.elapsed.as_secs_f64();
    subject.record(format!("{name}: operations/s"), reached);
    subject.record(format!("{name}: CPU per operation, us"), used.cpu_us);
    if !matches!(operation, Operation::Get) {
        let value_bytes = subject.size.value_bytes as f64;
        subject.record(format!("{name}: written per value byte"), used.written_bytes / value_bytes);
        subject.record(format!("{name}: compacted per value byte"), used.compacted_bytes / value_bytes);
    }
    reached
}

async fn idle(subjects: &mut [Subject], time: Duration) {
    let before: Vec<Usage> = subjects.iter().map(Subject::usage).collect();
    sleep(time).await;
    for (subject, before) in subjects.iter_mut().zip(before) {
        let used = subject.usage_per(time.as_secs_f64() / 60.0, before);
        subject.record("idle minute: CPU, ms", used.cpu_us / 1e3);
        subject.record("idle minute: written, kB", used.written_bytes / 1e3);
        subject.record("idle minute: compacted, kB", used.compacted_bytes / 1e3);
        subject.record("idle minute: anti-entropy and gossip, kB", used.wire_bytes / 1e3);
    }
}

/// Deletes the same number of keys everywhere, and measures the time until all tombstones are collected.
async fn tombstone_gc(subjects: &mut [Subject], deletes: u64) {
    let deletes = subjects.iter().map(|subject| subject.size.keys).fold(deletes, u64::min);
    for subject in subjects.iter_mut() {
        phase(subject, "deletes", Operation::Delete, deletes, None).await;
    }
    let before: Vec<Usage> = subjects.iter().map(Subject::usage).collect();
    let started = Instant::now();
    sleep(GC_POLL_INTERVAL).await;
    while subjects.iter().any(|subject| subject.metric("anser_tombstones") > 0.0) {
        assert!(started.elapsed() < GC_TIMEOUT, "the tombstones were not collected");
        sleep(GC_POLL_INTERVAL).await;
    }
    for (subject, before) in subjects.iter_mut().zip(before) {
        let used = subject.usage_per(deletes as f64, before);
        subject.record("tombstone GC: minutes, for all sizes", started.elapsed().as_secs_f64() / 60.0);
        subject.record("tombstone GC: CPU per key, us", used.cpu_us);
        subject.record("tombstone GC: bytes written per key", used.written_bytes);
        subject.record("tombstone GC: bytes compacted per key", used.compacted_bytes);
    }
}

fn footprint(subject: &mut Subject) {
    let pid = subject.node().pid();
    subject.record("peak memory, MiB", memory::peak_bytes(pid) as f64 / MIB);
    subject.record("idle memory, MiB", memory::resident_bytes(pid) as f64 / MIB);
    subject.record("indexes and Bloom filters, MiB", subject.metric("anser_index_bytes") / MIB);
    subject.record("Merkle trees, MiB", subject.metric("anser_tree_bytes") / MIB);
    subject.record("SSTables", subject.metric("anser_sstables"));
    let store = subject.node().directory.join("data/store");
    let table_bytes = disk::used_bytes(&store.join("volumes")) as f64;
    let data_bytes = subject.size.keys as f64 * subject.size.value_bytes as f64;
    subject.record("tables on disk, per value byte", table_bytes / data_bytes);
    subject.record("log on disk, MiB", (disk::used_bytes(&store) as f64 - table_bytes) / MIB);
}

fn print(subjects: &[Subject]) {
    let names: Vec<String> = subjects.iter().map(Subject::name).collect();
    println!("| figure | {} |", names.join(" | "));
    println!("|---|{}", "---|".repeat(subjects.len()));
    for (row, (name, _)) in subjects[0].figures.iter().enumerate() {
        let cells: Vec<String> =
            subjects.iter().map(|subject| format!("{:.2}", subject.figures[row].1)).collect();
        println!("| {name} | {} |", cells.join(" | "));
    }
}
