//! Finds the blocks in the data of volumes whose row maps are lost.
//!
//! A chunk stores neither its length, nor the table and the number that its checksum covers. Running the
//! checksum backwards yields the chunk's **tag**: its number, XORed with a constant of its table. The tags of
//! consecutive chunks thus differ as `n` and `n + 1` do, in a run of low bits. A wrong length or a damaged
//! byte yields a random tag instead, so each chunk is verified by its neighbour.
//!
//! Deliberately absent: parity, and the IDs of the tables, which would not tell their ages.

use super::{CHUNK_BYTES, CHUNKS_MAX, FRAME_BYTES, VERSION};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use anser_model::encoding::ByteReader;
use bytes::Bytes;
use core::mem::take;
use core::ops::Range;

/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const CHECKSUM_BYTES: usize = size_of::<u32>();
const HEADER_BYTES: usize = FRAME_BYTES - CHECKSUM_BYTES;
/// Most tables that a later chunk may continue. Tables are written alternately, and span volumes.
const OPEN_TABLES_MAX: usize = 128;

/// A part of a volume's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSpan {
    /// The volume's number.
    pub volume: u64,
    /// The positions in the concatenation of its rows.
    pub bytes: Range<usize>,
}

/// A chunk's place in its block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Header {
    index: u32,
    count: u32,
}

impl Header {
    fn of(data: &[u8]) -> Option<Header> {
        let mut reader = ByteReader::new(data.strip_prefix(&[VERSION])?);
        let header = Header { index: reader.u32()?, count: reader.u32()? };
        (header.index < header.count && header.count <= CHUNKS_MAX).then_some(header)
    }
}

/// One length that a chunk may have.
#[derive(Clone, Copy, Debug)]
struct Guess {
    length: usize,
    tag: u32,
    /// Whether a header follows, as it does after every chunk but the last before a gap.
    has_successor: bool,
}

/// Undoes the step of the checksum for one bit.
fn step_back(state: u32) -> u32 {
    if state >> 31 == 1 { ((state ^ POLYNOMIAL) << 1) | 1 } else { state << 1 }
}

/// Every length of a chunk at the start of `data`, with the tag that it implies.
fn guesses(data: &[u8]) -> impl Iterator<Item = Guess> + '_ {
    // The checksum is linear. Each set bit adds its weight to the tag, and so does the final inversion.
    let mut weight = (0..u32::BITS).fold(1_u32, |weight, _| step_back(weight));
    let mut inversion = u32::MAX;
    let mut sum = 0_u32;
    let all = data.iter().zip(1..=CHUNK_BYTES + FRAME_BYTES).map(move |(byte, length)| {
        for bit in 0..u8::BITS {
            sum ^= weight * u32::from((*byte >> bit) & 1);
            weight = step_back(weight);
            inversion = step_back(inversion);
        }
        Guess {
            length,
            tag: sum ^ inversion,
            has_successor: data.get(length..).and_then(Header::of).is_some(),
        }
    });
    all.filter(|guess| guess.length >= FRAME_BYTES)
}

/// Whether two tags can be those of consecutive chunks.
fn are_consecutive(tag: u32, next: u32) -> bool {
    let difference = tag ^ next;
    difference != 0 && difference & difference.wrapping_add(1) == 0
}

/// A table of which some chunks were found.
#[derive(Debug, Default)]
struct OpenTable {
    /// The tag of its latest chunk.
    tag: u32,
    /// The number of chunks found.
    chunks: u32,
    /// The header that continues its incomplete block.
    expected: Option<Header>,
    /// The parts of that block, and their content.
    spans: Vec<VolumeSpan>,
    content: Vec<u8>,
}

impl OpenTable {
    /// Whether this is exactly the next tag of a table that was found from its start.
    fn expects(&self, tag: u32) -> bool {
        self.tag ^ tag == self.chunks.wrapping_sub(1) ^ self.chunks
    }

    /// Adds a chunk, and returns whether it completes a block.
    fn push(&mut self, header: Header, tag: u32, span: VolumeSpan, content: &[u8]) -> bool {
        // Across a gap, tags can seem consecutive although chunks are missing. That would splice two blocks.
        let is_adjacent = self.spans.last().is_some_and(|last| {
            last.volume == span.volume && last.bytes.end + FRAME_BYTES == span.bytes.start
        });
        let continues = self.expected.take() == Some(header) && (is_adjacent || self.expects(tag));
        self.tag = tag;
        self.chunks = self.chunks.wrapping_add(1);
        if !continues {
            self.spans.clear();
            self.content.clear();
            if header.index > 0 {
                return false;
            }
        }
        self.spans.push(span);
        self.content.extend_from_slice(content);
        self.expected = Some(Header { index: header.index + 1, ..header });
        header.index + 1 == header.count
    }
}

