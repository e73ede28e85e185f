//! The commit log format, with its writer and reader. All shards share one log, divided into segments.
//!
//! A *group* is the records that one sync makes durable. It is stored as one or more *pieces*, and replayed
//! completely or not at all.
//!
//! A segment is a tree that maps a sequence number (8 bytes, big endian) to a piece; an empty value is a
//! preallocated key. Piece: version (1 byte), flags (1 byte: 1 = last of its group), sequence number of the
//! group's first piece (8 bytes), content, CRC-32C of the segment number, the sequence number and all
//! preceding bytes. A group's content is a list of entries: shard, LSN and length (LEB128 each), then the
//! record. That is version 1. A protected log has pieces of version 2, which `log/framed.rs` defines.

mod framed;
#[cfg(test)]
mod tests;

use super::tree_store::{StoreError, TreeName, TreeStore};
use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use anser_machine::Lsn;
use anser_model::encoding::{ByteReader, put_length, put_varint};
use bytes::Bytes;
use core::ops::{ControlFlow, Range};

/// Maximum content per piece.
const PIECE_BYTES: usize = 60 * 1024;
/// The size of a piece beyond its content.
const PIECE_OVERHEAD_BYTES: usize = 1 + 1 + 8 + 4;
/// A segment with this many pieces accepts no further group.
const SEGMENT_KEYS: u64 = 4096;
/// The smallest limit on a segment's bytes that is worthwhile: each segment costs a manifest write.
pub const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// The largest such limit. A tree store may need as much memory to drop a segment.
pub const SEGMENT_BYTES_MAX: u64 = 32 << 20;
/// Keys preallocated at a time.
const PREALLOCATED_KEYS: u64 = 128;
/// More keys are preallocated while this many are left, since the last leaf has yet to split.
const LEAF_KEYS_MAX: u64 = 17;
const VERSION: u8 = 1;
const LAST: u8 = 1;
/// The shard number of a sync marker, which replay skips.
const SYNC_MARKER: u32 = u32::MAX;

/// One record of a group. Its bytes are borrowed during replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry<B = Bytes> {
    /// The shard that wrote the record.
    pub shard: u32,
    /// The record's position in that shard's log.
    pub lsn: Lsn,
    /// The encoded record.
    pub bytes: B,
}

/// Receives each replayed record.
pub type VisitEntry<'a> = dyn FnMut(LogEntry<&[u8]>) + 'a;

/// The content of a group. Its records are shared with the memtables, and copied only into pieces.
#[derive(Debug, Default)]
pub struct Content {
    /// The entries without their records.
    headers: Vec<u8>,
    /// Each record, with the location of its header.
    records: Vec<(Range<usize>, LogEntry)>,
    record_bytes: usize,
}

impl Content {
    /// Appends a record.
    pub fn push(&mut self, shard: u32, lsn: Lsn, record: Bytes) {
        let start = self.headers.len();
        put_varint(&mut self.headers, u64::from(shard));
        put_varint(&mut self.headers, lsn.0);
        put_length(&mut self.headers, record.len());
        self.record_bytes += record.len();
        self.records.push((start..self.headers.len(), LogEntry { shard, lsn, bytes: record }));
    }

    /// Appends a sync marker, so that a commit without log records, such as a slot write, still leaves a
    /// group in the log.
    pub fn push_marker(&mut self) {
        self.push(SYNC_MARKER, Lsn(0), Bytes::new());
    }

    /// The encoded size.
    pub fn len(&self) -> usize {
        self.headers.len() + self.record_bytes
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The records, without sync markers.
    pub(super) fn entries(&self) -> impl Iterator<Item = LogEntry<&[u8]>> {
        let records = self.records.iter().filter(|(_, entry)| entry.shard != SYNC_MARKER);
        records.map(|(_, entry)| LogEntry { shard: entry.shard, lsn: entry.lsn, bytes: &*entry.bytes })
    }

    /// The encoding, in consecutive parts.
    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.records.iter().flat_map(|(header, record)| {
            let header = self.headers.get(header.clone()).unwrap_or_default();
            [header, record.bytes.as_ref()]
        })
    }
}

