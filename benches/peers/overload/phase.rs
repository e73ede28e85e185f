//! The requests of one phase of the overload scenario, and their summary.

use anser_client::ErrorKind;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The cluster has recovered once every request succeeds within this time,
const RECOVERED_LATENCY: Duration = Duration::from_millis(250);
/// and that lasts this long.
const RECOVERED_FOR: Duration = Duration::from_secs(2);

/// The result of a request, after the SDK's retries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Acknowledged,
    /// The request had no effect.
    Failed(ErrorKind),
    /// The put may have been applied.
    Unknown,
}

/// One request.
pub struct Sample {
    pub key: u64,
    /// When the schedule called for it. Latency counts from here, even if the generator was late.
    pub due: Instant,
    pub sent: Instant,
    pub finished: Instant,
    pub outcome: Outcome,
}

/// A period with one request rate.
pub struct Phase {
    pub name: &'static str,
    pub started: Instant,
    pub ended: Instant,
    /// The peak resident size of the largest node.
    pub peak_bytes: u64,
    /// The CPU time of all nodes, and of the generator.
    pub nodes_us: f64,
    pub client_us: f64,
}

impl Sample {
    fn latency(&self) -> Duration {
        self.finished - self.due
    }
}

impl Phase {
    pub fn contains(&self, time: Instant) -> bool {
        (self.started..self.ended).contains(&time)
    }

    fn seconds(&self) -> f64 {
        (self.ended - self.started).as_secs_f64()
    }

    /// Acknowledgements per second that arrived in this phase.
    pub fn goodput(&self, samples: &[Sample]) -> f64 {
        let good =
            |sample: &&Sample| sample.outcome == Outcome::Acknowledged && self.contains(sample.finished);
        samples.iter().filter(good).count() as f64 / self.seconds()
    }

    /// The time from the start of this phase until the cluster had recovered, if it did.
    pub fn recovery(&self, samples: &[Sample]) -> Option<Duration> {
        let is_bad = |sample: &&Sample| {
            sample.outcome != Outcome::Acknowledged || sample.latency() > RECOVERED_LATENCY
        };
        let mut bad: Vec<Instant> = samples.iter().filter(is_bad).map(|sample| sample.due).collect();
        bad.retain(|due| self.contains(*due));
        bad.sort_unstable();
        let mut good_since = self.started;
        for due in bad.into_iter().chain([self.ended]) {
            if due - good_since >= RECOVERED_FOR {
                return Some(good_since - self.started);
            }
            good_since = due;
        }
        None
    }

    /// The share of the requests due in this phase whose outcome is unknown.
    pub fn unknown_share(&self, samples: &[Sample]) -> f64 {
        let due = samples.iter().filter(|sample| self.contains(sample.due));
        due.clone().filter(|sample| sample.outcome == Outcome::Unknown).count() as f64 / due.count() as f64
    }

    pub fn print_table<'a>(phases: impl Iterator<Item = &'a Phase>, samples: &[Sample]) {
        println!(
            "| phase | sent/s | goodput/s | outcomes | median, p99 of acknowledged, ms | largest node, MiB | \
             nodes' CPU | generator's CPU |\n|---|---|---|---|---|---|---|---|"
        );
        phases.for_each(|phase| phase.print(samples));
    }

    /// Prints a line of the table. Outcomes and latencies are those of the requests due in this phase.
    fn print(&self, samples: &[Sample]) {
        let mut outcomes = BTreeMap::<String, u64>::new();
        let mut latencies = Vec::new();
        for sample in samples.iter().filter(|sample| self.contains(sample.due)) {
            let name = match sample.outcome {
                Outcome::Acknowledged => "acknowledged".into(),
                Outcome::Failed(kind) => format!("`{kind:?}`"),
                Outcome::Unknown => "unknown".into(),
            };
            *outcomes.entry(name).or_default() += 1;
            latencies.extend((sample.outcome == Outcome::Acknowledged).then(|| sample.latency()));
        }
        latencies.sort_unstable();
        let percentile = |percent: usize| {
            let latency = latencies.get(latencies.len() * percent / 100);
            latency.map_or("-".into(), |latency| format!("{:.1}", latency.as_secs_f64() * 1e3))
        };
        let total: u64 = outcomes.values().sum();
        let share =
            |(name, count): (&String, &u64)| format!("{:.1} % {name}", 100.0 * *count as f64 / total as f64);
        println!(
            "| {} | {:.0} | {:.0} | {} | {}, {} | {} | {:.0} % | {:.0} % |",
            self.name,
            samples.iter().filter(|sample| self.contains(sample.sent)).count() as f64 / self.seconds(),
            self.goodput(samples),
            outcomes.iter().map(share).collect::<Vec<_>>().join(", "),
            percentile(50),
            percentile(99),
            self.peak_bytes >> 20,
            self.nodes_us / 1e4 / self.seconds(),
            self.client_us / 1e4 / self.seconds(),
        );
    }
}
