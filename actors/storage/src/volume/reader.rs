//! Reads the chunks of sealed volumes by offset, and restores damaged ones from the parity row.
//!
//! A chunk is restored from the same columns of all other rows. Not from whole rows, since damage in two rows
//! would then be beyond repair even if it is in different columns.
//!
//! Invariant: a restored chunk matches its checksum, and its volume is marked for a rewrite. A corrupt
//! chunk that parity cannot restore makes all tables of its volume suspects.

use super::index::{Volume, VolumeIndex};
use super::map::{Row, RowMap, RowPart, total_length, xor_into};
use crate::store::{BUNDLE_CHUNKS, ChunkSource, StoreError, SurveyReport};
use crate::table::chunk;
use alloc::format;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;
use core::ops::Range;

/// The files of the sealed volumes, and the recipient of reports about them.
pub trait VolumeFiles {
    /// Fills `target` from a position in a volume's file. A missing or short file is corrupt.
    fn read_at(&self, volume: u64, offset: u64, target: &mut [u8]) -> Result<(), StoreError>;
    /// Called for each chunk that was restored from parity.
    fn on_restored(&self) {}
    /// Called for the first damage of any kind that is found in a volume.
    fn on_first_finding(&self) {}
    /// Called once for a volume that needs a rewrite.
    fn on_damaged(&self, _volume: u64, _finding: &str) {}
    /// Called once for a volume whose tables need a [survey](crate::store::Surveys).
    fn on_suspect(&self, _map: &RowMap, _finding: &str) {}
}

/// Reads the volumes of an index.
#[derive(Debug)]
pub struct VolumeReader<'a, F> {
    /// The places of the chunks.
    pub index: &'a VolumeIndex,
    /// The files of its volumes.
    pub files: &'a F,
}

