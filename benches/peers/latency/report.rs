//! Summarizes the turns of the latency comparison as Markdown tables.

use super::rows::LatencyRow;
use crate::table::{spread, with_range};
use anser_benches::load::LoadResult;
use hdrhistogram::Histogram;

/// The measurements of one turn.
pub struct TimedTurn {
    pub run: LoadResult,
    /// The CPU time of all servers, and of the generator.
    pub servers_us: f64,
    pub client_us: f64,
}

/// The turns of one store in one row.
pub struct Series {
    pub row: LatencyRow,
    pub store: String,
    pub is_anser: bool,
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
}

pub fn print_head() {
    println!(
        "\n| row | store | in flight | operations/s | median, ms | mean, ms | p99, ms | server CPU, us | \
         client CPU, us |\n|---|---|---|---|---|---|---|---|---|"
    );
}

/// Prints the line of one store in one row.
pub fn print(series: &Series) {
    println!(
        "| `{}` | {} | {} | {} | {} | {:.2} | {:.2} | {:.0} | {:.0} |",
        series.row.name,
        series.store,
        series.row.in_flight,
        with_range(series.turns.iter().map(TimedTurn::per_second), 0),
        with_range(series.turns.iter().map(TimedTurn::median_ms), 2),
        series.median(|turn| turn.run.latency_us.mean() / 1e3),
        series.median(TimedTurn::p99_ms),
        series.per_operation(|turn| turn.servers_us),
        series.per_operation(|turn| turn.client_us),
    );
}

/// Prints each variant of Anser relative to the later variants and the peers.
pub fn print_ratios(results: &[Series]) {
    let mut lines = Vec::new();
    for (place, own) in results.iter().enumerate().filter(|(_, series)| series.is_anser) {
        for other in results[place + 1..].iter().filter(|other| other.row == own.row) {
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

fn quantile_ms(histogram_us: &Histogram<u64>, quantile: f64) -> f64 {
    histogram_us.value_at_quantile(quantile) as f64 / 1e3
}
