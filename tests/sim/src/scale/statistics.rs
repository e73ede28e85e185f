//! Percentiles, confidence bounds, and the CPU time of a thread.

/// The nearest-rank percentile.
pub fn percentile(samples: &[f64], percent: usize) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() * percent).div_ceil(100).max(1) - 1]
}

/// The mean of the Poisson distribution under which at most `observed` events have the probability `risk`.
pub fn poisson_upper_bound(observed: usize, risk: f64) -> f64 {
    let at_most = |mean: f64| {
        // In logarithms, since the factors of a term overflow.
        let mut term = -mean;
        let mut sum = term.exp();
        for events in 1..=observed {
            term += (mean / events as f64).ln();
            sum += term.exp();
        }
        sum
    };
    let mut low = 0.0;
    let mut high = 2.0 * observed as f64 + 50.0;
    for _ in 0..50 {
        let middle = f64::midpoint(low, high);
        if at_most(middle) > risk { low = middle } else { high = middle }
    }
    high
}

/// The CPU time that this thread has used, in nanoseconds. Only Linux reports it.
pub struct ThreadTime(Option<u64>);

impl ThreadTime {
    pub fn now() -> ThreadTime {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        ThreadTime(text.split_whitespace().next().and_then(|ns| ns.parse().ok()))
    }

    pub fn elapsed_us(&self) -> Option<f64> {
        Some((ThreadTime::now().0? - self.0?) as f64 / 1000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_and_percentiles_match_the_tables() {
        for (observed, bound) in [(0, 3.689), (1, 5.572), (10, 18.39), (1000, 1063.95)] {
            assert!((poisson_upper_bound(observed, 0.025) - bound).abs() < 0.01, "{observed}");
        }
        let samples: Vec<f64> = (1..=200).rev().map(f64::from).collect();
        assert_eq!([50, 99, 100].map(|percent| percentile(&samples, percent)), [100.0, 198.0, 200.0]);
    }
}