/// A search through the volumes of a store, in the order of their numbers.
#[derive(Debug, Default)]
pub(crate) struct BlockFinder {
    /// The most recently continued first.
    open: VecDeque<OpenTable>,
}

impl BlockFinder {
    /// Passes each block and each table's metadata to `found`, with its place. Returns the size of the gaps
    /// before the last chunk.
    pub fn search(
        &mut self,
        volume: u64,
        data: &[u8],
        found: &mut dyn FnMut(Vec<VolumeSpan>, Bytes),
    ) -> usize {
        let mut position = 0;
        let mut previous_end = 0;
        let mut gap_bytes = 0;
        while let Some(rest) = data.get(position..) {
            if let Some(header) = Header::of(rest)
                && let Some((guess, mut table)) = self.verify(rest)
            {
                let bytes = position + HEADER_BYTES..position + guess.length - CHECKSUM_BYTES;
                let content = data.get(bytes.clone()).unwrap_or_default();
                if table.push(header, guess.tag, VolumeSpan { volume, bytes }, content) {
                    found(take(&mut table.spans), take(&mut table.content).into());
                }
                self.open.push_front(table);
                self.open.truncate(OPEN_TABLES_MAX);
                gap_bytes += position - previous_end;
                position += guess.length;
                previous_end = position;
            } else {
                position += 1;
            }
        }
        gap_bytes
    }

    /// Verifies the chunk at the start of `data`, and takes its table. Where no header confirms a length,
    /// thousands are tried, so fewer tags are accepted.
    fn verify(&mut self, data: &[u8]) -> Option<(Guess, OpenTable)> {
        let likely = || guesses(data).filter(|guess| guess.has_successor);
        // Usually the chunk continues a table.
        for guess in likely() {
            if let Some(index) = self.open.iter().position(|table| are_consecutive(table.tag, guess.tag)) {
                return Some((guess, self.open.remove(index)?));
            }
        }
        // The first chunk of a table, or after a gap, is verified by the next one.
        for guess in likely() {
            let confirms = |next: Guess| {
                guess.tag ^ next.tag == 1 || (next.has_successor && are_consecutive(guess.tag, next.tag))
            };
            if guesses(data.get(guess.length..)?).any(confirms) {
                return Some((guess, OpenTable::default()));
            }
        }
        // No header follows the last chunk of a volume, or the last before a gap.
        for guess in guesses(data) {
            let is_of_latest = self.open.front().is_some_and(|table| are_consecutive(table.tag, guess.tag));
            let index = if is_of_latest {
                Some(0)
            } else {
                self.open.iter().position(|table| table.expects(guess.tag))
            };
            if let Some(index) = index {
                return Some((guess, self.open.remove(index)?));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::shard::noise;
    use crate::table::chunk::cut;
    use anser_machine::TableId;

    fn chunks_of(table: u64, blocks: &[Bytes]) -> Vec<Vec<u8>> {
        let mut chunks = Vec::new();
        for block in blocks {
            let first = chunks.len() as u32;
            chunks.extend(cut(TableId(table), first, block));
        }
        chunks
    }

    fn blocks_in(volumes: &[Vec<u8>]) -> Vec<Bytes> {
        let mut finder = BlockFinder::default();
        let mut blocks = Vec::new();
        for (data, volume) in volumes.iter().zip(0..) {
            finder.search(volume, data, &mut |_, block| blocks.push(block));
        }
        blocks
    }

    #[test]
    fn block_is_found_across_other_tables_and_volumes() {
        let blocks = [noise(1, 300), noise(2, 40), noise(3, 17 * CHUNK_BYTES)];
        let small = chunks_of(7, &blocks[..2]);
        let large = chunks_of(8, &blocks[2..]);
        let first = [large[..8].concat(), small.concat(), large[8..16].concat(), vec![0; 9000]].concat();
        assert_eq!(blocks_in(&[first, large[16].clone()]), blocks);
    }

    #[test]
    fn flipped_bit_costs_only_its_block() {
        let mut blocks: Vec<Bytes> = (1..8).map(|seed| noise(seed, 30)).collect();
        let chunks = chunks_of(7, &blocks);
        blocks.remove(3);
        for position in 0..chunks[3].len() {
            let mut damaged = chunks.clone();
            damaged[3][position] ^= 4;
            assert_eq!(blocks_in(&[damaged.concat()]), blocks, "{position}");
        }
    }

    #[test]
    fn blocks_are_not_spliced_across_a_gap() {
        let chunks = chunks_of(7, &[noise(1, 8 * CHUNK_BYTES), noise(2, 8 * CHUNK_BYTES)]);
        // The numbers 3 and 12 differ in all their low bits, and chunk 12 has the index that follows 3.
        assert!(blocks_in(&[chunks[..4].concat(), chunks[12..].concat()]).is_empty());
    }
}
