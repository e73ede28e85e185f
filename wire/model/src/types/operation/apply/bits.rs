//! Ranges and bits of a string. Bit 0 is the most significant bit of the first byte.

use super::{signed, size};
use crate::types::operation::BitRange;
use core::ops::Range;

/// Long ranges are read in words, since one request can read a whole string hundreds of times in one step.
const WORD_BITS: usize = 64;

/// The bit at an offset; `None` past the end.
pub(super) fn get(bytes: &[u8], offset: u64) -> Option<bool> {
    bytes.get(size(offset / 8)).map(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

/// The offsets from `start` to `end` in a string of `length` units.
pub(super) fn substring(start: i64, end: i64, length: usize) -> Range<usize> {
    if end < start && start < 0 { 0..0 } else { clamp(start, end, length) }
}

/// Unlike in a list, an end before the string selects the first unit.
fn clamp(start: i64, end: i64, length: usize) -> Range<usize> {
    let resolve =
        |offset: i64| size(if offset < 0 { offset + signed(length) } else { offset }.max(0).unsigned_abs());
    let start = resolve(start);
    let end = resolve(end).saturating_add(1).min(length);
    if start < end { start..end } else { 0..0 }
}

pub(super) fn count(bytes: &[u8], range: BitRange) -> u64 {
    let offsets = offsets(bytes, range, substring);
    let (start, words) = whole_words(bytes, &offsets);
    let end = start + words.len() * WORD_BITS;
    let edges = masked(bytes, offsets.start..start).chain(masked(bytes, end..offsets.end));
    let in_edges: u64 = edges.map(|(_, byte, mask)| u64::from((byte & mask).count_ones())).sum();
    let in_words: u64 = words.iter().map(|word| u64::from(u64::from_ne_bytes(*word).count_ones())).sum();
    in_edges + in_words
}

/// The offset of the first bit with a value. A range without an end continues with zeros.
pub(super) fn find(bytes: &[u8], bit: bool, range: BitRange) -> Option<usize> {
    let offsets = offsets(bytes, range, clamp);
    let padding = (!bit && range.end.is_none() && !offsets.is_empty()).then_some(offsets.end);
    let first_match = |(index, byte, mask): (usize, u8, u8)| {
        let matches = mask & if bit { byte } else { !byte };
        (matches != 0).then(|| index * 8 + matches.leading_zeros() as usize)
    };
    let (start, words) = whole_words(bytes, &offsets);
    let without_match = if bit { 0 } else { u64::MAX };
    let skipped = words.iter().take_while(|word| u64::from_ne_bytes(**word) == without_match).count();
    let rest = masked(bytes, start + skipped * WORD_BITS..offsets.end);
    masked(bytes, offsets.start..start).chain(rest).find_map(first_match).or(padding)
}

/// The words that lie entirely within the bit offsets, and the offset at which they start.
fn whole_words<'a>(bytes: &'a [u8], offsets: &Range<usize>) -> (usize, &'a [[u8; 8]]) {
    let first = offsets.start.div_ceil(WORD_BITS);
    match bytes.as_chunks().0.get(first..offsets.end / WORD_BITS) {
        Some(words) => (first * WORD_BITS, words),
        None => (offsets.end, &[]),
    }
}

/// The bit offsets of a range.
fn offsets(bytes: &[u8], range: BitRange, resolve: fn(i64, i64, usize) -> Range<usize>) -> Range<usize> {
    let unit_bits = if range.is_in_bits { 1 } else { 8 };
    let units = resolve(range.start, range.end.unwrap_or(-1), bytes.len().saturating_mul(8 / unit_bits));
    units.start * unit_bits..units.end * unit_bits
}

/// Each byte that overlaps the bit offsets: its index, its value, and the mask of its bits in the range.
fn masked(bytes: &[u8], offsets: Range<usize>) -> impl Iterator<Item = (usize, u8, u8)> {
    let overlapping = bytes.iter().enumerate().take(offsets.end.div_ceil(8)).skip(offsets.start / 8);
    overlapping.map(move |(index, byte)| {
        let before = offsets.start.saturating_sub(index * 8);
        let after = (index * 8 + 8).saturating_sub(offsets.end);
        (index, *byte, (0xff >> before) & (0xff << after))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_single_bits_agree_for_every_range() {
        let mut bytes = [0; 35];
        bytes[9..27].fill(0xff);
        bytes[1] = 0b0010_0100;
        bytes[34] = 1;
        let length = bytes.len() * 8;
        for start in 0..length {
            for end in start..length {
                let range = BitRange { start: signed(start), end: Some(signed(end)), is_in_bits: true };
                let with = |bit| (start..=end).filter(move |offset| get(&bytes, *offset as u64) == Some(bit));
                assert_eq!(count(&bytes, range), with(true).count() as u64, "{start} to {end}");
                for bit in [false, true] {
                    assert_eq!(find(&bytes, bit, range), with(bit).next(), "{start} to {end}");
                }
            }
        }
    }
}
