//! Reads the data of a sealed volume by offset, and restores damaged data from the parity row.
//!
//! A range is restored from the same columns of all other rows. Not from whole rows, since damage in two rows
//! would then be beyond repair even if it is in different columns.
//!
//! Deliberately absent: verification of reads. Each chunk has a checksum, which covers its table and number.

use super::map::{Row, RowMap, RowPart, row_parts};
use crate::platform::{self, CORRUPTION_ERRORS};
use anser_storage::store::StoreError;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// Whether a read may block on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Blocking is allowed.
    Allowed,
    /// Only data in the OS page cache is read.
    Never,
}

/// XORs `source` into the start of `target`.
pub(super) fn xor_into(target: &mut [u8], source: &[u8]) {
    target.iter_mut().zip(source).for_each(|(target, source)| *target ^= source);
}

/// Classifies an error from opening or reading a volume. A missing or truncated file is corruption. `EIO` may
/// be a lost sector or transient. Other errors say nothing about the stored data.
pub(super) fn read_error(id: u64, error: &io::Error) -> StoreError {
    let message = format!("cannot read volume {id}: {error}");
    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) {
        return StoreError::Corrupt(message);
    }
    match Errno::from_io_error(error) {
        Some(code) if code == Errno::IO || CORRUPTION_ERRORS.contains(&code) => {
            StoreError::Unreadable(message)
        }
        Some(_) | None => StoreError::Failed(message),
    }
}

/// An open volume file.
pub(super) struct VolumeReader<'a> {
    pub map: &'a RowMap,
    pub file: Arc<File>,
}

impl VolumeReader<'_> {
    /// Reads a range of the volume's data.
    pub fn read(&self, range: Range<usize>, wait: Wait) -> Result<Vec<u8>, StoreError> {
        self.assemble(range, |part, target| self.read_part(part, target, wait))
    }

    /// Restores a chunk from the other rows, or returns `None` if the result is not `is_intact`.
    ///
    /// A chunk may span two rows. Restoring one part reads the other part's row, which may be the damaged
    /// one, so each part is also restored alone.
    pub fn restore(
        &self,
        range: Range<usize>,
        is_intact: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let rows = Vec::from_iter(row_parts(range.clone()).map(|part| part.row));
        let all_rows = (rows.len() > 1).then_some(rows.as_slice());
        let mut failure = None;
        for suspects in rows.chunks(1).chain(all_rows) {
            let restored = self.assemble(range.clone(), |part, target| match suspects.contains(&part.row) {
                true => self.xor_other_rows(part, target),
                false => self.read_part(part, target, Wait::Allowed),
            });
            match restored {
                Ok(restored) if is_intact(&restored) => return Ok(Some(restored)),
                Ok(_) | Err(StoreError::Corrupt(_)) => {}
                Err(error) => failure = Some(error),
            }
        }
        // After an I/O error, a retry may succeed.
        failure.map_or(Ok(None), Err)
    }

    fn read_part(&self, part: &RowPart, target: &mut [u8], wait: Wait) -> io::Result<()> {
        let row = self.map.rows.get(part.row).ok_or(ErrorKind::InvalidInput)?;
        self.read_at(row.offset + part.columns.start as u64, target, wait)
    }

    fn xor_other_rows(&self, part: &RowPart, target: &mut [u8]) -> io::Result<()> {
        let mut buffer = Vec::new();
        for (_, row) in self.map.rows.iter().enumerate().filter(|(number, _)| *number != part.row) {
            let end = part.columns.end.min(row.bytes as usize);
            buffer.resize(end.saturating_sub(part.columns.start), 0);
            self.read_at(row.offset + part.columns.start as u64, &mut buffer, Wait::Allowed)?;
            xor_into(target, &buffer);
        }
        Ok(())
    }

    /// Whether a row matches its checksum.
    pub fn is_intact(&self, row: &Row) -> Result<bool, StoreError> {
        let mut content = vec![0; row.bytes as usize];
        self.read_at(row.offset, &mut content, Wait::Allowed)
            .map_err(|error| read_error(self.map.id, &error))?;
        Ok(crc32c::crc32c(&content) == row.checksum)
    }

    /// Has `fill` produce each row's part of a range, in a zeroed buffer.
    fn assemble(
        &self,
        range: Range<usize>,
        mut fill: impl FnMut(&RowPart, &mut [u8]) -> io::Result<()>,
    ) -> Result<Vec<u8>, StoreError> {
        let mut data = vec![0; range.len()];
        let mut rest = data.as_mut_slice();
        for part in row_parts(range) {
            let (target, after) = rest.split_at_mut(part.columns.len());
            fill(&part, target).map_err(|error| read_error(self.map.id, &error))?;
            rest = after;
        }
        Ok(data)
    }

    fn read_at(&self, offset: u64, target: &mut [u8], wait: Wait) -> io::Result<()> {
        match wait {
            Wait::Allowed => self.file.read_exact_at(target, offset),
            Wait::Never => platform::read_cached(&self.file, target, offset),
        }
    }
}
