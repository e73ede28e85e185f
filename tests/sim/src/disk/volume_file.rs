//! The file of one simulated volume, and the oracle of what its parity can restore.
//!
//! The oracle knows only which bits are wrong. It reads no row, and shares no code with the node's reader.

use anser_machine::TableId;
use anser_storage::volume::RowMap;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Small, so that even the volumes of tiny memtables have several rows.
pub(super) const ROW_BYTES: usize = 256;

/// A chunk, by its table and its number.
pub(super) type ChunkId = (TableId, u32);

/// The place of a byte in a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spot {
    pub column: usize,
    pub row: usize,
}

impl Spot {
    /// The place of a position in the volume's data.
    pub fn of(position: usize) -> Spot {
        Spot { column: position % ROW_BYTES, row: position / ROW_BYTES }
    }
}

/// A sealed volume.
#[derive(Clone, Debug)]
pub(super) struct VolumeFile {
    pub map: Arc<RowMap>,
    pub content: Vec<u8>,
    /// The bits in which it differs from a volume of the same chunks as the engine wrote them.
    errors: BTreeMap<Spot, u8>,
}

impl VolumeFile {
    pub fn new(map: Arc<RowMap>, content: Vec<u8>) -> VolumeFile {
        VolumeFile { map, content, errors: BTreeMap::new() }
    }

    pub fn parity_row(&self) -> usize {
        self.map.rows.len() - 1
    }

    /// Whether the spot's row is long enough to have it.
    pub fn has(&self, spot: Spot) -> bool {
        spot.column < self.map.rows[spot.row].bytes as usize
    }

    /// Each chunk with its range in the volume's data.
    pub fn chunks(&self) -> Vec<(ChunkId, Range<usize>)> {
        let mut chunks = Vec::new();
        let mut start = 0;
        for extent in &self.map.extents {
            for (number, length) in (extent.first..).zip(&extent.lengths) {
                let end = start + usize::from(*length);
                chunks.push(((extent.table(), number), start..end));
                start = end;
            }
        }
        chunks
    }

    /// Flips bits of the file. A second call restores them.
    pub fn flip(&mut self, spot: Spot, mask: u8) {
        self.content[self.map.rows[spot.row].offset as usize + spot.column] ^= mask;
        self.note_error(spot, mask);
    }

    /// Notes bits that were already wrong when a rewrite copied them. The new parity row repeats the error.
    pub fn inherit(&mut self, spot: Spot, mask: u8) {
        self.note_error(spot, mask);
        self.note_error(Spot { row: self.parity_row(), ..spot }, mask);
    }

    fn note_error(&mut self, spot: Spot, mask: u8) {
        let error = self.errors.remove(&spot).unwrap_or(0) ^ mask;
        if error != 0 {
            self.errors.insert(spot, error);
        }
    }

    /// Whether the file has lost its end, or is missing.
    fn is_short(&self) -> bool {
        (self.content.len() as u64) < self.map.file_bytes
    }

    fn is_cut_off(&self, spot: Spot) -> bool {
        self.map.rows[spot.row].offset as usize + spot.column >= self.content.len()
    }

    pub fn has_errors(&self) -> bool {
        self.is_short() || !self.errors.is_empty()
    }

    pub fn has_error_in_column(&self, column: usize) -> bool {
        self.is_short() || self.errors.keys().any(|spot| spot.column == column)
    }

    /// The chunks that parity cannot restore.
    pub fn lost_chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.chunks().into_iter().filter(move |(_, range)| self.is_lost(range)).map(|(chunk, _)| chunk)
    }

    /// A chunk with errors in one row needs the parity of its part in that row. With errors in several rows,
    /// it needs that of all its parts.
    fn is_lost(&self, range: &Range<usize>) -> bool {
        // The parity row comes last, so a cut within the data takes all of it.
        if self.is_cut_off(Spot::of(range.end - 1)) {
            return true;
        }
        let is_inside = |spot: &&Spot| {
            spot.row < self.parity_row() && range.contains(&(spot.row * ROW_BYTES + spot.column))
        };
        let bad_rows = Vec::from_iter(self.errors.keys().filter(is_inside).map(|spot| spot.row));
        let Some(first) = bad_rows.first() else { return false };
        let needs_all = bad_rows.iter().any(|row| row != first);
        range.clone().map(Spot::of).any(|spot| (needs_all || spot.row == *first) && !self.is_covered(spot))
    }

    /// Whether the other rows yield the original byte: their errors in its column cancel each other.
    fn is_covered(&self, spot: Spot) -> bool {
        if self.is_cut_off(Spot { row: self.parity_row(), ..spot }) {
            return false;
        }
        let column = self.errors.range(Spot { row: 0, ..spot }..=Spot { row: usize::MAX, ..spot });
        let others = column.filter(|(other, _)| other.row != spot.row);
        others.fold(0_u8, |sum, (_, error)| sum ^ error) == 0
    }
}
