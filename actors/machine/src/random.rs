//! Seeded randomness for machines, which makes every run reproducible.

/// A small, fast pseudorandom generator. Not cryptographically secure.
#[derive(Clone, Debug)]
pub struct Random(fastrand::Rng);

impl Random {
    /// Creates a generator whose output is determined by `seed`.
    pub fn new(seed: u64) -> Random {
        Random(fastrand::Rng::with_seed(seed))
    }

    /// A uniformly distributed number.
    pub fn u64(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// A number less than `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.0.u64(..bound) }
    }

    /// Shuffles a slice in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        self.0.shuffle(items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    #[test]
    fn below_yields_every_number_under_the_bound() {
        let mut random = Random::new(1);
        assert_eq!(random.below(0), 0);
        let seen: BTreeSet<u64> = (0..100).map(|_| random.below(5)).collect();
        assert!(seen.into_iter().eq(0..5));
        let many: BTreeSet<u64> = (0..100).map(|_| random.u64()).collect();
        assert_eq!(many.len(), 100);
    }

    #[test]
    fn shuffle_is_a_permutation() {
        let sorted: Vec<u64> = (0..50).collect();
        let mut items = sorted.clone();
        Random::new(1).shuffle(&mut items);
        assert_ne!(items, sorted);
        items.sort_unstable();
        assert_eq!(items, sorted);
    }
}
