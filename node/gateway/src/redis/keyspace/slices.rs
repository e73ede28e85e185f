//! Divides a group that is too wide for one reply of `SCAN` among several calls.
//!
//! A cursor is a number, and has no room for a key. A group's keys are therefore divided into *slices* by
//! their hash, and a cursor names the first slice that is left. Each call reads the whole group, and returns
//! as many slices as fit. Not a table of keys behind the cursors, since a cursor must be valid on every node;
//! and not a count of the returned keys, since clients delete keys while they scan.
//!
//! Invariant: a key's slice never changes, so it is returned exactly once.

use crate::cause::Cause;
use crate::store::StoreError;
use anser_model::group::leading_group;
use bytes::Bytes;

/// An offset has a partition of at most 15 bits, and a position of 32.
const OFFSET_BITS: u32 = 47;
/// The remaining bits of the 53 that a JavaScript client holds exactly.
const SLICE_BITS: u32 = 6;
const SLICES: u32 = 1 << SLICE_BITS;
/// Most keys of one group in a reply.
const KEYS_MAX: usize = 100_000;
/// Their greatest total size.
const BYTES_MAX: usize = 16 << 20;
/// Most bytes of a group's name in an error.
const SHOWN_BYTES_MAX: usize = 100;

/// The place at which a `SCAN` continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SliceCursor {
    /// The offset of a [`Walk`](crate::store::Walk).
    pub offset: u64,
    /// The first slice at that offset that has not been returned.
    pub slice: u32,
}

/// The matches at a cursor's offset that fit one reply.
pub(super) struct Slices {
    start: SliceCursor,
    /// The first slice that is left to the next call.
    end: u32,
    keys: Vec<Bytes>,
    bytes: usize,
}

impl SliceCursor {
    /// A number that is too large for a cursor is an offset beyond the end.
    pub fn decode(number: u64) -> SliceCursor {
        match u32::try_from(number >> OFFSET_BITS) {
            Ok(slice) if slice < SLICES => SliceCursor { offset: number % (1 << OFFSET_BITS), slice },
            _ => SliceCursor { offset: number, slice: 0 },
        }
    }

    pub fn encode(self) -> u64 {
        u64::from(self.slice) << OFFSET_BITS | self.offset
    }
}

impl Slices {
    pub fn new(start: SliceCursor) -> Slices {
        Slices { start, end: SLICES, keys: Vec::new(), bytes: 0 }
    }

    /// Adds a key if its slice is selected, and gives up the last slices while there are too many keys.
    pub fn add(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if !(self.start.slice..self.end).contains(&slice_of(key)) {
            return Ok(());
        }
        // A copy, so that the key does not keep its whole page in memory.
        self.keys.push(Bytes::copy_from_slice(key));
        self.bytes += key.len();
        while self.keys.len() > KEYS_MAX || self.bytes > BYTES_MAX {
            if self.end == self.start.slice + 1 {
                return Err(too_wide(key));
            }
            self.end -= 1;
            self.keys.retain(|key| slice_of(key) < self.end);
            self.bytes = self.keys.iter().map(Bytes::len).sum();
        }
        Ok(())
    }

    /// The cursor of the slices that did not fit, if there are any.
    pub fn rest(&self) -> Option<SliceCursor> {
        (self.end < SLICES).then_some(SliceCursor { slice: self.end, ..self.start })
    }

    /// The size of the keys.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn into_keys(self) -> Vec<Bytes> {
        self.keys
    }
}

/// All releases must agree on this.
fn slice_of(key: &[u8]) -> u32 {
    crc32c::crc32c(key) >> (u32::BITS - SLICE_BITS)
}

fn too_wide(key: &[u8]) -> StoreError {
    let group = leading_group(key).unwrap_or(key);
    let shown = group.get(..SHOWN_BYTES_MAX).unwrap_or(group).escape_ascii();
    let why = format!(
        "the group {shown} has too many matching keys for SCAN; list it with `anser range`, or delete it with \
         `anser del --group`"
    );
    StoreError::Refused(Cause::Limit, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_and_slice_are_golden() {
        let last = SliceCursor { offset: (32_768 << 32) - 1, slice: SLICES - 1 };
        assert_eq!(last.encode(), (1 << 53) - 1);
        assert_eq!(SliceCursor::decode(last.encode()), last);
        assert_eq!(SliceCursor::decode(7 << 32), SliceCursor { offset: 7 << 32, slice: 0 });
        assert_eq!(SliceCursor::decode(1 << 53), SliceCursor { offset: 1 << 53, slice: 0 });
        assert_eq!(slice_of(b"123456789"), 56);
    }

    #[test]
    fn slice_that_exceeds_a_reply_is_an_error_that_names_its_group() {
        let key = [&b"{big\r\n}"[..], &[b'k'; 16_000]].concat();
        let mut slices = Slices::new(SliceCursor { offset: 0, slice: slice_of(&key) });
        slices.end = slice_of(&key) + 2;
        let error = (0..2000).find_map(|_| slices.add(&key).err()).unwrap().to_string();
        assert!(error.starts_with(r"the group {big\r\n} has too many"), "{error}");
    }
}
