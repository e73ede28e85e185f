//! Finds the frames of one directory in raw bytes, and corrects those with one flipped bit.
//!
//! CRC-32C has a Hamming distance of 4 at every size of a frame, so it locates one bit and never takes two
//! for one. Random damage to the largest frame looks like one bit with a probability of 2^-13, and then also
//! passes the hash with one of 2^-32.

use super::body::Frame;
use super::{OVERHEAD_BYTES, SALT_BYTES, Salt, stated_lengths, verified_body};
use memchr::memmem::Finder;

/// The generator polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const HALF_BYTES: usize = SALT_BYTES / 2;
/// If a write misses or overwrites more of a frame's edge, a difference of just one bit is too unlikely.
const EDGE_BYTES: usize = 4;
/// The smallest part of a write that a power failure can lose.
const SECTOR_BYTES: usize = 512;

/// Scans one file.
#[derive(Debug)]
pub struct FrameScanner<'a> {
    salt: &'a Salt,
    /// A flipped bit leaves one half of the salt intact.
    first_half: Finder<'a>,
    second_half: Finder<'a>,
    /// The total size of the frames found so far.
    pub frame_bytes: u64,
    /// The number of frames in which a bit was corrected.
    pub corrected: u64,
    /// Those among them that a torn write explains, or the reuse of their space.
    pub possibly_torn: u64,
}

impl<'a> FrameScanner<'a> {
    /// A scanner for the frames with this salt.
    pub fn new(salt: &'a Salt) -> FrameScanner<'a> {
        let (first_half, second_half) = salt.0.split_at(HALF_BYTES);
        FrameScanner {
            salt,
            first_half: Finder::new(first_half),
            second_half: Finder::new(second_half),
            frame_bytes: 0,
            corrected: 0,
            possibly_torn: 0,
        }
    }

    /// Visits the frames that start before `limit`. Returns the offset at which the scan must continue.
    pub fn scan(&mut self, bytes: &[u8], limit: usize, visit: &mut dyn FnMut(Frame<'_>)) -> usize {
        let rest = |at: usize| bytes.get(at..).unwrap_or_default();
        let mut at = 0;
        while let Some(skipped) = self.next_candidate(rest(at))
            && at + skipped < limit
        {
            at += skipped;
            // The inside of a frame is skipped, since a value may hold a copy of another frame.
            at += self.read(rest(at), visit).unwrap_or(1);
        }
        usize::max(at, limit)
    }

    /// The first offset at which a frame may start.
    fn next_candidate(&self, bytes: &[u8]) -> Option<usize> {
        if bytes.starts_with(&self.salt.0) {
            return Some(0);
        }
        let by_first = self.first_half.find(bytes);
        let end = by_first.map_or(bytes.len(), |at| bytes.len().min(at + SALT_BYTES));
        self.second_half.find(bytes.get(HALF_BYTES..end)?).or(by_first)
    }

    /// Visits the frame at the start of `bytes`, if there is one, and returns its size.
    fn read(&mut self, bytes: &[u8], visit: &mut dyn FnMut(Frame<'_>)) -> Option<usize> {
        if let Some(size) = self.read_intact(bytes, visit) {
            return Some(size);
        }
        // The flipped bit may be in either length.
        for length in stated_lengths(bytes)? {
            let Some(frame) = bytes.get(..length + OVERHEAD_BYTES) else { continue };
            let Some(bit) = flipped_bit(frame) else { continue };
            let mut corrected = frame.to_vec();
            *corrected.get_mut(bit / 8)? ^= 1 << (bit % 8);
            if let Some(size) = self.read_intact(&corrected, visit) {
                self.corrected += 1;
                self.possibly_torn += u64::from(may_be_torn(frame, bit / 8));
                return Some(size);
            }
        }
        None
    }

    fn read_intact(&mut self, bytes: &[u8], visit: &mut dyn FnMut(Frame<'_>)) -> Option<usize> {
        let is_own = bytes.starts_with(&self.salt.0);
        if !is_own {
            return None;
        }
        let body = verified_body(bytes)?;
        visit(Frame::decode_body(body)?);
        let size = body.len() + OVERHEAD_BYTES;
        self.frame_bytes += size as u64;
        Some(size)
    }
}

/// Whether a wrong byte is at the edge of its frame, or may be in a sector that was never written.
fn may_be_torn(frame: &[u8], offset: usize) -> bool {
    let (before, rest) = frame.split_at(offset);
    let is_at_edge = before.len() < EDGE_BYTES || rest.len() <= EDGE_BYTES;
    let zeros_before = before.iter().rev().take_while(|byte| **byte == 0).count();
    let zeros_from = rest.iter().take_while(|byte| **byte == 0).count();
    is_at_edge || (zeros_from > 0 && zeros_before + zeros_from >= SECTOR_BYTES)
}

/// The one bit that keeps the trailing CRC from matching, if there is such a bit.
fn flipped_bit(frame: &[u8]) -> Option<usize> {
    let (content, stored) = frame.split_last_chunk::<4>()?;
    // A CRC is linear, so the difference depends only on the bit's distance from the end of the frame.
    let difference = crc32c::crc32c(content) ^ u32::from_le_bytes(*stored);
    let mut effect: u32 = 1 << 31;
    for bit in (0..frame.len() * 8).rev() {
        if effect == difference {
            return Some(bit);
        }
        // The preceding bit passes through one more step of the division.
        effect = (effect >> 1) ^ ((effect & 1) * POLYNOMIAL);
    }
    None
}
