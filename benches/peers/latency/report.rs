//! Summarizes the turns of the latency comparison as Markdown tables.

use super::rows::{LONE, LatencyRow};
use crate::table::{spread, with_range};
use anser_benches::load::LoadResult;
use hdrhistogram::Histogram;

/// The target of an open loop on one node is this multiple of a lone `SET`'s median, plus one sync.
const LONE_FACTOR: f64 = 1.5;

/// The measurements of one turn.
pub struct TimedTurn {
    pub run: LoadResult,
    /// In an open loop, the delays from the due times to the starts of the requests.
    pub lag_us: Option<Histogram<u64>>,
    /// The CPU time of all servers, and of the generator.
    pub servers_us: f64,
    pub client_us: f64,
    /// The mean duration of a single node's group commits; NaN for other deployments.
    pub commit_ms: f64,
}

/// The turns of one store in one row.
pub struct Series {
    pub row: LatencyRow,
    pub store: String,
    pub is_anser: bool,
    /// The offered requests per second of an open loop.
    pub rate: Option<f64>,
    /// The offered load in words.
    pub load: String,
    pub warm_up: TimedTurn,
    pub turns: Vec<TimedTurn>,
}

impl TimedTurn {
    pub fn per_second(&self) -> f64 {
        self.succeeded() / self.run.elapsed.as_secs_f64()
    }

    pub fn median_ms(&self) -> f64 {
        quantile_ms(&self.run.latency_us, 0.5)
    }

    fn p99_ms(&self) -> f64 {
        quantile_ms(&self.run.latency_us, 0.99)
    }

    fn succeeded(&self) -> f64 {
        (self.run.latency_us.len() - self.run.failed) as f64
    }
}

impl Series {
    /// Describes the failed operations, if there were any.
    pub fn failure(&self) -> Option<String> {
        let turns = || std::iter::once(&self.warm_up).chain(&self.turns);
        let first = turns().find_map(|turn| turn.run.failure.as_ref())?;
        let failed: u64 = turns().map(|turn| turn.run.failed).sum();
        Some(format!("{}, {}: {failed} operations failed, first with: {first}", self.row.name, self.store))
    }

    fn median(&self, of: fn(&TimedTurn) -> f64) -> f64 {
        spread(self.turns.iter().map(of))[1]
    }

    fn per_operation(&self, of: fn(&TimedTurn) -> f64) -> f64 {
        self.turns.iter().map(of).sum::<f64>() / self.turns.iter().map(TimedTurn::succeeded).sum::<f64>()
    }

    fn ratio_to(&self, other: &Series, of: fn(&TimedTurn) -> f64) -> String {
        with_range(self.turns.iter().zip(&other.turns).map(|(own, other)| of(own) / of(other)), 2)
    }

    fn lag_ms(&self, quantile: f64) -> String {
        if self.rate.is_none() {
            return "-".into();
        }
        let lags = self.turns.iter().filter_map(|turn| turn.lag_us.as_ref());
        format!("{:.2}", spread(lags.map(|lag_us| quantile_ms(lag_us, quantile)))[1])
    }
}

pub fn print_head() {
    println!(
        "\n| row | store | load | operations/s | median, ms | mean, ms | p99, ms | server CPU, us | \
         client CPU, us | median lag, ms | p99 lag, ms |\n|---|---|---|---|---|---|---|---|---|---|---|"
    );
}

/// Prints the line of one store in one row.
pub fn print(series: &Series) {
    println!(
        "| `{}` | {} | {} | {} | {} | {:.2} | {:.2} | {:.0} | {:.0} | {} | {} |",
        series.row.name,
        series.store,
        series.load,
        with_range(series.turns.iter().map(TimedTurn::per_second), 0),
        with_range(series.turns.iter().map(TimedTurn::median_ms), 2),
        series.median(|turn| turn.run.latency_us.mean() / 1e3),
        series.median(TimedTurn::p99_ms),
        series.per_operation(|turn| turn.servers_us),
        series.per_operation(|turn| turn.client_us),
        series.lag_ms(0.5),
        series.lag_ms(0.99),
    );
}

/// Prints each variant of Anser relative to the later variants and the peers that had the same load.
pub fn print_ratios(results: &[Series]) {
    let mut lines = Vec::new();
    for (place, own) in results.iter().enumerate().filter(|(_, series)| series.is_anser) {
        for other in
            results[place + 1..].iter().filter(|other| other.row == own.row && other.rate == own.rate)
        {
            lines.push(format!(
                "| `{}` | {} | {} | {} | {} | {} | {:.2} |",
                own.row.name,
                own.store,
                other.store,
                own.ratio_to(other, TimedTurn::per_second),
                own.ratio_to(other, TimedTurn::median_ms),
                own.ratio_to(other, TimedTurn::p99_ms),
                own.per_operation(|turn| turn.servers_us) / other.per_operation(|turn| turn.servers_us),
            ));
        }
    }
    if !lines.is_empty() {
        println!("\n| row | store | relative to | operations/s | median | p99 | server CPU |");
        println!("|---|---|---|---|---|---|---|\n{}", lines.join("\n"));
    }
}

/// Prints the open loops on a single node beside their targets.
pub fn print_targets(results: &[Series]) {
    println!("\n| row | store | median, ms | lone median, ms | sync, ms | target, ms | met |");
    println!("|---|---|---|---|---|---|---|");
    for series in results.iter().filter(|series| series.rate.is_some()) {
        let lone =
            results.iter().find(|lone| lone.store == series.store && lone.row.arrivals == LONE).unwrap();
        let lone_ms = lone.median(TimedTurn::median_ms);
        let sync_ms = lone.median(|turn| turn.commit_ms);
        let target_ms = LONE_FACTOR * lone_ms + sync_ms;
        let median_ms = series.median(TimedTurn::median_ms);
        let verdict = if median_ms <= target_ms { "yes" } else { "no" };
        println!(
            "| `{}` | {} | {median_ms:.2} | {lone_ms:.2} | {sync_ms:.2} | {target_ms:.2} | {verdict} |",
            series.row.name, series.store
        );
    }
}

fn quantile_ms(histogram_us: &Histogram<u64>, quantile: f64) -> f64 {
    histogram_us.value_at_quantile(quantile) as f64 / 1e3
}
