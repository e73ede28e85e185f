//! A temporary file with the pages and the paged collections of one partition of a keyspace. A page can
//! precede or follow its collection in the store, so the collections wait for the end of the partition.

use crate::failure::Failure;
use anser_model::Key;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Values on disk, of which only the keys and places are in memory.
pub(super) struct PageSpool {
    file: File,
    places: BTreeMap<Key, Range<usize>>,
    end: usize,
}

/// The failure for an I/O error in the temporary directory.
pub(super) fn scratch_failure(error: &io::Error) -> Failure {
    Failure::usage(format!("cannot use temporary files: {error}; choose another directory with --scratch"))
}

impl PageSpool {
    pub fn create(scratch: &Path) -> Result<PageSpool, Failure> {
        let file = tempfile::tempfile_in(scratch).map_err(|error| scratch_failure(&error))?;
        Ok(PageSpool { file, places: BTreeMap::new(), end: 0 })
    }

    pub fn put(&mut self, key: &Key, value: &[u8]) -> Result<(), Failure> {
        self.file.write_all_at(value, self.end as u64).map_err(|error| scratch_failure(&error))?;
        self.places.insert(key.clone(), self.end..self.end + value.len());
        self.end += value.len();
        Ok(())
    }

    pub fn get(&self, key: &Key) -> Result<Option<Bytes>, Failure> {
        let Some(place) = self.places.get(key) else { return Ok(None) };
        let mut value = vec![0; place.len()];
        self.file.read_exact_at(&mut value, place.start as u64).map_err(|error| scratch_failure(&error))?;
        Ok(Some(value.into()))
    }

    /// Forgets all values. The next ones reuse the file's space.
    pub fn clear(&mut self) {
        self.places.clear();
        self.end = 0;
    }
}
