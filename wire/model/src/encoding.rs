//! Primitives for the hand-written binary formats: key states, context tokens and the storage engine's files.
//!
//! Fixed-width integers are little endian. Varints are unsigned LEB128 and are always written in their
//! shortest form. Key states and tokens are also read with the canonical methods, which reject longer forms,
//! so that equal values have equal bytes.

use alloc::vec::Vec;

/// The length of the longest varint.
const VARINT_BYTES_MAX: usize = 10;

/// A bounds-checked reader over a byte slice.
///
/// Every read returns `None` if the input is truncated or invalid. The position is unspecified after that.
#[derive(Clone, Debug)]
pub struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    /// Starts at the first byte of `bytes`.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> ByteReader<'a> {
        ByteReader(bytes)
    }

    /// The unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Reads `count` bytes.
    #[inline]
    pub fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    /// Reads `N` bytes as an array.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    /// Reads one byte.
    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Reads a little-endian `u32`.
    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a varint of up to 10 bytes that fits 64 bits. Accepts forms that are longer than necessary.
    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        self.leb128::<false>()
    }

    /// Like [`ByteReader::varint`], but accepts only the shortest form.
    #[inline]
    pub fn canonical_varint(&mut self) -> Option<u64> {
        self.leb128::<true>()
    }

    #[inline(always)]
    fn leb128<const CANONICAL: bool>(&mut self) -> Option<u64> {
        // Most varints have one byte.
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Some(u64::from(*byte));
        }
        if let Some(([low @ .., high @ 1..0x80], rest)) = self.0.split_first_chunk::<9>()
            && u64::from_le_bytes(*low) & CONTINUATION_BITS == CONTINUATION_BITS
        {
            self.0 = rest;
            return Some(join_septets(u64::from_le_bytes(*low)) | u64::from(*high) << 56);
        }
        let mut value = 0;
        for (index, byte) in self.0.iter().copied().take(VARINT_BYTES_MAX).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                // The last possible byte holds a single bit.
                let overflows = index == VARINT_BYTES_MAX - 1 && byte > 1;
                self.take(index + 1)?;
                return (!overflows && (byte != 0 || !CANONICAL)).then_some(value);
            }
        }
        None
    }

    /// Reads a varint length that does not exceed the rest of the input.
    #[inline]
    pub fn length(&mut self) -> Option<usize> {
        usize::try_from(self.varint()?).ok().filter(|length| *length <= self.0.len())
    }

    /// Reads a [length](ByteReader::length), then that number of bytes.
    #[inline]
    pub fn length_prefixed(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    /// Reads the canonical count of items that take at least `bytes_min` bytes each. Rejects a count that the
    /// rest of the input cannot hold, so the caller may allocate for it.
    #[inline(always)]
    pub(crate) fn count(&mut self, bytes_min: usize) -> Option<usize> {
        let count = usize::try_from(self.canonical_varint()?).ok()?;
        (count <= self.0.len() / bytes_min.max(1)).then_some(count)
    }
}

/// The high bits of eight bytes. A timestamp or a timed counter has a varint of nine bytes, whose first eight
/// are converted at once.
const CONTINUATION_BITS: u64 = 0x8080_8080_8080_8080;

/// Concatenates the low seven bits of each byte.
#[inline(always)]
fn join_septets(bytes: u64) -> u64 {
    let pairs = (bytes & 0x007f_007f_007f_007f) | (bytes & 0x7f00_7f00_7f00_7f00) >> 1;
    let quads = (pairs & 0x0000_3fff_0000_3fff) | (pairs & 0x3fff_0000_3fff_0000) >> 2;
    (quads & 0x0000_0000_0fff_ffff) | (quads & 0x0fff_ffff_0000_0000) >> 4
}

