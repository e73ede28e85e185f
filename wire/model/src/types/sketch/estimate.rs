//! Estimates the number of elements from the ranks of a sketch.
//!
//! Source: Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017), whose improved raw
//! estimator Redis uses too. The order of the operations decides the rounding, and so must stay.

use super::{BUCKETS, RANK_BITS};
use core::f64::consts::LOG2_E;

/// The bias correction for infinitely many buckets, 1 / (2 ln 2).
const ALPHA: f64 = LOG2_E / 2.0;
/// Further terms of either series are too small to change its sum.
const TERMS_MAX: usize = 64;

/// The estimate, which saturates. Ranks that no hash can give are ignored.
pub(super) fn cardinality(ranks: &[u8]) -> i64 {
    let mut histogram = [0_u32; RANK_BITS as usize + 2];
    for rank in ranks {
        if let Some(count) = histogram.get_mut(usize::from(*rank)) {
            *count += 1;
        }
    }
    let [empty, between @ .., full] = histogram.map(f64::from);
    let buckets = BUCKETS as f64;
    if empty == buckets {
        return 0;
    }
    // The sum of 2^-rank by Horner's rule, with corrections for both ends of the histogram.
    let of_full = buckets * tau(1.0 - full / buckets);
    let of_used = between.iter().rfold(of_full, |sum, count| (sum + count) / 2.0);
    let sum = of_used + buckets * sigma(empty / buckets);
    let estimate = ALPHA * buckets * buckets / sum;
    let whole = estimate as i64;
    whole.saturating_add(i64::from(estimate - whole as f64 >= 0.5))
}

/// The correction for a fraction of empty buckets, which is below 1.
fn sigma(fraction: f64) -> f64 {
    let mut sum = fraction;
    let mut power = fraction;
    let mut weight = 1.0;
    for _ in 0..TERMS_MAX {
        power *= power;
        sum += power * weight;
        weight *= 2.0;
    }
    sum
}

/// The correction for the buckets with the greatest rank, given the fraction of the others.
fn tau(fraction: f64) -> f64 {
    if fraction == 0.0 || fraction == 1.0 {
        return 0.0;
    }
    let mut sum = 1.0 - fraction;
    let mut root = fraction;
    let mut weight = 1.0;
    for _ in 0..TERMS_MAX {
        root = square_root(root);
        weight /= 2.0;
        sum -= (1.0 - root) * (1.0 - root) * weight;
    }
    sum / 3.0
}

/// The correctly rounded root of a number from 2^-14 to 1. `core` has roots only of integers.
fn square_root(number: f64) -> f64 {
    const SCALE: f64 = (1_u64 << 63) as f64;
    let scaled = (number * SCALE * SCALE) as u128;
    let root = scaled.isqrt();
    // The last bit is beyond the precision of the result. It keeps an inexact root from looking like a tie.
    (root | u128::from(root * root != scaled)) as f64 / SCALE
}
