//! Benchmark workloads: chooses the next operation and its key.
//!
//! Source: Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010).

use super::zipfian::{Zipfian, scramble};
use fastrand::Rng;
use std::sync::atomic::{AtomicU64, Ordering};

/// A mix of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum BenchWorkload {
    /// 100 % puts
    Put,
    /// 100 % gets
    Get,
    /// YCSB A: 50 % gets, 50 % puts
    A,
    /// YCSB B: 95 % gets, 5 % puts
    B,
    /// YCSB C: 100 % gets
    C,
    /// YCSB D: 95 % gets of recent keys, 5 % inserts
    D,
    /// YCSB E: ordered scans (not supported)
    E,
    /// YCSB F: 50 % gets, 50 % read-modify-writes
    F,
}

/// The probability distribution of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Distribution {
    /// All keys are equally likely
    Uniform,
    /// A few keys are hot
    Zipfian,
    /// The newest keys are hot
    Latest,
}

/// One kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BenchOp {
    /// Overwrites an existing key.
    Put,
    /// Reads a key.
    Get,
    /// Writes a new key.
    Insert,
    /// Reads a key, then writes it with the context of that read.
    ReadModifyWrite,
}

impl BenchOp {
    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            BenchOp::Put => "put",
            BenchOp::Get => "get",
            BenchOp::Insert => "insert",
            BenchOp::ReadModifyWrite => "read_modify_write",
        }
    }
}

impl BenchWorkload {
    /// The workload's default key distribution.
    pub fn distribution(self) -> Distribution {
        match self {
            BenchWorkload::Put | BenchWorkload::Get => Distribution::Uniform,
            BenchWorkload::A | BenchWorkload::B | BenchWorkload::C | BenchWorkload::E | BenchWorkload::F => {
                Distribution::Zipfian
            }
            BenchWorkload::D => Distribution::Latest,
        }
    }

    /// Maps a random number from 0 to 99 to an operation.
    pub fn op(self, percent: u8) -> BenchOp {
        let (gets, other) = match self {
            BenchWorkload::Put => (0, BenchOp::Put),
            BenchWorkload::Get | BenchWorkload::C | BenchWorkload::E => (100, BenchOp::Get),
            BenchWorkload::A => (50, BenchOp::Put),
            BenchWorkload::B => (95, BenchOp::Put),
            BenchWorkload::D => (95, BenchOp::Insert),
            BenchWorkload::F => (50, BenchOp::ReadModifyWrite),
        };
        if percent < gets { BenchOp::Get } else { other }
    }
}

/// Chooses key numbers according to a distribution.
#[derive(Debug)]
pub struct KeyChooser {
    distribution: Distribution,
    keys: AtomicU64,
    zipfian: Zipfian,
}

impl KeyChooser {
    /// A chooser over the keys `0..keys`.
    pub fn new(distribution: Distribution, keys: u64) -> KeyChooser {
        KeyChooser { distribution, keys: AtomicU64::new(keys), zipfian: Zipfian::new(keys) }
    }

    /// The next operation's key.
    pub fn choose(&self, random: &mut Rng) -> u64 {
        let keys = self.keys.load(Ordering::Relaxed).max(1);
        match self.distribution {
            Distribution::Uniform => random.u64(..keys),
            Distribution::Zipfian => scramble(self.zipfian.rank(random.f64())) % keys,
            Distribution::Latest => keys - 1 - self.zipfian.rank(random.f64()).min(keys - 1),
        }
    }

    /// Allocates the next unused key.
    pub fn insert(&self) -> u64 {
        self.keys.fetch_add(1, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(workload: BenchWorkload, op: BenchOp) -> usize {
        (0..100).filter(|percent| workload.op(*percent) == op).count()
    }

    #[test]
    fn mixes_match_ycsb() {
        for (workload, op, percent) in [
            (BenchWorkload::Put, BenchOp::Put, 100),
            (BenchWorkload::Get, BenchOp::Get, 100),
            (BenchWorkload::A, BenchOp::Get, 50),
            (BenchWorkload::A, BenchOp::Put, 50),
            (BenchWorkload::B, BenchOp::Get, 95),
            (BenchWorkload::B, BenchOp::Put, 5),
            (BenchWorkload::C, BenchOp::Get, 100),
            (BenchWorkload::D, BenchOp::Get, 95),
            (BenchWorkload::D, BenchOp::Insert, 5),
            (BenchWorkload::F, BenchOp::ReadModifyWrite, 50),
        ] {
            assert_eq!(share(workload, op), percent, "{workload:?} {op:?}");
        }
    }

    fn counts(distribution: Distribution, keys: u64, draws: u64) -> Vec<u64> {
        let chooser = KeyChooser::new(distribution, keys);
        let mut random = Rng::with_seed(7);
        let mut counts = vec![0; keys as usize];
        for _ in 0..draws {
            counts[chooser.choose(&mut random) as usize] += 1;
        }
        counts
    }

    #[test]
    fn uniform_choices_are_even() {
        let counts = counts(Distribution::Uniform, 100, 100_000);
        assert!(counts.iter().all(|count| (800..1200).contains(count)), "{counts:?}");
    }

    #[test]
    fn zipfian_is_skewed_and_latest_prefers_new_keys() {
        let mut zipfian = counts(Distribution::Zipfian, 1000, 100_000);
        zipfian.sort_unstable();
        assert!(zipfian[999] > 10_000, "{}", zipfian[999]);
        let latest = counts(Distribution::Latest, 1000, 100_000);
        assert!(latest[999] > 10_000 && latest[999] > 10 * latest[900], "{latest:?}");
    }

    #[test]
    fn tiny_key_counts_work() {
        for distribution in [Distribution::Uniform, Distribution::Zipfian, Distribution::Latest] {
            for keys in [1, 2, 3] {
                assert_eq!(counts(distribution, keys, 1000).iter().sum::<u64>(), 1000);
            }
        }
    }

    #[test]
    fn inserted_keys_are_chosen() {
        let chooser = KeyChooser::new(Distribution::Latest, 10);
        assert_eq!(chooser.insert(), 10);
        let mut random = Rng::with_seed(1);
        assert!((0..100).any(|_| chooser.choose(&mut random) == 10));
    }
}
