//! HyperLogLog sketches, which estimate the number of distinct elements that were added to them.
//!
//! Source: Flajolet et al., "HyperLogLog" (2007). An element's hash chooses a *bucket*, which Redis calls a
//! register, and a *rank*. Each bucket keeps its greatest rank, so sketches form a lattice under union.
//!
//! Invariant (I-270): the same elements give the same buckets and the same count as in Redis 7.2, and each
//! reads the strings of the other. Deliberately absent: storing the count, which would make reads write.

mod codec;
mod estimate;

use alloc::vec;
use alloc::vec::Vec;

/// The bits of a hash that choose the bucket.
const INDEX_BITS: u32 = 14;
const BUCKETS: usize = 1 << INDEX_BITS;
/// The remaining bits, which give a rank from 1 to one more than their number.
const RANK_BITS: u32 = u64::BITS - INDEX_BITS;

/// A decoded sketch. The default is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sketch {
    /// The rank of each bucket, below 64; 0 if the bucket is empty.
    ranks: Vec<u8>,
    /// Whether any part came from a dense string. As in Redis, such a sketch never becomes sparse.
    is_dense: bool,
}

/// Why a string could not be decoded as a sketch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSketch {
    /// The header is missing or unknown, or does not fit the string's size.
    #[error("not a sketch")]
    Header,
    /// The runs of a sparse string do not cover the buckets exactly.
    #[error("corrupt sketch")]
    Runs,
}

impl Default for Sketch {
    fn default() -> Sketch {
        Sketch { ranks: vec![0; BUCKETS], is_dense: false }
    }
}

impl Sketch {
    /// Adds an element, and returns whether a bucket changed.
    pub fn insert(&mut self, element: &[u8]) -> bool {
        let (index, rank) = bucket_and_rank(element);
        match self.ranks.get_mut(index) {
            Some(bucket) if *bucket < rank => {
                *bucket = rank;
                true
            }
            _ => false,
        }
    }

    /// Adds all elements of another sketch.
    pub fn merge(&mut self, other: &Sketch) {
        for (mine, theirs) in self.ranks.iter_mut().zip(&other.ranks) {
            *mine = (*mine).max(*theirs);
        }
        self.is_dense |= other.is_dense;
    }

    /// The estimated number of distinct elements, with a standard error of 0.81 %.
    pub fn count(&self) -> i64 {
        estimate::cardinality(&self.ranks)
    }
}

fn bucket_and_rank(element: &[u8]) -> (usize, u8) {
    let hash = murmur64a(element);
    let index = (hash % BUCKETS as u64) as usize;
    let rank = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS) as u8 + 1;
    (index, rank)
}

/// Appleby's MurmurHash64A, with the seed that Redis uses. It is part of the format, and must never change.
fn murmur64a(element: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;

    let multiply = |word: u64| word.wrapping_mul(MULTIPLIER);
    let shift = |word: u64| word ^ (word >> 47);
    let (words, tail) = element.as_chunks::<8>();
    let mut hash = SEED ^ multiply(element.len() as u64);
    for word in words {
        let mixed = multiply(shift(multiply(u64::from_le_bytes(*word))));
        hash = multiply(hash ^ mixed);
    }
    if !tail.is_empty() {
        let word = tail.iter().rfold(0_u64, |word, byte| (word << 8) | u64::from(*byte));
        hash = multiply(hash ^ word);
    }
    shift(multiply(shift(hash)))
}

#[cfg(test)]
mod tests;
