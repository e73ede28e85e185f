//! Direct reads of SSTable blocks from sled's file, bypassing sled. Blocks in the OS page cache can be read
//! without blocking.
//!
//! sled reads a 16 KB leaf in several system calls, caches it and evicts another. Here a chunk takes one
//! read. The recorded offsets are only hints, since sled may have moved a leaf and reused its space. A chunk
//! is therefore accepted only if its checksum, which covers its table and number, matches. SSTables are
//! immutable, so an intact chunk at an old offset is still valid. Any failure falls back to sled, and only
//! that path reports corruption.
//!
//! Deliberately absent: data that sled has not yet written to the file, and trees other than SSTables.

mod leaves;
mod message;
mod pages;

use super::pieces::Piece;
use super::snapshots;
use anser_machine::TableId;
use anser_storage::store::row::{ROW_CHUNKS, chunk_at};
use anser_storage::store::{StoreError, TreeName, recovery};
use bytes::Bytes;
use leaves::{Leaf, Leaves};
use message::{HEADER_BYTES_MAX, Header};
use pages::Pages;
use rustix::io::{ReadWriteFlags, preadv2};
use std::fs::File;
use std::io::IoSliceMut;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

/// The page that maps tree names to root pages.
const NAMES: u64 = 0;
/// A bound on the depth of a tree, whose fan-out is in the dozens.
const LEVELS_MAX: usize = 16;
/// A bound on the leaves of a [`Piece`].
const PIECE_LEAVES_MAX: usize = 1 << 14;
/// One leaf is tracked per this many bytes of the index's budget.
/// The leaf takes half of these bytes, and its pages the rest.
const CACHE_BYTES_PER_LEAF: usize = 64;
/// Pages tracked per leaf. The extra ones cover unread SSTables, index nodes and free pages.
const PAGES_PER_LEAF: usize = 4;

/// Maximum number of chunks in a non-blocking read. Copying a larger value would itself stall the thread.
const INLINE_CHUNKS_MAX: u32 = 8;

/// Whether a read may block on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Blocking is allowed.
    Allowed,
    /// Only data in the OS page cache is read.
    Never,
}

/// An index from SSTable chunks to offsets in sled's file.
#[derive(Debug)]
pub(crate) struct BlockReader {
    file: File,
    segment_bytes: u64,
    pages: Pages,
    leaves: Leaves,
}

impl BlockReader {
    /// Creates a reader for the database that was just opened in `dir`. If its snapshot cannot be parsed, all
    /// reads fall back to sled.
    pub fn open(dir: &Path, segment_bytes: usize, cache_bytes: u64) -> std::io::Result<BlockReader> {
        let leaves_max = usize::try_from(cache_bytes).unwrap_or(usize::MAX) / CACHE_BYTES_PER_LEAF;
        let pages_max = leaves_max.saturating_mul(PAGES_PER_LEAF);
        let pages = match snapshots::newest(dir)? {
            Some((_, name)) => {
                Pages::of_snapshot(&std::fs::read(dir.join(name)).unwrap_or_default(), pages_max)
            }
            None => Pages::new(pages_max),
        };
        Ok(BlockReader {
            file: File::open(dir.join("db"))?,
            segment_bytes: u64::try_from(segment_bytes).unwrap_or(u64::MAX),
            pages,
            leaves: Leaves::new(leaves_max),
        })
    }

    /// Updates page locations from sled's log, up to its end.
    pub fn follow(&self, log: &sled::Log) {
        self.follow_if(log, 1);
    }

    /// Like [`BlockReader::follow`], but only once a whole segment is pending. This keeps the backlog short
    /// and in the page cache during heavy writes.
    pub fn follow_if_behind(&self, log: &sled::Log) {
        self.follow_if(log, self.segment_bytes);
    }

    fn follow_if(&self, log: &sled::Log, more: u64) {
        let segments = |from| log.iter_from(from).segments;
        if self.pages.follow(&self.file, self.segment_bytes, log.stable_offset(), more, segments) {
            self.leaves.retry_failed();
        }
    }

