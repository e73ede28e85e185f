//! The series of the feature `metrics`, which all clients of a process share.
//!
//! Invariant: every label set is closed, and recording a request allocates nothing here. Keys are cached
//! instead of handles, since a handle would ignore a recorder that is installed later.

use metrics::{Key, Label, Level, Metadata, Unit};
use std::sync::LazyLock;
use std::time::Instant;

const REQUESTS: &str = "anser_sdk_requests_total";
const REQUEST_SECONDS: &str = "anser_sdk_request_seconds";
const FAILED_ATTEMPTS: &str = "anser_sdk_failed_attempts_total";
const EVENTS: &str = "anser_sdk_events_total";

const OPS: [&str; 8] = ["get", "put", "delete", "execute", "transaction", "range", "scan", "feed"];
const CANCELLED: &str = "cancelled";
const OUTCOMES: [&str; 4] = ["ok", "failed", "unknown", CANCELLED];
const EVENT_NAMES: [&str; 7] = [
    "connected",
    "disconnected",
    "credentials_reloaded",
    "failed_over",
    "returning",
    "returned",
    "unknown_data_centre",
];

static METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, Some(module_path!()));
static SERIES: LazyLock<[OpSeries; OPS.len()]> = LazyLock::new(|| OPS.map(OpSeries::new));

/// The keys of one kind of request.
struct OpSeries {
    op: &'static str,
    seconds: Key,
    outcomes: [(&'static str, Key); OUTCOMES.len()],
}

impl OpSeries {
    fn new(op: &'static str) -> OpSeries {
        let outcomes = OUTCOMES.map(|outcome| {
            let labels = vec![Label::new("op", op), Label::new("outcome", outcome)];
            (outcome, Key::from_parts(REQUESTS, labels))
        });
        OpSeries { op, seconds: Key::from_parts(REQUEST_SECONDS, vec![Label::new("op", op)]), outcomes }
    }
}

/// Describes the metrics, and creates every series at 0, so that a query sees its first increase.
pub(crate) fn register() {
    metrics::describe_counter!(REQUESTS, "Requests of the Anser client, by their outcome.");
    metrics::describe_histogram!(REQUEST_SECONDS, Unit::Seconds, "Latency of requests, with their retries.");
    metrics::describe_counter!(FAILED_ATTEMPTS, "Attempts that failed, were refused or timed out.");
    metrics::describe_counter!(EVENTS, "Connection and failover events of the Anser client.");
    metrics::counter!(FAILED_ATTEMPTS).increment(0);
    for name in EVENT_NAMES {
        metrics::counter!(EVENTS, "event" => name).increment(0);
    }
    metrics::with_recorder(|recorder| {
        for series in SERIES.iter() {
            let _empty = recorder.register_histogram(&series.seconds, &METADATA);
            for (_, key) in &series.outcomes {
                recorder.register_counter(key, &METADATA).increment(0);
            }
        }
    });
}

pub(crate) fn count_event(name: &'static str) {
    metrics::counter!(EVENTS, "event" => name).increment(1);
}

pub(crate) fn count_failed_attempt() {
    metrics::counter!(FAILED_ATTEMPTS).increment(1);
}

/// Records a request when it is dropped. The slowest requests are those that callers cancel, so they count.
pub(crate) struct RequestTimer {
    op: &'static str,
    outcome: &'static str,
    started: Instant,
}

impl RequestTimer {
    /// `op` is one of [`OPS`].
    pub fn start(op: &'static str) -> RequestTimer {
        RequestTimer { op, outcome: CANCELLED, started: Instant::now() }
    }

    /// `outcome` is one of [`OUTCOMES`].
    pub fn finish(mut self, outcome: &'static str) {
        self.outcome = outcome;
        drop(self);
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        let Some(series) = SERIES.iter().find(|series| series.op == self.op) else { return };
        metrics::with_recorder(|recorder| {
            recorder.register_histogram(&series.seconds, &METADATA).record(self.started.elapsed());
            if let Some((_, key)) = series.outcomes.iter().find(|(outcome, _)| *outcome == self.outcome) {
                recorder.register_counter(key, &METADATA).increment(1);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn series_start_at_zero_and_count_each_request_once() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            RequestTimer::start("put").finish("unknown");
            drop(RequestTimer::start("put"));
            // A further client must not reset the counts.
            register();
        });
        let page = recorder.handle().render();
        for expected in [
            r#"anser_sdk_requests_total{op="put",outcome="unknown"} 1"#,
            r#"anser_sdk_requests_total{op="put",outcome="cancelled"} 1"#,
            r#"anser_sdk_requests_total{op="put",outcome="ok"} 0"#,
            r#"anser_sdk_request_seconds_count{op="put"} 2"#,
            r#"anser_sdk_events_total{event="failed_over"} 0"#,
        ] {
            assert!(page.lines().any(|line| line == expected), "{expected} is missing from:\n{page}");
        }
    }
}
