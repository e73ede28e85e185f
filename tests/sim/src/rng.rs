//! Seeded randomness. Each component has its own generator, so that skipping one fault changes as little as
//! possible of the rest of a run.

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub struct SimRng(fastrand::Rng);

impl SimRng {
    /// Creates the generator of the component named `part`. Changing a name changes the runs.
    pub fn new(seed: u64, part: &str) -> SimRng {
        SimRng(fastrand::Rng::with_seed(xxhash_rust::xxh3::xxh3_64_with_seed(part.as_bytes(), seed)))
    }

    /// A uniformly random `u64`.
    pub fn u64(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// A uniformly random `u128`.
    pub fn u128(&mut self) -> u128 {
        self.0.u128(..)
    }

    /// A number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.0.u64(..bound) }
    }

    /// A number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// A number in `0.0..1.0`.
    pub fn fraction(&mut self) -> f64 {
        self.0.f64()
    }

    /// An index into a slice of length `len`, or 0 if `len` is 0.
    pub fn index(&mut self, len: usize) -> usize {
        self.0.usize(..len.max(1))
    }

    /// Returns `true` with a probability of `per_million` in a million.
    pub fn chance(&mut self, per_million: u64) -> bool {
        per_million > 0 && self.0.u64(..1_000_000) < per_million
    }

    /// An exponentially distributed delay with the given mean, at least 1.
    pub fn wait(&mut self, mean: u64) -> u64 {
        let drawn = -(1.0 - self.0.f64()).ln() * mean as f64;
        (drawn as u64).max(1)
    }

    /// Shuffles a slice.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        self.0.shuffle(items);
    }
}
