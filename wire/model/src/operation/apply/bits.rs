//! Ranges and bits of a string. Bit 0 is the most significant bit of the first byte.

use super::{signed, size};
use crate::operation::BitRange;
use core::ops::Range;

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
    masked(bytes, offsets(bytes, range, substring))
        .map(|(_, byte, mask)| u64::from((byte & mask).count_ones()))
        .sum()
}

/// The offset of the first bit with a value. A range without an end continues with zeros.
pub(super) fn find(bytes: &[u8], bit: bool, range: BitRange) -> Option<usize> {
    let offsets = offsets(bytes, range, clamp);
    let padding = (!bit && range.end.is_none() && !offsets.is_empty()).then_some(offsets.end);
    let first_match = |(index, byte, mask): (usize, u8, u8)| {
        let matches = mask & if bit { byte } else { !byte };
        (matches != 0).then(|| index * 8 + matches.leading_zeros() as usize)
    };
    masked(bytes, offsets).find_map(first_match).or(padding)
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
