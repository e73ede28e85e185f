//! The node's Prometheus recorder, histogram buckets and help texts.
//!
//! Invariant: every closed label set exists from the start at 0, and every histogram has buckets.

mod channels;
mod collections;
mod gc_pause;
mod keyspace_sizes;
mod members;
mod meter;
mod names;
mod pins;
pub(crate) mod process;
mod rebalancing;
mod refusals;
mod registers;
mod replication_lag;
mod requests;
mod risks;
#[cfg(test)]
mod tests;
mod timeline;
mod updates;
mod wan;

pub use meter::NodeMeter;
pub(crate) use meter::PeerRepair;
pub(crate) use rebalancing::RebalancingProgress;
pub(crate) use timeline::TimelineMeter;
pub use wan::SAMPLE_INTERVAL as WAN_SAMPLE_INTERVAL;

use anser_proto::usage::LATENCY_BOUNDS_US;
use anyhow::{Context, Result};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use std::time::Duration;

/// Buckets for a stage of a put: 0.1 ms to 1 s.
const STAGE_SECONDS: [f64; 8] = [0.000_1, 0.000_3, 0.001, 0.003, 0.01, 0.03, 0.1, 1.0];
/// Buckets for one machine step: 0.5 µs to 0.1 s.
const STEP_SECONDS: [f64; 9] =
    [0.000_000_5, 0.000_001, 0.000_002, 0.000_005, 0.000_02, 0.000_1, 0.001, 0.01, 0.1];
/// Buckets for the time that an actor holds its thread: 20 µs to 0.5 s.
const HELD_SECONDS: [f64; 7] = [0.000_02, 0.000_1, 0.001, 0.01, 0.05, 0.1, 0.5];
/// Buckets for batch sizes and sibling counts.
const COUNTS: [f64; 9] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 256.0, 1024.0];

/// The kinds of files whose damage the disk counts, from before it is open.
const DAMAGED_FILE_KINDS: [&str; 7] = ["identity", "slot", "log", "tail", "witness", "catalogue", "volume"];

/// How often histogram samples are drained into their buckets. A busy node records about 100,000 samples of 8
/// bytes per second.
pub const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Installs the global recorder, and returns the handle that renders `/metrics`. Fails if called twice.
/// `commit` identifies the build.
pub fn install(commit: &'static str) -> Result<PrometheusHandle> {
    let full = |name: &str| Matcher::Full(name.to_owned());
    let seconds = LATENCY_BOUNDS_US.map(|us| f64::from(us) / 1e6);
    let recorder = PrometheusBuilder::new()
        .set_buckets_for_metric(full("anser_request_seconds"), &seconds)?
        .set_buckets_for_metric(full("anser_commit_seconds"), &seconds)?
        .set_buckets_for_metric(full("anser_put_stage_seconds"), &STAGE_SECONDS)?
        .set_buckets_for_metric(full("anser_actor_handle_seconds"), &STEP_SECONDS)?
        .set_buckets_for_metric(full("anser_actor_drain_seconds"), &HELD_SECONDS)?
        .set_buckets_for_metric(full("anser_commit_batch"), &COUNTS)?
        .set_buckets_for_metric(full("anser_siblings"), &COUNTS)?
        .set_buckets_for_metric(full("anser_linearizable_batch"), &COUNTS)?
        .set_buckets_for_metric(full("anser_update_batch"), &COUNTS)?
        .build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder).context("a metrics recorder is already installed")?;
    names::describe();
    process::register(commit);
    for kind in DAMAGED_FILE_KINDS {
        metrics::counter!("anser_damaged_files_total", "kind" => kind).absolute(0);
    }
    // Publishes the descriptions.
    handle.run_upkeep();
    Ok(handle)
}

/// A handle that renders nothing, for a node that leaves the global recorder to another program.
pub(crate) fn empty_page() -> PrometheusHandle {
    PrometheusBuilder::new().build_recorder().handle()
}

/// Renders the series that `record` sets, and forgets them.
///
/// The global recorder keeps a series forever, so the last value of a removed member, data centre or keyspace
/// would keep its alert firing. Metrics with such labels are recorded only here, from the current ring at
/// each scrape.
pub fn snapshot(record: impl FnOnce()) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        names::describe();
        record();
    });
    let page = recorder.handle();
    page.run_upkeep();
    page.render()
}

/// Drains histogram samples at each `interval` until the task is aborted. Without this, the recorder keeps
/// every sample until the next scrape.
pub async fn run_upkeep(page: PrometheusHandle, interval: Duration) {
    let mut interval = tokio::time::interval(interval);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        page.run_upkeep();
    }
}
