//! I-271: a sketch is the union of the sketches that were written and not removed.
//!
//! It uses neither the product's decoder nor its union. Deliberately absent: the dense encoding, since
//! clients delete their sketches long before they need it.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

const SPARSE_PREFIX: &[u8] = b"HYLL\x01";
const HEADER_BYTES: usize = 16;
const BUCKETS: usize = 16_384;

/// The index and the rank of each bucket that is not empty; `None` for any other string.
fn buckets(string: &[u8]) -> Option<Vec<(usize, usize)>> {
    if !string.starts_with(SPARSE_PREFIX) {
        return None;
    }
    let mut bytes = string.iter().skip(HEADER_BYTES).copied().map(usize::from);
    let mut buckets = Vec::new();
    let mut next = 0;
    while let Some(byte) = bytes.next() {
        let last = match byte / 64 {
            0 => next + byte,
            1 => next + byte % 64 * 256 + bytes.next()?,
            _ => next + byte % 4,
        };
        if byte >= 128 {
            buckets.extend((next..=last).map(|index| (index, byte / 4 % 32 + 1)));
        }
        next = last + 1;
    }
    (next == BUCKETS).then_some(buckets)
}

pub(super) fn is_sketch(string: &[u8]) -> bool {
    buckets(string).is_some()
}

/// Whether `content` is a sketch that includes all of `required`, and has only ranks from `possible`.
pub(super) fn is_union(content: &[u8], required: &[Bytes], possible: &[Bytes]) -> bool {
    let Some(ranks) = buckets(content).map(BTreeMap::from_iter) else { return false };
    let all = |strings: &[Bytes]| -> BTreeSet<(usize, usize)> {
        strings.iter().filter_map(|string| buckets(string)).flatten().collect()
    };
    let written = all(possible);
    all(required).iter().all(|(index, rank)| ranks.get(index) >= Some(rank))
        && ranks.into_iter().all(|bucket| written.contains(&bucket))
}
