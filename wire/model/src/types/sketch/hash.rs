//! The hash of a sketch's elements: Appleby's MurmurHash64A, with the seed that Redis uses.
//!
//! It is part of the format, and must never change.

const SEED: u64 = 0xadc8_3b19;
const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;

pub(super) fn murmur64a(element: &[u8]) -> u64 {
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
