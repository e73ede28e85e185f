//! Latency histograms of a benchmark run, and their report as text or JSON.

use super::workload::BenchOp;
use crate::failure::Failure;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bound of the histograms, in microseconds. Longer latencies are recorded as this value.
const LATENCY_US_MAX: u64 = 600_000_000;
/// Significant digits of the histograms.
const DIGITS: u8 = 3;
/// Maximum length of the per-second series. Later operations are added to its last entry.
const SECONDS_MAX: usize = 24 * 3600;

/// Latencies and error count of one kind of operation, or of one second.
#[derive(Debug)]
pub struct LatencyStats {
    latency: Histogram<u64>,
    errors: u64,
}

/// The measurements of a run.
#[derive(Debug)]
pub struct Recorder {
    empty: Histogram<u64>,
    by_op: BTreeMap<BenchOp, LatencyStats>,
    /// Number of gets that found no value.
    pub missing: u64,
    /// Number of read-modify-writes whose key changed between the read and the conditional write.
    pub conditions_failed: u64,
    /// The current second; `seconds` holds the completed ones.
    second: LatencyStats,
    seconds: Vec<SecondReport>,
}

/// Summary of the operations that completed in one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct SecondReport {
    ops: u64,
    errors: u64,
    p99: u64,
    max: u64,
}

/// Output of `bench --json`.
#[derive(Debug, Serialize)]
pub struct BenchReport {
    ops: u64,
    errors: u64,
    refused: u64,
    verified: u64,
    missing: u64,
    conditions_failed: u64,
    seconds: f64,
    ops_per_second: f64,
    latency_us: Latency,
    by_op: BTreeMap<&'static str, OpReport>,
    /// Latencies are in microseconds.
    each_second: Vec<SecondReport>,
}

#[derive(Debug, Serialize)]
struct OpReport {
    ops: u64,
    errors: u64,
    ops_per_second: f64,
    latency_us: Latency,
}

#[derive(Debug, Serialize)]
struct Latency {
    p50: u64,
    p90: u64,
    p99: u64,
    p999: u64,
    max: u64,
    mean: f64,
}

impl Recorder {
    pub fn new() -> Result<Recorder, Failure> {
        let empty = Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS).map_err(Failure::bug)?;
        let second = LatencyStats { latency: empty.clone(), errors: 0 };
        Ok(Recorder {
            empty,
            by_op: BTreeMap::new(),
            missing: 0,
            conditions_failed: 0,
            second,
            seconds: Vec::new(),
        })
    }

    /// Records an operation that completed at `ended`, relative to the start of the run. Failed operations
    /// are counted, but their latency is not recorded.
    pub fn record(&mut self, op: BenchOp, ended: Duration, latency_us: u64, done: bool) {
        let second = usize::try_from(ended.as_secs()).unwrap_or(usize::MAX).min(SECONDS_MAX);
        while self.seconds.len() < second {
            self.end_second();
        }
        let fresh = || LatencyStats { latency: self.empty.clone(), errors: 0 };
        let of_op = self.by_op.entry(op).or_insert_with(fresh);
        for measure in [of_op, &mut self.second] {
            if done {
                measure.latency.saturating_record(latency_us.clamp(1, LATENCY_US_MAX));
            } else {
                measure.errors += 1;
            }
        }
    }

    fn end_second(&mut self) {
        self.seconds.push(self.second.summary());
        self.second.errors = 0;
        self.second.latency.reset();
    }

    /// Builds the report of a run that took `seconds`.
    pub fn report(&self, seconds: f64, refused: u64, verified: u64) -> BenchReport {
        let mut all = self.empty.clone();
        for measure in self.by_op.values() {
            let _same_bounds = all.add(&measure.latency);
        }
        let by_op = self.by_op.iter().map(|(op, measure)| {
            let ops = measure.latency.len();
            let latency_us = Latency::of(&measure.latency);
            let ops_per_second = rate(ops, seconds);
            (op.name(), OpReport { ops, errors: measure.errors, ops_per_second, latency_us })
        });
        BenchReport {
            ops: all.len(),
            errors: self.by_op.values().map(|measure| measure.errors).sum(),
            refused,
            verified,
            missing: self.missing,
            conditions_failed: self.conditions_failed,
            seconds,
            ops_per_second: rate(all.len(), seconds),
            latency_us: Latency::of(&all),
            by_op: by_op.collect(),
            each_second: self.seconds.iter().copied().chain([self.second.summary()]).collect(),
        }
    }
}