impl<F: VolumeFiles> VolumeReader<'_, F> {
    /// Reads up to `count` chunks of one extent, without verifying them. Returns none if `first` is absent.
    pub fn chunks_as_stored(&self, table: TableId, first: u32, count: u32) -> Result<Vec<Bytes>, StoreError> {
        let Some((volume, extent)) = self.index.find(table, first) else { return Ok(Vec::new()) };
        let Some((start, lengths)) = extent.chunks_from(first) else { return Ok(Vec::new()) };
        let lengths = lengths.get(..count as usize).unwrap_or(lengths);
        let mut data = Bytes::from(self.read(&volume.map, start..start + total_length(lengths), &[])?);
        Ok(lengths.iter().map(|length| data.split_to(usize::from(*length))).collect())
    }

    /// Reads a chunk, and restores it if it is corrupt or unreadable. If the parity row cannot restore it
    /// either, returns it as stored: the caller verifies it, and so locates the damage.
    pub fn chunk(&self, table: TableId, number: u32) -> Result<Option<Bytes>, StoreError> {
        let Some((volume, extent)) = self.index.find(table, number) else { return Ok(None) };
        let Some((start, [length, ..])) = extent.chunks_from(number) else { return Ok(None) };
        let range = start..start + usize::from(*length);
        let is_intact = |content: &[u8]| chunk::is_intact(table, number, content);
        let stored = match self.read(&volume.map, range.clone(), &[]) {
            Ok(stored) if is_intact(stored.as_slice()) => return Ok(Some(stored.into())),
            Err(error @ StoreError::Failed(_)) => return Err(error),
            damaged => damaged,
        };
        let Some(restored) = self.restore(&volume.map, range, is_intact)? else {
            // The volume is not marked for a rewrite, which would copy the damage again and again.
            if !matches!(stored, Err(StoreError::Unreadable(_))) {
                self.note_suspect(
                    volume,
                    &format!("parity cannot restore chunk {number} of table {}", table.0),
                );
            }
            return Ok(Some(stored?.into()));
        };
        self.files.on_restored();
        self.note_damage(volume, &format!("restored chunk {number} of table {} from parity", table.0));
        Ok(Some(restored.into()))
    }

    /// Compares the files with the catalogue, at a start (I-203). `file_bytes` returns the size of a volume's
    /// file, which is 0 if it is missing, and `None` if it is unknown.
    pub fn check_sizes(&self, file_bytes: impl Fn(u64) -> Option<u64>) {
        for volume in self.index.volumes() {
            let expected = volume.map.file_bytes;
            if let Some(found) = file_bytes(volume.map.id)
                && found < expected
            {
                let finding = format!("{} of its {expected} bytes are missing", expected - found);
                self.note_suspect(volume, &finding);
                self.note_damage(volume, &finding);
            }
        }
    }

    /// Has the volumes with an SSTable's damaged index rewritten, if a survey has found its copy readable.
    pub fn restore_index(&self, report: &SurveyReport) {
        let Some(chunks) = report.restorable_index.clone() else { return };
        let finding = format!("only its copy has the index of SSTable {}", report.sstable.0);
        for (volume, _) in chunks.filter_map(|number| self.index.find(report.sstable, number)) {
            self.note_damage(volume, &finding);
        }
    }

    /// Verifies one row of a volume, and has the volume rewritten if the row is damaged. Returns whether the
    /// row exists and is intact.
    ///
    /// No other read finds damage in the parity row or in a dropped table, although it weakens the parity.
    pub fn scrub_row(&self, id: u64, number: usize) -> Result<bool, StoreError> {
        let Some(volume) = self.index.volume(id) else { return Ok(false) };
        let Some(row) = volume.map.rows.get(number) else { return Ok(false) };
        match self.is_row_intact(id, row) {
            Ok(true) => return Ok(true),
            Ok(false) => self.note_damage(volume, &format!("row {number} fails its checksum")),
            Err(error @ StoreError::Failed(_)) => return Err(error),
            Err(error) => self.note_damage(volume, &format!("{error}")),
        }
        Ok(false)
    }

    /// The numbers of a volume's rows that fail their checksums.
    pub fn damaged_rows(&self, map: &RowMap) -> Result<Vec<usize>, StoreError> {
        let mut damaged = Vec::new();
        for (number, row) in map.rows.iter().enumerate() {
            if !self.is_row_intact(map.id, row)? {
                damaged.push(number);
            }
        }
        Ok(damaged)
    }

    fn is_row_intact(&self, id: u64, row: &Row) -> Result<bool, StoreError> {
        let mut content = alloc::vec![0; row.bytes as usize];
        self.files.read_at(id, row.offset, &mut content)?;
        Ok(crc32c::crc32c(&content) == row.checksum)
    }

    fn note_suspect(&self, volume: &Volume, finding: &str) {
        if volume.is_sound() {
            self.files.on_first_finding();
        }
        if volume.mark_suspect() {
            self.files.on_suspect(&volume.map, finding);
        }
    }

    fn note_damage(&self, volume: &Volume, finding: &str) {
        if volume.is_sound() {
            self.files.on_first_finding();
        }
        if volume.mark_damaged() {
            self.files.on_damaged(volume.map.id, finding);
        }
    }

    /// Restores a chunk from the other rows, or returns `None` if the result is not `is_intact`.
    ///
    /// A chunk may span rows. Restoring one part reads the row of another part, which may be the damaged
    /// one, so each part is also restored alone.
    fn restore(
        &self,
        map: &RowMap,
        range: Range<usize>,
        is_intact: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let rows = Vec::from_iter(map.row_parts(range.clone()).map(|part| part.row));
        let all_rows = (rows.len() > 1).then_some(rows.as_slice());
        let mut failure = None;
        for suspects in rows.chunks(1).chain(all_rows) {
            match self.read(map, range.clone(), suspects) {
                Ok(restored) if is_intact(&restored) => return Ok(Some(restored)),
                Ok(_) | Err(StoreError::Corrupt(_)) => {}
                Err(error) => failure = Some(error),
            }
        }
        // After an I/O error, a retry may succeed.
        failure.map_or(Ok(None), Err)
    }

    /// Reads a range of a volume's data. The parts in the rows `suspects` are computed from the other rows.
    fn read(&self, map: &RowMap, range: Range<usize>, suspects: &[usize]) -> Result<Vec<u8>, StoreError> {
        let mut data = alloc::vec![0; range.len()];
        let mut rest = data.as_mut_slice();
        for part in map.row_parts(range) {
            let (target, after) = rest.split_at_mut(part.columns.len());
            match map.rows.get(part.row) {
                Some(_) if suspects.contains(&part.row) => self.xor_other_rows(map, &part, target)?,
                Some(row) => self.files.read_at(map.id, row.offset + part.columns.start as u64, target)?,
                None => return Err(StoreError::Failed(format!("volume {} has no row {}", map.id, part.row))),
            }
            rest = after;
        }
        Ok(data)
    }

    fn xor_other_rows(&self, map: &RowMap, part: &RowPart, target: &mut [u8]) -> Result<(), StoreError> {
        let mut buffer = Vec::new();
        for (number, row) in map.rows.iter().enumerate() {
            // The last data row may be short, and counts as padded with zeros.
            let end = part.columns.end.min(row.bytes as usize);
            if number != part.row && end > part.columns.start {
                buffer.resize(end - part.columns.start, 0);
                self.files.read_at(map.id, row.offset + part.columns.start as u64, &mut buffer)?;
                xor_into(target, &buffer);
            }
        }
        Ok(())
    }
}

impl<F: VolumeFiles> ChunkSource for VolumeReader<'_, F> {
    /// Reads to the end of the bundle, and restores damaged chunks if possible.
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        let count = BUNDLE_CHUNKS - first % BUNDLE_CHUNKS;
        // After an error, each chunk is read again by itself.
        let mut stored = self.chunks_as_stored(table, first, count).unwrap_or_default().into_iter();
        let mut chunks = Vec::with_capacity(stored.len());
        for number in first..first.saturating_add(count) {
            let found = match stored.next() {
                Some(content) if chunk::is_intact(table, number, &content) => Ok(Some(content)),
                Some(_) | None => self.chunk(table, number),
            };
            match found {
                Ok(Some(content)) => chunks.push(content),
                Err(error) if chunks.is_empty() => return Err(error),
                // The error of a later chunk is reported to the read that needs that chunk.
                Ok(None) | Err(_) => break,
            }
        }
        Ok(chunks)
    }
}
