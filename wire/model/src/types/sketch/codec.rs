//! The strings in which Redis stores sketches. Below, numbers are sizes in bytes.
//!
//! ```text
//! "HYLL" | encoding 1: dense is 0, sparse 1 | unused 3 | cached count 8, stale if negative | buckets
//! dense  = 6 bits for each bucket, from the least significant bit of each byte on
//! sparse = runs of equal buckets, which cover the sketch exactly, with ranks and lengths less one:
//!          00llllll and 01llllll llllllll for empty buckets, 1rrrrrll for others
//! ```
//!
//! A sketch has many strings, since runs can be split. The encoder always chooses the same one.

use super::{BUCKETS, BadSketch, Sketch, bucket_and_rank};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use bytes::Bytes;

const MAGIC: &[u8] = b"HYLL";
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const HEADER_BYTES: usize = 16;
const STALE_COUNT: i64 = i64::MIN;
/// The positions of four buckets in three bytes of a dense string.
const DENSE_SHIFTS: [u32; 4] = [0, 6, 12, 18];
/// The default of Redis' `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;
const TAG_LONG_GAP: u8 = 0x40;
const TAG_RANK: u8 = 0x80;
const SHORT_GAP_MAX: usize = 64;
const RANK_RUN_MAX: usize = 4;

/// A string with a valid header.
struct SketchParts<'a> {
    is_dense: bool,
    cached_count: i64,
    buckets: &'a [u8],
}

impl Sketch {
    /// The size of a dense string, which is the largest that [`Sketch::encode`] returns.
    pub const BYTES_MAX: usize = HEADER_BYTES + BUCKETS / 4 * 3;

    /// Reads a string in either encoding.
    pub fn decode(string: &[u8]) -> Result<Sketch, BadSketch> {
        let SketchParts { is_dense, buckets, .. } = split(string).ok_or(BadSketch::Header)?;
        let mut ranks = Vec::with_capacity(BUCKETS);
        if is_dense {
            for &[low, middle, high] in buckets.as_chunks::<3>().0 {
                let bits = u32::from_le_bytes([low, middle, high, 0]);
                ranks.extend(DENSE_SHIFTS.map(|shift| (bits >> shift) as u8 & 0x3f));
            }
        } else {
            read_runs(buckets, |end, rank| ranks.resize(end, rank)).ok_or(BadSketch::Runs)?;
        }
        Ok(Sketch { ranks, is_dense })
    }

    /// Adds elements to a dense string without decoding it, and borrows the string if no bucket changes.
    /// `None` for any other string.
    pub(crate) fn insert_dense<'a>(string: &'a [u8], elements: &[Bytes]) -> Option<Cow<'a, [u8]>> {
        split(string).filter(|parts| parts.is_dense)?;
        let mut string = Cow::Borrowed(string);
        for element in elements {
            let (index, rank) = bucket_and_rank(element);
            let start = HEADER_BYTES + index / 4 * 3;
            let shift = *DENSE_SHIFTS.get(index % 4)?;
            let &[low, middle, high] = string.get(start..)?.first_chunk::<3>()?;
            let bits = u32::from_le_bytes([low, middle, high, 0]);
            let increase = u32::from(rank).saturating_sub((bits >> shift) & 0x3f);
            if increase > 0 {
                let [low, middle, high, _] = (bits + (increase << shift)).to_le_bytes();
                string.to_mut().get_mut(start..start + 3)?.copy_from_slice(&[low, middle, high]);
            }
        }
        if let Cow::Owned(changed) = &mut string {
            // This drops the cached count.
            changed.get_mut(..HEADER_BYTES)?.copy_from_slice(&header(DENSE));
        }
        Some(string)
    }

    /// Whether [`Sketch::decode`] accepts the string. It allocates nothing.
    pub fn is_valid(string: &[u8]) -> bool {
        split(string).is_some_and(|parts| parts.is_dense || read_runs(parts.buckets, |_, _| ()).is_some())
    }

    /// The count that Redis has stored in the string, unless it is stale.
    pub fn cached_count(string: &[u8]) -> Option<i64> {
        split(string).map(|parts| parts.cached_count).filter(|count| *count >= 0)
    }

    /// The sketch as a string, without a cached count.
    pub fn encode(&self) -> Bytes {
        let sparse = if self.is_dense { None } else { sparse(&self.ranks) };
        sparse.unwrap_or_else(|| dense(&self.ranks)).into()
    }
}

fn split(string: &[u8]) -> Option<SketchParts<'_>> {
    let (&[encoding, ..], rest) = string.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
    let (count, buckets) = rest.split_first_chunk::<8>()?;
    let is_dense = match encoding {
        DENSE if string.len() == Sketch::BYTES_MAX => true,
        SPARSE => false,
        _ => return None,
    };
    Some(SketchParts { is_dense, cached_count: i64::from_le_bytes(*count), buckets })
}

/// Passes the end and the rank of each run to `visit`. `None` unless the runs cover the sketch exactly.
fn read_runs(runs: &[u8], mut visit: impl FnMut(usize, u8)) -> Option<()> {
    let mut bytes = runs.iter().copied();
    let mut end = 0;
    while let Some(first) = bytes.next() {
        let (rank, further) = match first {
            0..TAG_LONG_GAP => (0, u16::from(first)),
            TAG_LONG_GAP..TAG_RANK => (0, u16::from_be_bytes([first - TAG_LONG_GAP, bytes.next()?])),
            TAG_RANK..=u8::MAX => (((first - TAG_RANK) >> 2) + 1, u16::from(first & 3)),
        };
        end += 1 + usize::from(further);
        if end > BUCKETS {
            return None;
        }
        visit(end, rank);
    }
    (end == BUCKETS).then_some(())
}

fn header(encoding: u8) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.extend([encoding, 0, 0, 0]);
    out.extend(STALE_COUNT.to_le_bytes());
    out
}

/// `None` if a rank or the string is too large for the sparse encoding.
fn sparse(ranks: &[u8]) -> Option<Vec<u8>> {
    let mut out = header(SPARSE);
    for run in ranks.chunk_by(|left, right| left == right) {
        let [high, low] = (run.len() as u16 - 1).to_be_bytes();
        match *run.first()? {
            0 if run.len() <= SHORT_GAP_MAX => out.push(low),
            0 => out.extend([TAG_LONG_GAP | high, low]),
            rank @ 1..=SPARSE_RANK_MAX => {
                let tag = TAG_RANK | ((rank - 1) << 2);
                out.extend(run.chunks(RANK_RUN_MAX).map(|part| tag | (part.len() as u8 - 1)));
            }
            _ => return None,
        }
    }
    (out.len() <= SPARSE_BYTES_MAX).then_some(out)
}

fn dense(ranks: &[u8]) -> Vec<u8> {
    let mut out = header(DENSE);
    out.reserve_exact(Sketch::BYTES_MAX - HEADER_BYTES);
    for four in ranks.as_chunks::<4>().0 {
        let bits: u32 = four.iter().zip(DENSE_SHIFTS).map(|(rank, shift)| u32::from(*rank) << shift).sum();
        let [low, middle, high, _] = bits.to_le_bytes();
        out.extend([low, middle, high]);
    }
    out
}