impl LatencyStats {
    fn summary(&self) -> SecondReport {
        let latency = &self.latency;
        let p99 = latency.value_at_quantile(0.99);
        let max = latency.max();
        SecondReport { ops: latency.len(), errors: self.errors, p99, max }
    }
}

impl BenchReport {
    /// Number of failed operations.
    pub fn errors(&self) -> u64 {
        self.errors
    }

    /// The report as a summary line and a table.
    pub fn text(&self) -> String {
        let mut text = format!(
            "{} operations in {:.1} s ({:.0} ops/s); {} errors, {} refusals retried, {} keys verified\n",
            self.ops, self.seconds, self.ops_per_second, self.errors, self.refused, self.verified
        );
        text.push_str("                         ops      ops/s   p50 us   p90 us   p99 us p99.9 us   max us");
        for (name, op) in &self.by_op {
            let latency = &op.latency_us;
            text.push_str(&format!(
                "\n{name:<17} {:>10} {:>10.0} {:>8} {:>8} {:>8} {:>8} {:>8}",
                op.ops, op.ops_per_second, latency.p50, latency.p90, latency.p99, latency.p999, latency.max
            ));
        }
        if self.missing > 0 {
            text.push_str(&format!("\n{} gets found no key; --load writes all keys first", self.missing));
        }
        if self.conditions_failed > 0 {
            let count = self.conditions_failed;
            text.push_str(&format!(
                "\n{count} read-modify-writes wrote nothing, because their key had changed"
            ));
        }
        text
    }
}

impl Latency {
    fn of(latency: &Histogram<u64>) -> Latency {
        let at = |quantile| latency.value_at_quantile(quantile);
        let mean = (latency.mean() * 10.0).round() / 10.0;
        Latency { p50: at(0.5), p90: at(0.9), p99: at(0.99), p999: at(0.999), max: latency.max(), mean }
    }
}

fn rate(ops: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { (ops as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_report_has_the_documented_fields() {
        let mut recorder = Recorder::new().unwrap();
        for latency_us in 1..=1000 {
            recorder.record(BenchOp::Put, Duration::ZERO, latency_us, true);
        }
        recorder.record(BenchOp::Get, Duration::from_millis(2500), 50, true);
        recorder.record(BenchOp::Get, Duration::from_millis(2400), 0, false);
        let json = serde_json::to_value(recorder.report(2.0, 3, 4)).unwrap();
        for (field, expected) in [
            ("/ops", json!(1001)),
            ("/errors", json!(1)),
            ("/refused", json!(3)),
            ("/verified", json!(4)),
            ("/seconds", json!(2.0)),
            ("/ops_per_second", json!(500.5)),
            ("/by_op/put/ops", json!(1000)),
            ("/by_op/get/errors", json!(1)),
            ("/each_second/2/errors", json!(1)),
            ("/each_second/2/max", json!(50)),
        ] {
            assert_eq!(json.pointer(field), Some(&expected), "{field}");
        }
        for (field, latency_us) in [("p50", 500), ("p99", 991), ("p999", 1000), ("max", 1000)] {
            let shown = json["latency_us"][field].as_u64().unwrap();
            assert!(shown.abs_diff(latency_us) <= 10, "{field}: {shown}");
        }
        let seconds: Vec<_> = json["each_second"].as_array().unwrap().iter().map(|one| &one["ops"]).collect();
        assert_eq!(seconds, [1000, 0, 1]);
    }

    #[test]
    fn empty_run_is_reported() {
        let report = Recorder::new().unwrap().report(0.0, 0, 0);
        assert_eq!(report.errors(), 0);
        assert!(report.text().starts_with("0 operations in 0.0 s"));
    }
}