/// The inverse of [`join_septets`], for the low 56 bits.
#[inline(always)]
fn split_septets(value: u64) -> u64 {
    let quads = (value & 0x0000_0000_0fff_ffff) | (value << 4 & 0x0fff_ffff_0000_0000);
    let pairs = (quads & 0x0000_3fff_0000_3fff) | (quads << 2 & 0x3fff_0000_3fff_0000);
    (pairs & 0x007f_007f_007f_007f) | (pairs << 1 & 0x7f00_7f00_7f00_7f00)
}

/// Appends a varint in its shortest form.
#[inline(always)]
pub fn put_varint(out: &mut Vec<u8>, value: u64) {
    // Most varints have one byte.
    match u8::try_from(value) {
        Ok(byte @ ..0x80) => out.push(byte),
        _ => put_long_varint(out, value),
    }
}

#[inline]
fn put_long_varint(out: &mut Vec<u8>, mut value: u64) {
    if value >> 56 != 0 {
        out.extend_from_slice(&(split_septets(value) | CONTINUATION_BITS).to_le_bytes());
        value >>= 56;
    }
    while value >= 0x80 {
        let [low, ..] = value.to_le_bytes();
        out.push(low | 0x80);
        value >>= 7;
    }
    let [low, ..] = value.to_le_bytes();
    out.push(low);
}

/// Appends a length, a count or an index as a varint.
#[inline]
pub fn put_length(out: &mut Vec<u8>, length: usize) {
    put_varint(out, u64::try_from(length).unwrap_or(u64::MAX));
}

/// Appends the length of `bytes`, then `bytes`.
#[inline]
pub fn put_length_prefixed(out: &mut Vec<u8>, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip_and_reject_truncation_and_overflow() {
        for read in [
            |reader: &mut ByteReader<'_>| reader.varint(),
            |reader: &mut ByteReader<'_>| reader.canonical_varint(),
        ] {
            for value in [0, 1, 127, 128, 16_383, 16_384, u64::from(u32::MAX), u64::MAX - 1, u64::MAX] {
                let mut bytes = Vec::new();
                put_varint(&mut bytes, value);
                let mut reader = ByteReader::new(&bytes);
                assert_eq!(read(&mut reader), Some(value));
                assert!(reader.rest().is_empty());
                assert_eq!(read(&mut ByteReader::new(&bytes[..bytes.len() - 1])), None, "{value} truncated");
            }
            assert_eq!(read(&mut ByteReader::new(&[0xff; 10])), None, "more than 64 bits");
            assert_eq!(read(&mut ByteReader::new(&[0xff; 9])), None, "no final byte");
        }
    }

    #[test]
    fn varints_of_every_length_match_those_of_postcard() {
        for value in (0..64).flat_map(|shift| [1, u64::MAX, 0x9e37_79b9_7f4a_7c15].map(|bits| bits >> shift))
        {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            assert_eq!(bytes, postcard::to_allocvec(&value).unwrap());
            bytes.extend([1; 9]);
            let mut reader = ByteReader::new(&bytes);
            assert_eq!((reader.canonical_varint(), reader.rest()), (Some(value), &[1; 9][..]));
        }
        let padded = [0x81, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0];
        assert_eq!(ByteReader::new(&padded).canonical_varint(), None);
    }

    #[test]
    fn only_the_canonical_reader_rejects_padded_varints() {
        for (padded, value) in [(&[0x80, 0x00][..], 0), (&[0xff, 0x80, 0x00], 127)] {
            assert_eq!(ByteReader::new(padded).varint(), Some(value));
            assert_eq!(ByteReader::new(padded).canonical_varint(), None);
        }
    }

    #[test]
    fn counts_and_lengths_are_bounded_by_the_input() {
        assert_eq!(ByteReader::new(&[2, 0, 0]).count(1), Some(2));
        assert_eq!(ByteReader::new(&[3, 0, 0]).count(1), None);
        assert_eq!(ByteReader::new(&[2, 7, 8, 9]).length_prefixed(), Some(&[7, 8][..]));
        assert_eq!(ByteReader::new(&[3, 7, 8]).length(), None);
    }
}