/// Splits a group's content into pieces, numbered from `first`. One at a time, so that each reuses the memory
/// of the previous one.
pub(super) fn pieces(segment: u64, first: u64, content: &Content) -> impl ExactSizeIterator<Item = Vec<u8>> {
    let count = content.len().div_ceil(PIECE_BYTES);
    let mut parts = content.parts();
    let mut unfinished = None;
    (0..count).map(move |index| {
        let mut missing = PIECE_BYTES.min(content.len() - index * PIECE_BYTES);
        let mut out = Vec::with_capacity(missing + PIECE_OVERHEAD_BYTES);
        out.push(VERSION);
        out.push(if index + 1 == count { LAST } else { 0 });
        out.extend_from_slice(&first.to_le_bytes());
        while missing > 0
            && let Some(part) = unfinished.take().or_else(|| parts.next())
        {
            let (taken, rest) = part.split_at(missing.min(part.len()));
            out.extend_from_slice(taken);
            missing -= taken.len();
            unfinished = (!rest.is_empty()).then_some(rest);
        }
        let checksum = checksum(segment, first + index as u64, &out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    })
}

fn checksum(segment: u64, sequence: u64, body: &[u8]) -> u32 {
    let position = crc32c::crc32c_append(crc32c::crc32c(&segment.to_le_bytes()), &sequence.to_le_bytes());
    crc32c::crc32c_append(position, body)
}

/// The writer of the open segment.
///
/// Keys are preallocated as empty values, so that the tree's leaves split while they are small. This happens
/// only shortly before use: the tree store cleans its file by rewriting entire leaves whose first fragments
/// are old, and a filled log leaf is large.
#[derive(Debug)]
pub struct SegmentWriter {
    segment: u64,
    next: u64,
    allocated: u64,
    bytes: u64,
    bytes_max: u64,
}

/// Creates a segment's tree, so that the manifest can list it before it contains records.
pub fn begin(trees: &impl TreeStore, segment: u64) -> Result<(), StoreError> {
    preallocate(trees, segment, 0..PREALLOCATED_KEYS)
}

fn preallocate(trees: &impl TreeStore, segment: u64, mut keys: Range<u64>) -> Result<(), StoreError> {
    keys.try_for_each(|sequence| trees.put(TreeName::Log(segment), &sequence.to_be_bytes(), &[]))
}

impl SegmentWriter {
    /// A writer for an empty segment that [`begin`] has created. It is full at `bytes_max`.
    pub fn new(segment: u64, bytes_max: u64) -> SegmentWriter {
        SegmentWriter { segment, next: 0, allocated: PREALLOCATED_KEYS, bytes: 0, bytes_max }
    }

    /// The segment number.
    pub fn segment(&self) -> u64 {
        self.segment
    }

    /// The number of pieces written.
    pub fn pieces(&self) -> u64 {
        self.next
    }

    /// Whether the segment accepts no further group.
    pub fn is_full(&self) -> bool {
        self.next >= SEGMENT_KEYS || self.bytes >= self.bytes_max
    }

    /// Whether the next segment should be prepared.
    pub fn is_half_full(&self) -> bool {
        self.next > SEGMENT_KEYS / 2 || self.bytes > self.bytes_max / 2
    }

    /// Writes a group, and returns its stored size. The group is durable after the next sync.
    pub fn append(&mut self, trees: &impl TreeStore, content: &Content) -> Result<u64, StoreError> {
        let bytes_before = self.bytes;
        for piece in pieces(self.segment, self.next, content) {
            self.put_piece(trees, &piece)?;
        }
        Ok(self.bytes - bytes_before)
    }

    fn put_piece(&mut self, trees: &impl TreeStore, piece: &[u8]) -> Result<(), StoreError> {
        if self.next + LEAF_KEYS_MAX >= self.allocated {
            preallocate(trees, self.segment, self.allocated..self.allocated + PREALLOCATED_KEYS)?;
            self.allocated += PREALLOCATED_KEYS;
        }
        trees.put(TreeName::Log(self.segment), &self.next.to_be_bytes(), piece)?;
        self.next += 1;
        self.bytes += piece.len() as u64;
        Ok(())
    }
}

/// Statistics of a replayed segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Each shard's last LSN in the segment.
    pub last: BTreeMap<u32, Lsn>,
    /// The total size of the pieces.
    pub bytes: u64,
    /// The number of pieces.
    pub pieces: u64,
    /// Whether the segment ends in a torn group. That group was never acknowledged, and is skipped.
    pub torn: bool,
}

/// Replays a segment's complete groups in order. The segment must not be written concurrently.
pub fn replay(
    trees: &impl TreeStore,
    segment: u64,
    visit: &mut VisitEntry<'_>,
) -> Result<Replayed, StoreError> {
    read(trees, SegmentReader { segment, ..SegmentReader::default() }, visit)
}

