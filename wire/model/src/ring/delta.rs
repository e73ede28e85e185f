//! The difference between two encoded ring records, which is sent instead of a large record.
//!
//! A delta works on bytes, not on fields, so it needs no change when the record gets a new format. As in
//! rsync, blocks of the old encoding are looked up at every offset of the new one.
//!
//! Invariant: applying a delta yields exactly the encoding that it was made for, or nothing.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The shortest run of equal bytes that is found.
const BLOCK_BYTES: usize = 32;
/// A delta copies at most this many times the size of the old encoding, which bounds the receiver's memory.
const COPIES_MAX: usize = 4;

/// Instructions that turn one encoded record into another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordDelta {
    /// The BLAKE3 hash of the result.
    hash: [u8; 32],
    pieces: Vec<Piece>,
}

/// New bytes, followed by a range of the old encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Piece {
    literal: Bytes,
    offset: usize,
    length: usize,
}

impl RecordDelta {
    /// The delta that turns `old` into `new`.
    pub fn between(old: &[u8], new: &Bytes) -> RecordDelta {
        let blocks = old.chunks_exact(BLOCK_BYTES).enumerate().rev();
        let blocks: BTreeMap<&[u8], usize> = blocks.map(|(nth, block)| (block, nth * BLOCK_BYTES)).collect();
        let mut budget = old.len().saturating_mul(COPIES_MAX);
        let mut pieces = Vec::new();
        // `new` is covered up to `done`. `resume` is the end of the last copied range of `old`.
        let mut done = 0;
        let mut at = 0;
        let mut resume = 0;
        while let Some(block) = new.get(at..at + BLOCK_BYTES)
            && budget >= BLOCK_BYTES
        {
            // Most edits overwrite bytes in place. The index would find only the first of equal blocks.
            let in_place = resume + (at - done);
            let is_in_place = old.get(in_place..in_place + BLOCK_BYTES) == Some(block);
            let Some(offset) = is_in_place.then_some(in_place).or_else(|| blocks.get(block).copied()) else {
                at += 1;
                continue;
            };
            let pairs = old.iter().skip(offset).zip(new.iter().skip(at));
            let length = pairs.take(budget).take_while(|(old, new)| old == new).count();
            pieces.push(Piece { literal: new.slice(done..at), offset, length });
            at += length;
            done = at;
            resume = offset + length;
            budget -= length;
        }
        pieces.push(Piece { literal: new.slice(done..), offset: 0, length: 0 });
        RecordDelta { hash: *blake3::hash(new).as_bytes(), pieces }
    }

    /// The new encoding. `None` if the delta is malformed, or was made for another `old`.
    pub fn apply(&self, old: &[u8]) -> Option<Bytes> {
        let mut budget = old.len().saturating_mul(COPIES_MAX);
        let mut new = Vec::with_capacity(old.len());
        for Piece { literal, offset, length } in &self.pieces {
            budget = budget.checked_sub(*length)?;
            new.extend_from_slice(literal);
            new.extend_from_slice(old.get(*offset..offset.checked_add(*length)?)?);
        }
        (*blake3::hash(&new).as_bytes() == self.hash).then(|| new.into())
    }

    /// An upper bound of the encoded size.
    pub fn size_bytes(&self) -> usize {
        // Each of a piece's three numbers takes at most five bytes, as does the number of pieces.
        self.hash.len() + 5 + self.pieces.iter().map(|piece| piece.literal.len() + 15).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::mix64;

    fn noise(seed: u64, length: u64) -> Vec<u8> {
        (0..length).map(|at| mix64(seed << 32 | at).to_le_bytes()[0]).collect()
    }

    fn round_trip(old: &[u8], new: &[u8]) -> usize {
        let delta = RecordDelta::between(old, &Bytes::copy_from_slice(new));
        assert_eq!(delta.apply(old).as_deref(), Some(new));
        assert!(postcard::to_allocvec(&delta).unwrap().len() <= delta.size_bytes());
        delta.size_bytes()
    }

    #[test]
    fn size_follows_the_edits_and_not_the_record() {
        // Like a placement: varied replica sets, then a long run of equal epochs.
        let old = [noise(1, 20_000), [1].repeat(20_000), noise(2, 1000)].concat();
        for seed in 0..50 {
            let mut new = old.clone();
            for edit in 0..5 {
                let draw = mix64(seed * 5 + edit);
                let at = draw as usize % (new.len() - 10);
                new.splice(at..at + (draw >> 40) as usize % 4, noise(draw >> 33, (draw >> 50) % 4));
            }
            assert!(round_trip(&old, &new) < 600, "seed {seed}");
        }
    }

    #[test]
    fn any_pair_round_trips() {
        let short = noise(3, 100);
        let inputs = [Vec::new(), noise(4, 31), short.repeat(9), noise(5, 999), [0].repeat(500), short];
        for (old, new) in inputs.iter().flat_map(|old| inputs.iter().map(move |new| (old, new))) {
            round_trip(old, new);
        }
    }

    #[test]
    fn wrong_base_and_malformed_deltas_yield_nothing() {
        let old = noise(6, 200);
        let delta = RecordDelta::between(&old, &Bytes::from([&b"new"[..], &old].concat()));
        assert_eq!(delta.apply(&noise(7, 200)), None);
        assert_eq!(delta.apply(&old[..100]), None);
        let copying = |offset, length, times| RecordDelta {
            hash: *blake3::hash(&old.repeat(times)).as_bytes(),
            pieces: alloc::vec![Piece { literal: Bytes::new(), offset, length }; times],
        };
        assert!(copying(0, 200, COPIES_MAX).apply(&old).is_some());
        assert_eq!(copying(0, 200, COPIES_MAX + 1).apply(&old), None);
        assert_eq!(copying(usize::MAX, 200, 1).apply(&old), None);
    }
}
