//! The SSTable block format: sorted entries with prefix-compressed keys. Every sixteenth key is stored in
//! full, as a *restart point* for binary search.
//!
//! Entry: shared key length, unshared key length and state length (LEB128 each), unshared key bytes, state.
//! After the entries: the offset of each restart point (4 bytes each), and their count (4 bytes).
//!
//! Packed block: compression (1 byte: 0 none, 1 LZ4), uncompressed length (4 bytes), content. The chunks that
//! store a block provide its checksum.

mod reverse;

use super::chunk::CHUNK_BYTES;
use alloc::vec::Vec;
use anser_machine::TableIndexes;
use anser_model::encoding::{ByteReader, put_length};
use anser_model::ring::Compression;
use bytes::Bytes;
use core::ops::Range;
pub use reverse::ReverseCursor;

/// Maximum uncompressed size of a block with several entries. A larger entry gets its own block. Smaller
/// blocks would make gets slightly cheaper, but scans, writes and the in-memory index more expensive.
pub const BLOCK_BYTES: usize = 4096;
/// The same in an SSTable with a [sparse](TableIndexes::Sparse) index.
const SPARSE_BLOCK_BYTES: usize = 4 * BLOCK_BYTES;
/// Entries per restart point.
const RESTART_INTERVAL: usize = 16;
/// The size of a packed block beyond its content.
const PACKED_HEADER_BYTES: usize = 1 + 4;
/// Not compressed.
const PLAIN: u8 = 0;
/// LZ4, as a raw block.
const LZ4: u8 = 1;
/// Upper bound on LZ4's compression ratio. A length that implies more is corrupt.
const LZ4_RATIO_MAX: usize = 256;

/// A block could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed SSTable block")]
pub struct BadBlock;

/// Encodes a block, entry by entry.
#[derive(Debug, Default)]
pub struct BlockWriter {
    out: Vec<u8>,
    restarts: Vec<u32>,
    since_restart: usize,
    last: Vec<u8>,
}

impl BlockWriter {
    /// An empty writer whose first block takes over the memory of `buffer`.
    pub fn reusing(mut buffer: Vec<u8>) -> BlockWriter {
        buffer.clear();
        BlockWriter { out: buffer, ..BlockWriter::default() }
    }

    /// Whether the block has no entries.
    pub fn is_empty(&self) -> bool {
        self.restarts.is_empty()
    }

    /// Whether this entry would take a non-empty block beyond `bytes_max`.
    pub fn is_full_for(&self, key: &[u8], state: &[u8], bytes_max: usize) -> bool {
        let frame = 3 * 5 + 4 * (self.restarts.len() + 2);
        !self.is_empty() && self.out.len() + key.len() + state.len() + frame > bytes_max
    }

    /// Adds an entry. Keys must be strictly ascending.
    pub fn push(&mut self, key: &[u8], state: &[u8]) {
        let restart = self.is_empty() || self.since_restart == RESTART_INTERVAL;
        if restart {
            self.restarts.push(u32::try_from(self.out.len()).unwrap_or(u32::MAX));
            self.since_restart = 0;
        }
        let shared = if restart { 0 } else { shared_prefix(&self.last, key) };
        let (_, unshared) = key.split_at(shared);
        put_length(&mut self.out, shared);
        put_length(&mut self.out, unshared.len());
        put_length(&mut self.out, state.len());
        self.out.extend_from_slice(unshared);
        // With the trailer, or `finish` would reallocate the block of a large state at twice its size.
        self.out.reserve(state.len() + size_of::<u32>() * (self.restarts.len() + 1));
        self.out.extend_from_slice(state);
        self.last.clear();
        self.last.extend_from_slice(key);
        self.since_restart += 1;
    }

    /// Returns the encoded block, and resets the writer.
    pub fn finish(&mut self) -> Vec<u8> {
        let mut out = core::mem::take(&mut self.out);
        let count = u32::try_from(self.restarts.len()).unwrap_or(u32::MAX);
        for offset in self.restarts.drain(..) {
            out.extend_from_slice(&offset.to_le_bytes());
        }
        out.extend_from_slice(&count.to_le_bytes());
        self.since_restart = 0;
        self.last.clear();
        out
    }
}

/// The maximum uncompressed size of a block with several entries, in an SSTable with these indexes.
pub(crate) fn bytes_max_for(indexes: TableIndexes) -> usize {
    if indexes == TableIndexes::Sparse { SPARSE_BLOCK_BYTES } else { BLOCK_BYTES }
}

