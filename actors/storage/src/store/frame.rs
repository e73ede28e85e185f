//! Frames: the unit in which data format 12 stores log records, slots and the log's tail. A frame identifies
//! itself, so it can be found in a damaged file without the help of the file's own structure.
//!
//! Encoding, little endian: the directory's salt (8 bytes); the length of the body (2 bytes), twice; the
//! body; 32 bits of the body's XXH3; CRC-32C of all preceding bytes.
//!
//! Invariant: no user can forge a frame within a value, since the salt never leaves the directory. One
//! flipped bit anywhere in a frame is corrected: the CRC locates it, and the hash confirms the result.

mod body;
mod part;
mod scanner;
#[cfg(test)]
mod tests;

pub use body::{Frame, LogEnds, PieceTrailer, RecordKey, SlotGenerations};
pub(crate) use part::PartialValue;
pub use part::ValuePart;
pub use scanner::FrameScanner;

use crate::checksum::checked;
use alloc::vec::Vec;
use anser_model::encoding::ByteReader;

const SALT_BYTES: usize = 8;
const HEADER_BYTES: usize = SALT_BYTES + 2 + 2;
const OVERHEAD_BYTES: usize = HEADER_BYTES + 4 + 4;
/// The size of the largest frame.
pub(crate) const FRAME_BYTES_MAX: usize = OVERHEAD_BYTES + u16::MAX as usize;

/// The random bytes with which every frame of one data directory starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Salt(pub [u8; SALT_BYTES]);

impl Salt {
    /// The salt of the frame at the start of `bytes`, if that frame is intact.
    pub(crate) fn of_frame(bytes: &[u8]) -> Option<Salt> {
        verified_body(bytes)?;
        bytes.first_chunk().copied().map(Salt)
    }
}

fn hash_of(body: &[u8]) -> [u8; 4] {
    (xxhash_rust::xxh3::xxh3_64(body) as u32).to_le_bytes()
}

/// Both copies of the body's length, in the frame at the start of `bytes`.
fn stated_lengths(bytes: &[u8]) -> Option<[usize; 2]> {
    let mut reader = ByteReader::new(bytes.get(SALT_BYTES..)?);
    let first = u16::from_le_bytes(reader.array()?);
    let second = u16::from_le_bytes(reader.array()?);
    Some([usize::from(first), usize::from(second)])
}

/// The body of the frame at the start of `bytes`, if both checksums match.
fn verified_body(bytes: &[u8]) -> Option<&[u8]> {
    let [length, _] = stated_lengths(bytes)?;
    let content = checked(bytes.get(..length + OVERHEAD_BYTES)?)?;
    let (body, hash) = content.get(HEADER_BYTES..)?.split_last_chunk::<4>()?;
    (hash_of(body) == *hash).then_some(body)
}

impl<'a> Frame<'a> {
    /// Appends the frame. Its body must be shorter than 64 KiB.
    pub fn put(&self, out: &mut Vec<u8>, salt: Salt) {
        let start = out.len();
        out.extend_from_slice(&salt.0);
        out.extend_from_slice(&[0; HEADER_BYTES - SALT_BYTES]);
        self.put_body(out);

        let (header, body) = out.split_at_mut(start + HEADER_BYTES);
        let length = u16::try_from(body.len()).unwrap_or_else(|_| unreachable!("a frame is too large"));
        let [low, high] = length.to_le_bytes();
        let (_, lengths) = header.split_at_mut(start + SALT_BYTES);
        lengths.copy_from_slice(&[low, high, low, high]);

        let hash = hash_of(body);
        out.extend_from_slice(&hash);
        let checksum = crc32c::crc32c(out.get(start..).unwrap_or_default());
        out.extend_from_slice(&checksum.to_le_bytes());
    }

    /// Removes an intact frame from the start of `input`. Any salt is accepted, so the caller must know that
    /// a frame starts there.
    pub fn take(input: &mut &'a [u8]) -> Option<Frame<'a>> {
        let bytes: &'a [u8] = input;
        let body = verified_body(bytes)?;
        *input = bytes.get(body.len() + OVERHEAD_BYTES..)?;
        Frame::decode_body(body)
    }
}
