//! The sled database of one volume: writes it, seals it, and reads a copy of it through sled.
//!
//! Each row is the only value of its own tree, so that sled writes it once and never rewrites it with a
//! neighbour. The value is a header and the row's content. The header consists of [`MAGIC`], a random mark of
//! 16 bytes that is the same in the whole volume, and the row's number (4 bytes). Sealing finds the rows by
//! their headers, so nothing here parses sled's file format.
//!
//! Invariant: sled never opens a sealed volume, since opening writes to it.

pub(super) mod unmapped;

use crate::durable::sync_dir;
use crate::sled_trees::database::io_threads;
use crate::sled_trees::errors::{failed, guarded, read_error};
use crate::sled_trees::garbage;
use anser_storage::store::StoreError;
use anser_storage::volume::Row;
use memchr::memmem::Finder;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The file that holds the rows, within a volume's directory.
pub(crate) const FILE: &str = "db";
/// The start of a row's header. The digit is the version of the layout.
const MAGIC: &[u8; 8] = b"ANSERRW1";
const MARK_BYTES: usize = 16;
const HEADER_BYTES: usize = MAGIC.len() + MARK_BYTES + size_of::<u32>();
/// The key of a row within its tree.
const KEY: &[u8] = b"row";
/// sled's segment size. A row must fit into a quarter of it, and never spans two segments.
const SEGMENT_BYTES: usize = 2 << 20;
/// sled's cache can be minimal, since it reads each row at most once.
const CACHE_BYTES: u64 = 1 << 20;

fn tree_name(row: usize) -> String {
    format!("row/{row}")
}

fn open(dir: &Path) -> sled::Result<sled::Db> {
    sled::Config::new()
        .path(dir)
        .mode(sled::Mode::HighThroughput)
        .segment_size(SEGMENT_BYTES)
        .cache_capacity(CACHE_BYTES)
        .flush_every_ms(None)
        .open()
}

/// Runs a step of writing. Every error and panic is a failure: corruption would refer to stored data.
fn writing<T>(dir: &Path, step: impl FnOnce() -> sled::Result<T>) -> Result<T, StoreError> {
    guarded(|| step().map_err(failed)).map_err(|error| {
        let reason = match error {
            StoreError::Failed(reason) => reason,
            StoreError::Corrupt(_) | StoreError::Unreadable(_) => "sled panicked".into(),
        };
        StoreError::Failed(format!("cannot write volume {}: {reason}", dir.display()))
    })
}

/// A volume's database that is being written.
#[derive(Debug)]
pub(super) struct VolumeDatabase {
    dir: PathBuf,
    /// `None` once it is closed.
    db: Option<sled::Db>,
    /// Opened before the first row is written, so that its sync reports every failed write.
    file: File,
    /// The magic and the mark.
    prefix: Vec<u8>,
    /// The rows so far, without their offsets.
    rows: Vec<Row>,
}

impl VolumeDatabase {
    /// Creates a database in `dir`, which must not exist.
    pub fn create(dir: PathBuf) -> Result<VolumeDatabase, StoreError> {
        let mut mark = [0; MARK_BYTES];
        getrandom::fill(&mut mark).map_err(failed)?;
        let (db, file) = writing(&dir, || {
            fs::create_dir(&dir)?;
            let db = open(&dir)?;
            Ok((db, File::open(dir.join(FILE))?))
        })?;
        let prefix = [MAGIC.as_slice(), &mark].concat();
        Ok(VolumeDatabase { dir, db: Some(db), file, prefix, rows: Vec::new() })
    }

    /// Writes the next row.
    pub fn append(&mut self, content: &[u8]) -> Result<(), StoreError> {
        let db = self.db.as_ref().ok_or_else(|| failed("the volume is closed"))?;
        let number = u32::try_from(self.rows.len()).map_err(failed)?;
        let value = [&self.prefix, number.to_le_bytes().as_slice(), content].concat();
        io_threads::resume();
        writing(&self.dir, || db.open_tree(tree_name(self.rows.len()))?.insert(KEY, value))?;
        self.rows.push(Row::at(0, content));
        Ok(())
    }

    /// Closes the database, makes it durable, and verifies every row. Returns the rows and the file's size.
    pub fn seal(mut self) -> Result<(Vec<Row>, u64), StoreError> {
        let db = self.db.take();
        writing(&self.dir, || db.map_or(Ok(0), |db| db.flush()))?;
        garbage::collect();
        writing(&self.dir, || {
            self.sync()?;
            Ok((self.find_rows()?, self.file.metadata()?.len()))
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_all()?;
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_name() != FILE && entry.file_type()?.is_file() {
                File::open(entry.path())?.sync_all()?;
            }
        }
        sync_dir(&self.dir)?;
        self.dir.parent().map_or(Ok(()), sync_dir)
    }

    /// Searches the file for an intact copy of each row.
    fn find_rows(&self) -> io::Result<Vec<Row>> {
        let finder = Finder::new(&self.prefix);
        let mut found: Vec<Option<Row>> = vec![None; self.rows.len()];
        let mut segment = Vec::with_capacity(SEGMENT_BYTES);
        for segment_offset in (0..self.file.metadata()?.len()).step_by(SEGMENT_BYTES) {
            segment.clear();
            (&self.file).take(SEGMENT_BYTES as u64).read_to_end(&mut segment)?;
            for position in finder.find_iter(&segment) {
                if let Some((number, row)) = self.row_at(&segment, position)
                    && let Some(slot) = found.get_mut(number)
                {
                    *slot = Some(Row { offset: segment_offset + (position + HEADER_BYTES) as u64, ..row });
                }
            }
        }
        let require = |(number, row): (usize, Option<Row>)| {
            row.ok_or_else(|| io::Error::other(format!("row {number} differs from what was written")))
        };
        found.into_iter().enumerate().map(require).collect()
    }

    /// The row whose header is at `position`, and its number, if its content is intact.
    fn row_at(&self, segment: &[u8], position: usize) -> Option<(usize, Row)> {
        let (number, rest) = segment.get(position + self.prefix.len()..)?.split_first_chunk()?;
        let number = u32::from_le_bytes(*number) as usize;
        let row = self.rows.get(number)?;
        let content = rest.get(..row.bytes as usize)?;
        (crc32c::crc32c(content) == row.checksum).then_some((number, *row))
    }

    /// Makes sled write the rows so far to the file.
    #[cfg(test)]
    pub fn flush(&self) {
        self.db.as_ref().unwrap().flush().unwrap();
    }
}

impl Drop for VolumeDatabase {
    /// sled syncs when it is closed, and panics on failure. That is of no concern for an abandoned volume.
    fn drop(&mut self) {
        let db = self.db.take();
        let _ignored = guarded(|| {
            drop(db);
            Ok(())
        });
    }
}

/// Reads every row through sled's own interface, and compares it with the row map. sled writes to `copy`,
/// which must therefore not be a listed volume.
pub(crate) fn verify_through_sled(copy: &Path, rows: &[Row]) -> Result<(), StoreError> {
    guarded(|| {
        let db = open(copy).map_err(|error| read_error("its database", error))?;
        for (number, row) in rows.iter().enumerate() {
            let value = db.open_tree(tree_name(number)).and_then(|tree| tree.get(KEY));
            let value = value.map_err(|error| read_error(format_args!("row {number}"), error))?;
            let content = value.as_ref().and_then(|value| value.get(HEADER_BYTES..));
            if content.is_none_or(|content| crc32c::crc32c(content) != row.checksum) {
                return Err(StoreError::Corrupt(format!("sled finds row {number} missing or corrupt")));
            }
        }
        Ok(())
    })
}