/// The length of the common prefix of two keys.
pub(super) fn shared_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Packs a block, compressing it if that is enabled and saves space. The result takes over the memory of
/// `buffer`, whose content is ignored.
pub fn pack(block: &[u8], compression: Compression, mut buffer: Vec<u8>) -> Vec<u8> {
    let compressed_bytes = match compression {
        Compression::Lz4 => {
            buffer.resize(PACKED_HEADER_BYTES + lz4_flex::block::get_maximum_output_size(block.len()), 0);
            let (_, content) = buffer.split_at_mut(PACKED_HEADER_BYTES);
            lz4_flex::block::compress_into(block, content).ok().filter(|bytes| *bytes < block.len())
        }
        Compression::Off => None,
    };
    let kind = match compressed_bytes {
        Some(bytes) => {
            buffer.truncate(PACKED_HEADER_BYTES + bytes);
            LZ4
        }
        None => {
            buffer.resize(PACKED_HEADER_BYTES, 0);
            buffer.extend_from_slice(block);
            PLAIN
        }
    };
    if let Some([kind_field, length_field @ ..]) = buffer.first_chunk_mut::<PACKED_HEADER_BYTES>() {
        *kind_field = kind;
        *length_field = u32::try_from(block.len()).unwrap_or(u32::MAX).to_le_bytes();
    }
    buffer
}

/// Unpacks a block. Never panics, and uses memory bounded by the size of the input.
pub fn unpack(packed: &Bytes) -> Result<Bytes, BadBlock> {
    let mut reader = ByteReader::new(packed);
    let kind = reader.byte().ok_or(BadBlock)?;
    let length = reader.u32().and_then(|length| usize::try_from(length).ok()).ok_or(BadBlock)?;
    match kind {
        // A block of several chunks was already copied into its own allocation.
        PLAIN if reader.rest().len() == length && length > CHUNK_BYTES => Ok(packed.slice_ref(reader.rest())),
        // Copy, so that the block does not pin the larger buffer that it was read from.
        PLAIN if reader.rest().len() == length => Ok(Bytes::copy_from_slice(reader.rest())),
        LZ4 if length / LZ4_RATIO_MAX <= reader.rest().len() => {
            let block = lz4_flex::block::decompress(reader.rest(), length).map_err(|_| BadBlock)?;
            if block.len() == length { Ok(block.into()) } else { Err(BadBlock) }
        }
        _ => Err(BadBlock),
    }
}

/// Looks up a key's state in a block. Never panics.
pub fn search(block: &Bytes, key: &[u8]) -> Result<Option<Bytes>, BadBlock> {
    let (entries, restarts) = split(block)?;
    let from = restart_before(entries, restarts, key)?;
    let mut walk =
        EntryDecoder { reader: ByteReader::new(entries.get(from..).ok_or(BadBlock)?), key: Vec::new() };
    while let Some(state) = walk.next()? {
        match walk.key.as_slice().cmp(key) {
            core::cmp::Ordering::Less => {}
            core::cmp::Ordering::Equal => return Ok(Some(block.slice_ref(state))),
            core::cmp::Ordering::Greater => return Ok(None),
        }
    }
    Ok(None)
}

/// A cursor over a block's entries. None of its methods panics on a malformed block.
#[derive(Debug)]
pub struct BlockCursor {
    block: Bytes,
    /// Offsets of the next entry, and of the end of the entries.
    at: usize,
    end: usize,
    key: Vec<u8>,
    /// Location of the current state.
    state: Range<usize>,
    ended: bool,
}

/// A borrowed state that can become an owned `Bytes`. Inspecting it does not touch the reference count.
#[derive(Clone, Copy, Debug)]
pub struct StateRef<'a> {
    within: &'a Bytes,
    state: &'a [u8],
}

impl<'a> StateRef<'a> {
    /// Borrows an entire buffer.
    pub fn whole(state: &'a Bytes) -> StateRef<'a> {
        StateRef { within: state, state }
    }

    /// An owned handle that shares the underlying buffer.
    pub fn share(self) -> Bytes {
        self.within.slice_ref(self.state)
    }
}

impl BlockCursor {
    /// A cursor at the first entry.
    pub fn of(block: Bytes) -> Result<BlockCursor, BadBlock> {
        let (entries, _) = split(&block)?;
        let end = entries.len();
        BlockCursor::at(block, 0, end)
    }

