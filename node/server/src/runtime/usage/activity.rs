//! Sums, rates and quantiles of the requests in latency buckets.
//!
//! Quantiles are taken from the summed buckets, since those of the members cannot be averaged.

use anser_proto::usage::{Activity, LATENCY_BOUNDS_US, LatencyBuckets};

pub(crate) const SECONDS_PER_HOUR: f64 = 3600.0;

/// Converts a reported rate.
pub(crate) fn per_second(per_hour: u64) -> f64 {
    per_hour as f64 / SECONDS_PER_HOUR
}

pub(super) fn add(sum: &mut Activity, part: &Activity) {
    for (sum, part) in sum.latency.iter_mut().zip(&part.latency) {
        add_buckets(sum, part);
    }
    sum.errors = sum.errors.saturating_add(part.errors);
}

fn add_buckets(sum: &mut LatencyBuckets, part: &LatencyBuckets) {
    for (sum, part) in sum.iter_mut().zip(part) {
        *sum = sum.saturating_add(*part);
    }
}

/// The buckets of all operations together.
pub(crate) fn of_all_operations(activity: &Activity) -> LatencyBuckets {
    let mut sum = LatencyBuckets::default();
    for part in &activity.latency {
        add_buckets(&mut sum, part);
    }
    sum
}

pub(crate) fn total(buckets: &LatencyBuckets) -> u64 {
    buckets.iter().copied().fold(0, u64::saturating_add)
}

/// Interpolates within a bucket, as Prometheus does. `None` without requests.
pub(crate) fn quantile_us(buckets: &LatencyBuckets, fraction: f64) -> Option<u32> {
    let mut rank = fraction * total(buckets) as f64;
    if rank <= 0.0 {
        return None;
    }
    let mut lower = 0;
    for (count, upper) in buckets.iter().map(|count| *count as f64).zip(LATENCY_BOUNDS_US) {
        if count >= rank {
            return Some(lower + (f64::from(upper - lower) * rank / count).round() as u32);
        }
        rank -= count;
        lower = upper;
    }
    Some(lower)
}
