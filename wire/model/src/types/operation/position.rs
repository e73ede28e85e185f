//! The names of list items, whose byte order is the order of the list.
//!
//! A position is a path of steps, as in Weiss, Urso and Molli, "Logoot" (2009). Each step is an index and the
//! tag of the command that created it, so concurrent commands never create the same position.
//!
//! ```text
//! (0x80 + n, or 0x7f - n if the index is negative | the n low bytes of the index | tag 8)+     big-endian
//! ```
//!
//! A push takes one step. A run of insertions on one side of an item adds at most one more. Only insertions
//! that keep splitting the newest gap lengthen the path, by one step in 25, up to the collection's size
//! limit. Items are not renumbered, since that would restore an item that was removed concurrently.

use crate::encoding::ByteReader;
use alloc::vec::Vec;
use bytes::Bytes;

/// The distance between consecutive indices below the top level, which later insertions halve.
const NESTED_SPACING: i64 = 1 << 24;
pub(super) const STEP_BYTES_MAX: usize = 1 + 8 + 8;
/// A name that follows every position.
pub(super) const AFTER_ALL: &[u8] = &[u8::MAX];

/// A position of one step.
pub(super) fn top_level(index: i64, tag: u64) -> Bytes {
    extend(&[], index, tag)
}

/// A new position between two neighbours; `None` stands for an end of the list. Fails if a neighbour is
/// malformed or the indices are exhausted.
pub(super) fn between(left: Option<&[u8]>, right: Option<&[u8]>, tag: u64) -> Option<Bytes> {
    let path = left.unwrap_or_default();
    let mut left = ByteReader::new(path);
    let mut right = ByteReader::new(right.unwrap_or_default());
    loop {
        let prefix = path.strip_suffix(left.rest())?;
        let spacing = if prefix.is_empty() { 1 } else { NESTED_SPACING };
        let index = match (next_step(&mut left)?, next_step(&mut right)?) {
            (None, None) => 0,
            (Some((low, _)), None) => low.checked_add(spacing)?,
            (None, Some((high, _))) => high.checked_sub(spacing)?,
            (Some((low, _)), Some((high, _))) if low.abs_diff(high) > 1 => low.midpoint(high),
            (Some(low), Some(high)) => {
                if low != high {
                    // Every extension of the left path precedes the right neighbour.
                    right = ByteReader::new(&[]);
                }
                continue;
            }
        };
        return Some(extend(prefix, index, tag));
    }
}

fn extend(prefix: &[u8], index: i64, tag: u64) -> Bytes {
    let magnitude = if index < 0 { !index } else { index };
    let length = 8 - (magnitude.leading_zeros() / 8) as u8;
    let mut out = Vec::with_capacity(prefix.len() + STEP_BYTES_MAX);
    out.extend_from_slice(prefix);
    out.push(if index < 0 { 0x7f - length } else { 0x80 + length });
    out.extend(index.to_be_bytes().into_iter().skip(usize::from(8 - length)));
    out.extend_from_slice(&tag.to_be_bytes());
    out.into()
}

/// The next index and tag. The inner `None` is the end of the path.
fn next_step(reader: &mut ByteReader<'_>) -> Option<Option<(i64, u64)>> {
    let (sign, length) = match reader.byte() {
        None => return Some(None),
        Some(first @ 0x77..=0x7f) => (-1, 0x7f - first),
        Some(first @ 0x80..=0x88) => (0, first - 0x80),
        Some(_) => return None,
    };
    let index =
        reader.take(length.into())?.iter().fold(sign, |index: i64, byte| index << 8 | i64::from(*byte));
    Some(Some((index, u64::from_be_bytes(reader.array()?))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn insert(list: &mut Vec<Bytes>, at: usize, tag: u64) {
        let left = at.checked_sub(1).map(|at| &list[at][..]);
        let right = list.get(at).map(|it| &it[..]);
        let position = between(left, right, tag).unwrap();
        assert!(left < Some(&position) && right.is_none_or(|right| position < right));
        list.insert(at, position);
    }

    #[test]
    fn positions_have_their_golden_bytes() {
        let tag = u64::from_be_bytes(*b"the tag!");
        assert_eq!(top_level(0, tag), &b"\x80the tag!"[..]);
        assert_eq!(top_level(258, tag), &b"\x82\x01\x02the tag!"[..]);
        assert_eq!(top_level(-2, tag), &b"\x7e\xfethe tag!"[..]);
        assert_eq!(between(Some(&top_level(i64::MAX, tag)), None, tag), None);
        assert_eq!(between(Some(b"malformed"), None, tag), None);
    }

    #[test]
    fn repeated_insertions_keep_positions_short() {
        let longest = |at: fn(usize) -> usize| {
            let mut list = vec![top_level(0, 0), top_level(1, 0)];
            (2..1_000).for_each(|length| insert(&mut list, at(length), length as u64));
            list.iter().map(Bytes::len).max().unwrap()
        };
        assert_eq!([longest(|_| 0), longest(|length| length)], [11, 11]);
        assert_eq!([longest(|_| 1), longest(|length| length - 1)], [23, 23]);
        assert!(longest(|length| length / 2) < 500);
    }

    proptest! {
        #[test]
        fn byte_order_is_index_order(left: i64, right: i64, shift in 0..64) {
            let left = left >> shift;
            let right = right >> shift;
            prop_assert_eq!(top_level(left, 1).cmp(&top_level(right, 1)), left.cmp(&right));
        }

        #[test]
        fn concurrent_insertions_are_distinct_and_leave_gaps(places: Vec<(usize, u64)>) {
            let mut list = Vec::new();
            for (place, tag) in places {
                let at = place % (list.len() + 1);
                let mut concurrent = list.clone();
                insert(&mut list, at, tag);
                insert(&mut concurrent, at, !tag);
                prop_assert_ne!(&list[at], &concurrent[at]);
                list.push(concurrent.remove(at));
                list.sort();
            }
        }
    }
}