    /// A cursor at the first entry whose key is at or after `key`.
    pub fn from(block: Bytes, key: &[u8]) -> Result<BlockCursor, BadBlock> {
        let (entries, restarts) = split(&block)?;
        let at = restart_before(entries, restarts, key)?;
        let end = entries.len();
        let mut walk = BlockCursor::at(block, at, end)?;
        while walk.entry().is_some_and(|(before, _)| before < key) {
            walk.advance()?;
        }
        Ok(walk)
    }

    fn at(block: Bytes, at: usize, end: usize) -> Result<BlockCursor, BadBlock> {
        let mut walk = BlockCursor { block, at, end, key: Vec::new(), state: 0..0, ended: false };
        walk.advance()?;
        Ok(walk)
    }

    /// The current key and state; `None` at the end.
    pub fn entry(&self) -> Option<(&[u8], StateRef<'_>)> {
        if self.ended {
            return None;
        }
        let state = self.block.get(self.state.clone())?;
        Some((self.key.as_slice(), StateRef { within: &self.block, state }))
    }

    /// Moves to the next entry.
    pub fn advance(&mut self) -> Result<(), BadBlock> {
        let rest = self.block.get(self.at..self.end).ok_or(BadBlock)?;
        let mut walk = EntryDecoder { reader: ByteReader::new(rest), key: core::mem::take(&mut self.key) };
        let state = walk.next()?.map(<[u8]>::len);
        self.at = self.end.checked_sub(walk.reader.rest().len()).ok_or(BadBlock)?;
        match state {
            // The state is the last field of its entry.
            Some(length) => self.state = self.at.checked_sub(length).ok_or(BadBlock)?..self.at,
            None => self.ended = true,
        }
        self.key = walk.key;
        Ok(())
    }
}

/// Decodes all entries, in order.
pub fn entries(block: &Bytes) -> Result<Vec<(Bytes, Bytes)>, BadBlock> {
    let mut walk = BlockCursor::of(block.clone())?;
    let mut all = Vec::new();
    while let Some((key, state)) = walk.entry() {
        all.push((Bytes::copy_from_slice(key), state.share()));
        walk.advance()?;
    }
    Ok(all)
}

/// Splits a block into its entries and its restart offsets.
fn split(block: &[u8]) -> Result<(&[u8], &[[u8; 4]]), BadBlock> {
    let (rest, count) = block.split_last_chunk().ok_or(BadBlock)?;
    let bytes = usize::try_from(u32::from_le_bytes(*count)).ok().and_then(|count| count.checked_mul(4));
    let at = bytes.and_then(|bytes| rest.len().checked_sub(bytes)).ok_or(BadBlock)?;
    let (entries, offsets) = rest.split_at(at);
    let (restarts, _) = offsets.as_chunks();
    if restarts.is_empty() { Err(BadBlock) } else { Ok((entries, restarts)) }
}

/// The offset of the last restart point whose key is at or before `key`, or else of the first.
fn restart_before(entries: &[u8], restarts: &[[u8; 4]], key: &[u8]) -> Result<usize, BadBlock> {
    let mut bad = false;
    let after = restarts.partition_point(|offset| match whole_key(entries, *offset) {
        Some(first) => first <= key,
        None => {
            bad = true;
            false
        }
    });
    let offset = restarts.get(after.saturating_sub(1)).ok_or(BadBlock)?;
    if bad { Err(BadBlock) } else { usize::try_from(u32::from_le_bytes(*offset)).map_err(|_| BadBlock) }
}

/// The key at a restart point.
fn whole_key(entries: &[u8], offset: [u8; 4]) -> Option<&[u8]> {
    let mut reader = ByteReader::new(entries.get(usize::try_from(u32::from_le_bytes(offset)).ok()?..)?);
    if reader.varint()? != 0 {
        return None;
    }
    let length = usize::try_from(reader.varint()?).ok()?;
    reader.varint()?;
    reader.take(length)
}

/// Decodes consecutive entries, reconstructing the current key.
struct EntryDecoder<'a> {
    reader: ByteReader<'a>,
    key: Vec<u8>,
}

impl<'a> EntryDecoder<'a> {
    /// Decodes the next entry and returns its state; `None` at the end.
    fn next(&mut self) -> Result<Option<&'a [u8]>, BadBlock> {
        if self.reader.rest().is_empty() {
            return Ok(None);
        }
        self.entry().map(Some).ok_or(BadBlock)
    }

    fn entry(&mut self) -> Option<&'a [u8]> {
        let shared = usize::try_from(self.reader.varint()?).ok()?;
        let unshared = self.reader.length()?;
        let length = self.reader.length()?;
        if shared > self.key.len() {
            return None;
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(self.reader.take(unshared)?);
        self.reader.take(length)
    }
}
