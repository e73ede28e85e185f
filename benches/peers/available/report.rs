//! Summarizes the turns of the comparison of available stores as Markdown tables.

use super::rows::WorkloadRow;
use crate::table::{spread, with_range};
use anser_benches::cpu::Cpu;
use std::time::Duration;

/// The measurements of one turn.
pub struct Turn {
    pub succeeded: u64,
    pub elapsed: Duration,
    pub p99_us: u64,
    pub servers: Cpu,
    pub client: Cpu,
    /// The sum of the servers' peak resident sizes.
    pub peak_bytes: u64,
    pub largest_peak_bytes: u64,
    /// The size of all servers' files after the turn, for a store that serves its data from disk.
    pub disk_bytes: Option<u64>,
    pub background: Background,
    /// Errors and wrong values, and the first of them.
    pub failed: u64,
    pub failure: Option<String>,
}

/// Counters, summed over a store's servers. `None` if the store does not have the counter.
#[derive(Clone, Copy)]
pub struct Background {
    pub flushes: Option<f64>,
    /// For Redis and Dynomite, rewrites of an append-only file.
    pub compactions: Option<f64>,
    /// Bytes read from the device.
    pub read_bytes: Option<f64>,
}

/// The turns of one store with one client strategy.
pub struct Line {
    pub name: String,
    /// `Anser`, `Redis`, `Valkey` or `Dynomite`.
    pub store: &'static str,
    pub turns: Vec<Turn>,
}

impl Background {
    pub fn since(&self, before: &Background) -> Background {
        let since = |of: fn(&Background) -> Option<f64>| Some(of(self)? - of(before)?);
        Background {
            flushes: since(|counters| counters.flushes),
            compactions: since(|counters| counters.compactions),
            read_bytes: since(|counters| counters.read_bytes),
        }
    }
}

impl Turn {
    pub fn per_second(&self) -> f64 {
        self.succeeded as f64 / self.elapsed.as_secs_f64()
    }
}

impl Line {
    /// A figure's minimum, median and maximum over the turns.
    fn spread(&self, of: impl Fn(&Turn) -> f64) -> [f64; 3] {
        spread(self.turns.iter().map(of))
    }

    fn per_second(&self) -> f64 {
        self.spread(Turn::per_second)[1]
    }

    fn ratio_to(&self, other: &Line) -> String {
        let turns = self.turns.iter().zip(&other.turns);
        with_range(turns.map(|(own, other)| own.per_second() / other.per_second()), 2)
    }

    fn total(&self, of: impl Fn(&Turn) -> Option<f64>) -> Option<f64> {
        self.turns.iter().map(of).sum()
    }

    /// Divides over all turns: a median would omit a compaction that falls into one or two of them.
    fn per_operation(&self, of: impl Fn(&Turn) -> Option<f64>) -> Option<f64> {
        Some(self.total(of)? / self.total(|turn| Some(turn.succeeded as f64))?)
    }

    /// Describes the failed operations, if there were any.
    pub fn failures(&self, row: &WorkloadRow) -> Option<String> {
        let first = self.turns.iter().find_map(|turn| turn.failure.as_ref())?;
        let failed: u64 = self.turns.iter().map(|turn| turn.failed).sum();
        Some(format!("{}, {}: {failed} operations failed, first with: {first}", row.name, self.name))
    }
}

pub fn print_head() {
    println!(
        "| row | store | operations/s | range | p99, ms | server CPU, us | client CPU, us | memory, MB | \
         largest server, MiB | disk, MB | flushes | compactions | disk reads, kB |\n\
         |---|---|---|---|---|---|---|---|---|---|---|---|---|"
    );
}

/// Prints the lines of one row.
pub fn print(row: &WorkloadRow, lines: &[Line]) {
    for (place, line) in lines.iter().enumerate() {
        let [slowest, median, fastest] = line.spread(Turn::per_second).map(rounded);
        let figures = [
            Some(line.spread(|turn| turn.p99_us as f64 / 1e3)[1]),
            line.per_operation(|turn| Some(turn.servers.total_us())),
            line.per_operation(|turn| Some(turn.client.total_us())),
            Some(line.spread(|turn| turn.peak_bytes as f64 / 1e6)[2]),
            Some(line.spread(|turn| (turn.largest_peak_bytes >> 20) as f64)[2]),
            line.turns.last().and_then(|turn| Some(turn.disk_bytes? as f64 / 1e6)),
        ];
        let counts =
            [line.total(|turn| turn.background.flushes), line.total(|turn| turn.background.compactions)];
        let read_kb = line.per_operation(|turn| Some(turn.background.read_bytes? / 1e3));
        println!(
            "|{} | {} | {median} | {slowest} to {fastest} | {} | {} | {} |",
            if place == 0 { format!(" `{}`", row.name) } else { String::new() },
            line.name,
            figures.map(|figure| cell(figure, rounded)).join(" | "),
            counts.map(|count| cell(count, |count| format!("{count:.0}"))).join(" | "),
            cell(read_kb, |kb| format!("{kb:.1}")),
        );
    }
}

/// Prints the throughput of each line of Anser relative to each peer's best line, for the rows that have
/// peers. Each turn gives one ratio.
pub fn print_ratios(results: &[(WorkloadRow, Vec<Line>)]) {
    let has_valkey = results.iter().flat_map(|(_, lines)| lines).any(|line| line.store == "Valkey");
    let redis = if has_valkey { "Valkey" } else { "Redis" };
    let at_full_speed = results.iter().filter(|(row, _)| row.capacity_share.is_none());
    let mut compared =
        at_full_speed.filter(|(_, lines)| lines.iter().any(|line| line.store != "Anser")).peekable();
    if compared.peek().is_some() {
        println!(
            "\n| row | store | relative to Dynomite's best | target | to {redis}'s best |\n\
             |---|---|---|---|---|"
        );
    }
    for (row, lines) in compared {
        let peers = ["Dynomite", redis].map(|store| {
            let own = lines.iter().filter(|line| line.store == store);
            own.max_by(|a, b| a.per_second().total_cmp(&b.per_second()))
        });
        for (place, line) in lines.iter().filter(|line| line.store == "Anser").enumerate() {
            let [dynomite, redis] =
                peers.map(|peer| peer.map_or_else(|| "-".into(), |peer| line.ratio_to(peer)));
            let (name, target) = match place {
                0 => (format!(" `{}`", row.name), row.target),
                _ => (String::new(), None),
            };
            let target = cell(target, |target| format!("{target:.2}"));
            println!("|{name} | {} | {dynomite} | {target} | {redis} |", line.name);
        }
    }
}

fn cell(figure: Option<f64>, format: impl Fn(f64) -> String) -> String {
    figure.map_or_else(|| "-".into(), format)
}

/// Rounds to three significant digits and at most two decimals, and separates thousands.
fn rounded(figure: f64) -> String {
    if figure < 10.0 {
        return format!("{figure:.2}");
    } else if figure < 100.0 {
        return format!("{figure:.1}");
    }
    let unit = 10_f64.powf(figure.log10().floor() - 2.0);
    let mut digits = format!("{:.0}", (figure / unit).round() * unit);
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}
