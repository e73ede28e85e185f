//! The metrics of the process, under the names that Prometheus' client libraries use, and of the build.
//!
//! The former are read at each scrape, and bypass the recorder, whose counters cannot hold fractions of a
//! second. A value that the system does not report is left out.

use crate::disk::FORMAT;
use crate::platform;
use anser_gateway::process::ProcessUsage;
use anser_proto::Version;
use rustix::process::{Resource, getrlimit};
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

/// The Unix time of the node's start. Not the kernel's, which depends on `/proc/stat` and the boot time.
static STARTED: LazyLock<Duration> = LazyLock::new(|| UNIX_EPOCH.elapsed().unwrap_or_default());

/// Notes the start time, and records the build.
pub(super) fn register(commit: &'static str) {
    LazyLock::force(&STARTED);
    metrics::gauge!(
        "anser_build_info",
        "version" => env!("CARGO_PKG_VERSION"),
        "commit" => commit,
        "protocol" => Version::NEWEST.to_string(),
        "data_format" => FORMAT.to_string(),
    )
    .set(1.0);
}

/// The `process_` metrics, in the text format.
pub(crate) fn render() -> String {
    let usage = anser_gateway::platform::usage();
    let used = |value: fn(&ProcessUsage) -> f64| usage.as_ref().map(value);
    let limit = |resource| Some(getrlimit(resource).current.unwrap_or(u64::MAX) as f64);
    let open_files = platform::open_descriptors().ok().map(|count| count as f64);
    let metrics = [
        (
            "cpu_seconds_total",
            "User and system CPU time",
            used(|usage| usage.user_seconds + usage.system_seconds),
        ),
        ("resident_memory_bytes", "Resident memory", used(|usage| (usage.resident_kib << 10) as f64)),
        ("virtual_memory_bytes", "Size of the address space", used(|usage| (usage.virtual_kib << 10) as f64)),
        ("virtual_memory_max_bytes", "Limit on the address space", limit(Resource::As)),
        ("threads", "Threads of the process", used(|usage| usage.threads as f64)),
        ("open_fds", "Open file descriptors", open_files),
        ("max_fds", "Limit on open file descriptors", limit(Resource::Nofile)),
        ("start_time_seconds", "Start of the process, as a Unix timestamp", Some(STARTED.as_secs_f64())),
    ];
    let family = |(name, help, value): (&str, &str, Option<f64>)| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let value = value?;
        Some(format!(
            "# HELP process_{name} {help}\n# TYPE process_{name} {kind}\nprocess_{name} {value}\n\n"
        ))
    };
    metrics.into_iter().filter_map(family).collect()
}