/// Replays the complete groups of a segment that may be written concurrently. Stops at the first unwritten
/// key: a later key may be filled by the time it is read, which in a sealed segment would be corruption.
pub fn replay_open(
    trees: &impl TreeStore,
    segment: u64,
    visit: &mut VisitEntry<'_>,
) -> Result<Replayed, StoreError> {
    read(trees, SegmentReader { segment, open: true, ..SegmentReader::default() }, visit)
}

fn read(
    trees: &impl TreeStore,
    mut reader: SegmentReader,
    visit: &mut VisitEntry<'_>,
) -> Result<Replayed, StoreError> {
    let mut result = Ok(());
    trees.walk(TreeName::Log(reader.segment), &mut |key, value| {
        result = reader.piece(key, value, visit);
        let done = reader.open && reader.ended;
        if result.is_ok() && !done { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result?;
    Ok(Replayed { torn: !reader.group.is_empty(), ..reader.replayed })
}

/// A verified piece of either version.
struct DecodedPiece<'a> {
    /// The sequence number of its group's first piece.
    first: u64,
    is_last: bool,
    content: Cow<'a, [u8]>,
}

/// Verifies the piece at a position, or names its problem.
fn decode(segment: u64, sequence: u64, piece: &[u8]) -> Result<DecodedPiece<'_>, &'static str> {
    if let Some((&framed::VERSION, frames)) = piece.split_first() {
        return framed::decode(segment, sequence, frames).ok_or("checksum mismatch");
    }
    let (body, expected) = piece.split_last_chunk().ok_or("a piece is too short")?;
    if checksum(segment, sequence, body) != u32::from_le_bytes(*expected) {
        return Err("checksum mismatch");
    }
    let mut input = ByteReader::new(body);
    if input.byte() != Some(VERSION) {
        return Err("unknown format version");
    }
    let (Some(flags), Some(first)) = (input.byte(), input.u64()) else {
        return Err("a piece is too short");
    };
    Ok(DecodedPiece { first, is_last: flags & LAST != 0, content: Cow::Borrowed(input.rest()) })
}

/// Reassembles groups from pieces, and detects gaps.
#[derive(Default)]
struct SegmentReader {
    segment: u64,
    /// Whether the segment may be written concurrently.
    open: bool,
    next: u64,
    /// Sequence number of the current group's first piece.
    first: u64,
    group: Vec<u8>,
    /// Whether an unwritten key has been seen.
    ended: bool,
    replayed: Replayed,
}

impl SegmentReader {
    fn piece(&mut self, key: &[u8], value: &[u8], visit: &mut VisitEntry<'_>) -> Result<(), StoreError> {
        if key != self.next.to_be_bytes() {
            return Err(self.corrupt("a key is missing"));
        }
        let sequence = self.next;
        self.next += 1;
        if value.is_empty() {
            self.ended = true;
            return Ok(());
        }
        if self.ended {
            return Err(self.corrupt("a group is missing"));
        }
        let DecodedPiece { first, is_last, content } =
            decode(self.segment, sequence, value).map_err(|problem| self.corrupt(problem))?;
        if self.group.is_empty() {
            self.first = sequence;
        }
        if first != self.first {
            return Err(self.corrupt("an incomplete group is followed by another"));
        }
        self.replayed.pieces += 1;
        self.replayed.bytes += u64::try_from(value.len()).unwrap_or(u64::MAX);
        // Most groups have one piece, which needs no copy.
        if !is_last || !self.group.is_empty() {
            self.group.extend_from_slice(&content);
        }
        if !is_last {
            return Ok(());
        }
        let group = core::mem::take(&mut self.group);
        let content = if group.is_empty() { &*content } else { group.as_slice() };
        self.entries(content, visit).ok_or_else(|| self.corrupt("a group is malformed"))
    }

    fn entries(&mut self, group: &[u8], visit: &mut VisitEntry<'_>) -> Option<()> {
        let mut input = ByteReader::new(group);
        while !input.rest().is_empty() {
            let shard = u32::try_from(input.varint()?).ok()?;
            let lsn = Lsn(input.varint()?);
            let bytes = input.length_prefixed()?;
            if shard == SYNC_MARKER {
                continue;
            }
            let last = self.replayed.last.entry(shard).or_default();
            *last = lsn.max(*last);
            visit(LogEntry { shard, lsn, bytes });
        }
        Some(())
    }

    fn corrupt(&self, problem: &str) -> StoreError {
        let position = self.next.saturating_sub(1);
        StoreError::Corrupt(format!("commit log segment {}, piece {position}: {problem}", self.segment))
    }
}