    /// Returns verified, decompressed blocks, or `None` unless all can be read directly.
    pub fn blocks(&self, table: TableId, first: u32, count: u32, wait: Wait) -> Option<Vec<Bytes>> {
        let mut last = first;
        let mut chunk = |number: u32| {
            last = number;
            let is_long = wait == Wait::Never && number.saturating_sub(first) >= INLINE_CHUNKS_MAX;
            let chunk = if is_long { None } else { self.chunk(table, number, wait) };
            chunk.map(Some).ok_or_else(|| StoreError::Unreadable(String::new()))
        };
        let read = recovery::read_blocks_by(table, first, count, &mut chunk).ok();
        if read.is_none() && wait == Wait::Allowed {
            // The cached chunk offsets may be stale.
            let leaves = self.leaves.try_get(piece_of(table, last));
            leaves
                .iter()
                .filter_map(|leaves| Leaf::of(leaves, last))
                .for_each(|leaf| leaf.offsets.invalidate());
        }
        read
    }

    /// Reads the bytes at a chunk's recorded location, without verifying them.
    pub fn chunk(&self, table: TableId, number: u32, wait: Wait) -> Option<Bytes> {
        let piece = piece_of(table, number);
        let leaves = match wait {
            Wait::Allowed => self.leaves.get_or(piece, || self.load_leaves(piece))?,
            Wait::Never => self.leaves.try_get(piece)?,
        };
        let within = number % ROW_CHUNKS;
        let row = number - within;
        let leaf = Leaf::of(&leaves, row)?;
        let location = self.pages.get(leaf.page.into())?;
        if let Some(range) = leaf.offsets.find(location, usize::try_from(within).ok()?) {
            let length = usize::try_from(range.end.saturating_sub(range.start)).ok()?;
            return chunk_at(&self.read(range.start, length, wait)?.into(), 0);
        }
        let message = Bytes::from(self.read(location.at, location.length?, wait)?);
        let range = message::value(&message, &row.to_be_bytes())?;
        let chunks = message.slice(range.clone());
        leaf.offsets.record(location, &chunks, &range);
        chunk_at(&chunks, within)
    }

    /// Walks a piece's index to list its leaves.
    fn load_leaves(&self, piece: Piece) -> Option<Arc<[Leaf]>> {
        let root = message::root(&self.page(NAMES)?, piece.to_string().as_bytes())?;
        let mut level = vec![(Vec::new(), root)];
        for _ in 0..LEVELS_MAX {
            let Some(mut children) = message::children(&self.page(level.first()?.1)?) else { break };
            for (_, page) in level.iter().skip(1) {
                children.extend(message::children(&self.page(*page)?)?);
                (children.len() <= PIECE_LEAVES_MAX).then_some(())?;
            }
            level = children;
        }
        level.into_iter().map(|(least, page)| Leaf::new(&least, page)).collect()
    }

    /// The number of leaves tracked.
    #[cfg(test)]
    pub fn known(&self) -> usize {
        self.leaves.count()
    }

    /// Removes a dropped piece from the index.
    pub fn invalidate(&self, piece: Piece) {
        self.leaves.invalidate(piece);
    }

    /// Reads the largest message of a page.
    fn page(&self, page: u64) -> Option<Vec<u8>> {
        let location = self.pages.get(page)?;
        let header = Header::read(&self.read(location.at, HEADER_BYTES_MAX, Wait::Allowed)?)?;
        // sled may have reused the location for a message of any length.
        let is_there = header.page == page && header.length <= self.segment_bytes.try_into().ok()?;
        is_there.then(|| self.read(location.at, header.length, Wait::Allowed)).flatten()
    }

    fn read(&self, at: u64, length: usize, wait: Wait) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        match wait {
            Wait::Allowed => self.file.read_exact_at(&mut bytes, at).ok()?,
            Wait::Never => {
                let mut to = [IoSliceMut::new(&mut bytes)];
                let read = preadv2(&self.file, &mut to, at, ReadWriteFlags::NOWAIT).ok()?;
                (read == length).then_some(())?;
            }
        }
        Some(bytes)
    }
}

fn piece_of(table: TableId, chunk: u32) -> Piece {
    Piece::of(TreeName::Table(table), &chunk.to_be_bytes())
}
