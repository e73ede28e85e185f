//! Finds the rows of a volume whose row map is lost, by their headers.
//!
//! Deliberately absent: verification, and the end of the last row. The chunks within have checksums.

use super::{FILE, HEADER_BYTES, MAGIC, MARK_BYTES};
use anser_storage::volume::ROW_BYTES;
use memchr::memmem;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Most headers that are tried for the volume's mark.
const MARK_ATTEMPTS_MAX: usize = 8;

/// The data rows of one volume.
#[derive(Debug)]
pub(crate) struct UnmappedVolume {
    file: PathBuf,
    /// The place of each row's content in the file, by its number.
    rows: BTreeMap<usize, Range<usize>>,
}

/// The magic and the mark. A value may contain the headers of another volume, but only after the first of
/// this one. A mark that occurs only once is probably damaged.
fn header_prefix(content: &[u8]) -> Option<&[u8]> {
    let starts = memmem::find_iter(content, MAGIC).take(MARK_ATTEMPTS_MAX);
    let prefixes: Vec<&[u8]> =
        starts.filter_map(|start| content.get(start..start + MAGIC.len() + MARK_BYTES)).collect();
    let repeated = prefixes.iter().find(|prefix| memmem::find_iter(content, **prefix).nth(1).is_some());
    repeated.or(prefixes.first()).copied()
}

impl UnmappedVolume {
    /// The file that holds the rows of the volume in `dir`.
    pub fn file_in(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// Searches the `content` of a volume's file. Returns `None` if it has no header.
    pub fn find(file: PathBuf, content: &[u8]) -> Option<UnmappedVolume> {
        let prefix = header_prefix(content)?;
        let number_max = content.len() / ROW_BYTES + 1;
        let mut rows = BTreeMap::new();
        let mut headers = memmem::find_iter(content, prefix).peekable();
        while let Some(header) = headers.next() {
            let start = header + HEADER_BYTES;
            let end = headers.peek().map_or(content.len(), |next| *next).min(start + ROW_BYTES);
            let Some(number) = content.get(header..start).and_then(|header| header.last_chunk::<4>()) else {
                break;
            };
            let number = u32::from_le_bytes(*number) as usize;
            if number <= number_max {
                rows.entry(number).or_insert(start..end);
            }
        }
        // The last row is parity, in which the XOR of three chunks could pass for a chunk.
        if rows.last_key_value().is_some_and(|(number, _)| *number > 0) {
            rows.pop_last();
        }
        Some(UnmappedVolume { file, rows })
    }

    /// The volume's data, with zeros for the rows that were not found.
    pub fn data(&self, content: &[u8]) -> Vec<u8> {
        let mut data = Vec::with_capacity(content.len());
        for (number, place) in &self.rows {
            data.resize(number * ROW_BYTES, 0);
            data.extend_from_slice(content.get(place.clone()).unwrap_or_default());
        }
        data
    }

    /// Reads a part of that data from the file.
    pub fn read(&self, bytes: Range<usize>) -> Option<Vec<u8>> {
        let file = File::open(&self.file).ok()?;
        let mut data = vec![0; bytes.len()];
        let mut done = 0;
        while done < data.len() {
            let position = bytes.start + done;
            let column = position % ROW_BYTES;
            let offset = self.rows.get(&(position / ROW_BYTES))?.start + column;
            let end = data.len().min(done + ROW_BYTES - column);
            file.read_exact_at(data.get_mut(done..end)?, offset as u64).ok()?;
            done = end;
        }
        Some(data)
    }
}
