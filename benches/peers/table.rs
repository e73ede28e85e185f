//! The result table of the comparison.

/// The results for one store, operation and concurrency level: from one turn, or the medians of several.
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    pub per_second: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    /// CPU time per operation, summed over all servers.
    pub servers_us: f64,
    /// The client's CPU time per operation.
    pub client_us: f64,
}

impl Measurement {
    /// The median of each figure.
    pub fn medians(turns: &[Measurement]) -> Measurement {
        let median = |of: fn(&Measurement) -> f64| spread(turns.iter().map(of))[1];
        Measurement {
            per_second: median(|turn| turn.per_second),
            p50_us: median(|turn| turn.p50_us),
            p99_us: median(|turn| turn.p99_us),
            servers_us: median(|turn| turn.servers_us),
            client_us: median(|turn| turn.client_us),
        }
    }
}

/// The minimum, median and maximum of some figures.
pub fn spread(figures: impl IntoIterator<Item = f64>) -> [f64; 3] {
    let mut figures: Vec<f64> = figures.into_iter().collect();
    figures.sort_by(f64::total_cmp);
    let last = figures.len() - 1;
    [figures[0], f64::midpoint(figures[last / 2], figures[last.div_ceil(2)]), figures[last]]
}

/// Formats the median of some figures and their range, with this many decimals.
pub fn with_range(figures: impl IntoIterator<Item = f64>, decimals: usize) -> String {
    let [least, median, most] = spread(figures);
    format!("{median:.decimals$} ({least:.decimals$} to {most:.decimals$})")
}

/// Prints the column headings.
pub fn print_head() {
    println!(
        "{:<22}{:>12}{:>9}{:>9}{:>11}{:>11}{:>20}{:>12}",
        "", "operations/s", "p50 ms", "p99 ms", "CPU/op us", "client us", "Anser ops/s ratio", "CPU ratio"
    );
}

/// Prints one row per store. Anser must be first; later rows show Anser's results relative to theirs.
pub fn print(workload: &str, rows: &[(&str, Measurement)]) {
    println!("{workload}");
    let (_, anser) = rows[0];
    for (place, (name, row)) in rows.iter().enumerate() {
        print!(
            "  {name:<20}{:>12.0}{:>9.2}{:>9.2}{:>11.1}{:>11.1}",
            row.per_second,
            row.p50_us / 1e3,
            row.p99_us / 1e3,
            row.servers_us,
            row.client_us,
        );
        if place > 0 {
            print!("{:>20}", ratio(anser.per_second, row.per_second));
            print!("{:>12}", ratio(anser.servers_us, row.servers_us));
        }
        println!();
    }
}

/// Formats a ratio, or `-` if the divisor is zero: a short turn may use less than one tick of CPU time.
fn ratio(ours: f64, theirs: f64) -> String {
    if theirs > 0.0 { format!("{:.2}", ours / theirs) } else { "-".into() }
}
