//! Chunks: the checksummed units into which SSTable blocks and metadata are split for storage. The checksum
//! covers the chunk's position, so a misplaced chunk is detected like a corrupt one.
//!
//! Encoding: version (1 byte); index within its block and the block's chunk count (4 bytes each); content;
//! CRC-32C (4 bytes) of the SSTable ID, the chunk number and all preceding bytes.

pub(crate) mod finder;

use alloc::vec::Vec;
use anser_machine::TableId;
use anser_model::encoding::ByteReader;
use bytes::Bytes;

/// Maximum content per chunk.
pub const CHUNK_BYTES: usize = 4096 + 512;
/// Maximum chunks per block, or per SSTable's metadata.
pub const CHUNKS_MAX: u32 = 1 << 20;
const VERSION: u8 = 1;
/// The size of a chunk beyond its content.
const FRAME_BYTES: usize = 1 + 4 + 4 + 4;

/// Why a block could not be reassembled from its chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadChunk {
    /// The chunk does not exist.
    #[error("chunk {0} is missing")]
    Missing(u32),
    /// The chunk's checksum is wrong.
    #[error("checksum mismatch in chunk {0}")]
    Checksum(u32),
    /// The chunk's format version is unknown to this release.
    #[error("chunk {0} has an unknown format version")]
    Version(u32),
    /// The chunk's index or count does not fit its position.
    #[error("chunk {0} is out of sequence")]
    Misplaced(u32),
}

/// Splits a block or metadata into chunks, numbered from `first`. One at a time, so that each can reuse the
/// memory of the previous one.
pub fn cut(table: TableId, first: u32, content: &[u8]) -> impl ExactSizeIterator<Item = Vec<u8>> {
    let count = content.len().div_ceil(CHUNK_BYTES).max(1);
    let size = content.len().div_ceil(count).max(1);
    let total = u32::try_from(count).unwrap_or(u32::MAX);
    let mut rest = content;
    (0..total).map(move |index| {
        let (piece, after) = rest.split_at(size.min(rest.len()));
        rest = after;
        seal(table, first.saturating_add(index), index, total, piece)
    })
}

/// The number of chunks in a block whose chunks take `stored_bytes`.
pub(crate) fn count_in(stored_bytes: u32) -> u32 {
    stored_bytes.div_ceil((CHUNK_BYTES + FRAME_BYTES) as u32)
}

fn seal(table: TableId, number: u32, index: u32, count: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(content.len() + FRAME_BYTES);
    out.push(VERSION);
    out.extend_from_slice(&index.to_le_bytes());
    out.extend_from_slice(&count.to_le_bytes());
    out.extend_from_slice(content);
    let checksum = checksum(table, number, &out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

fn checksum(table: TableId, number: u32, body: &[u8]) -> u32 {
    let position = crc32c::crc32c_append(crc32c::crc32c(&table.0.to_le_bytes()), &number.to_le_bytes());
    crc32c::crc32c_append(position, body)
}

/// A verified chunk.
struct Verified<'a> {
    index: u32,
    count: u32,
    content: &'a [u8],
}

fn open(table: TableId, number: u32, stored: &[u8]) -> Result<Verified<'_>, BadChunk> {
    let (body, expected) = stored.split_last_chunk().ok_or(BadChunk::Checksum(number))?;
    if checksum(table, number, body) != u32::from_le_bytes(*expected) {
        return Err(BadChunk::Checksum(number));
    }
    let mut reader = ByteReader::new(body);
    if reader.byte() != Some(VERSION) {
        return Err(BadChunk::Version(number));
    }
    match (reader.u32(), reader.u32()) {
        (Some(index), Some(count)) if index < count && count <= CHUNKS_MAX => {
            Ok(Verified { index, count, content: reader.rest() })
        }
        (Some(_) | None, Some(_) | None) => Err(BadChunk::Misplaced(number)),
    }
}

/// Whether `stored` is a valid chunk with this number of this table.
pub fn is_intact(table: TableId, number: u32, stored: &[u8]) -> bool {
    open(table, number, stored).is_ok()
}

/// The number of chunks that follow this one in its block. It is unverified, and serves only to size a read.
pub fn following_in_block(stored: &[u8]) -> u32 {
    let mut reader = ByteReader::new(stored.get(1..).unwrap_or_default());
    let index = reader.u32().unwrap_or_default();
    let count = reader.u32().unwrap_or_default();
    count.saturating_sub(index).saturating_sub(1)
}

/// Reassembles the block or metadata that starts at chunk `first`, reading chunks with `get`. Also returns
/// the number of chunks.
pub fn join<E: From<BadChunk>>(
    table: TableId,
    first: u32,
    mut get: impl FnMut(u32) -> Result<Option<Bytes>, E>,
) -> Result<(Bytes, u32), E> {
    let stored = get(first)?.ok_or(BadChunk::Missing(first))?;
    let opened = open(table, first, &stored)?;
    let count = opened.count;
    if opened.index != 0 {
        return Err(BadChunk::Misplaced(first).into());
    }
    if count == 1 {
        return Ok((stored.slice_ref(opened.content), 1));
    }
    // No chunk is longer than the first, whose checksum covers the count. Growing instead would copy a large
    // block twice.
    let mut out = Vec::with_capacity(opened.content.len().min(CHUNK_BYTES).saturating_mul(count as usize));
    out.extend_from_slice(opened.content);
    for index in 1..count {
        let number = first.checked_add(index).ok_or(BadChunk::Misplaced(first))?;
        let stored = get(number)?.ok_or(BadChunk::Missing(number))?;
        let opened = open(table, number, &stored)?;
        if (opened.index, opened.count) != (index, count) {
            return Err(BadChunk::Misplaced(number).into());
        }
        out.extend_from_slice(opened.content);
    }
    Ok((out.into(), count))
}
