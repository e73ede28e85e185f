//! YCSB's Zipfian distribution of keys. It is public for `benches/peers`.
//!
//! Source: Gray et al., "Quickly Generating Billion-Record Synthetic Databases" (1994).

/// Skew of the Zipfian distribution, as in YCSB.
const ZIPFIAN_THETA: f64 = 0.99;
/// Terms of the Zipfian normalization constant that are summed one by one.
const ZETA_TERMS_MAX: u64 = 10_000;

/// A Zipfian generator of ranks; rank 0 is the most likely.
#[derive(Clone, Copy, Debug)]
pub struct Zipfian {
    ranks: f64,
    zeta: f64,
    eta: f64,
    alpha: f64,
}

impl Zipfian {
    /// A generator of the ranks `0..ranks`.
    pub fn new(ranks: u64) -> Zipfian {
        let zeta = zeta_of(ranks);
        let ranks = ranks.max(2) as f64;
        let eta = (1.0 - (2.0 / ranks).powf(1.0 - ZIPFIAN_THETA)) / (1.0 - zeta_of(2) / zeta);
        Zipfian { ranks, zeta, eta, alpha: 1.0 / (1.0 - ZIPFIAN_THETA) }
    }

    /// Maps a uniform number from 0 to 1 to a rank.
    pub fn rank(&self, uniform: f64) -> u64 {
        let scaled = uniform * self.zeta;
        if scaled < 1.0 {
            return 0;
        }
        if scaled < 1.0 + 0.5_f64.powf(ZIPFIAN_THETA) {
            return 1;
        }
        let rank = self.ranks * (self.eta * uniform - self.eta + 1.0).powf(self.alpha);
        rank.min(self.ranks - 1.0) as u64
    }
}

/// The sum of `rank^-theta` over `1..=ranks`. The tail is a midpoint integral, so the time does not grow with
/// `ranks`.
fn zeta_of(ranks: u64) -> f64 {
    let summed = ranks.min(ZETA_TERMS_MAX);
    let head: f64 = (1..=summed).map(|rank| (rank as f64).powf(-ZIPFIAN_THETA)).sum();
    let integral = |rank: u64| (rank as f64 + 0.5).powf(1.0 - ZIPFIAN_THETA) / (1.0 - ZIPFIAN_THETA);
    head + (integral(ranks) - integral(summed))
}

/// Hashes a rank (FNV-1a), so that hot keys are not adjacent.
pub fn scramble(rank: u64) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    rank.to_le_bytes().into_iter().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    #[test]
    fn zeta_matches_the_exact_sum_and_handles_any_key_count() {
        use super::{ZETA_TERMS_MAX, ZIPFIAN_THETA, zeta_of};
        for ranks in [1, 2, ZETA_TERMS_MAX + 1, 1_000_000] {
            let exact: f64 = (1..=ranks).map(|rank| (rank as f64).powf(-ZIPFIAN_THETA)).sum();
            assert!((zeta_of(ranks) - exact).abs() < 1e-8, "{ranks}");
        }
        assert!(zeta_of(u64::MAX).is_finite());
    }
}
