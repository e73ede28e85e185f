//! Shrinks the file of one database by repeated cleaning, for as long as that releases space.

use crate::sled_trees::database::{Cleaning, SledDatabase};
use anser_storage::store::StoreError;

/// Cleaning ends after this many consecutive passes that released nothing. A pass fills one of sled's
/// segments, and sled frees a segment up to two segments after it was emptied.
const FRUITLESS_PASSES_MAX: u32 = 3;
/// Segments that a database needs for cleaning, which writes before it releases anything. Smaller files are
/// left alone.
const WORKING_SEGMENTS: u64 = 4;

/// The space that a database needs for cleaning, and below which its file does not shrink.
pub(super) fn working_bytes(database: &SledDatabase) -> u64 {
    WORKING_SEGMENTS * database.segment_bytes as u64
}

/// Repeated cleaning of one database.
pub(super) struct Shrinking {
    cleaning: Cleaning,
    smallest_footprint: u64,
    fruitless_passes: u32,
}

impl Shrinking {
    pub fn new(database: &SledDatabase) -> Shrinking {
        Shrinking {
            cleaning: database.cleaning(),
            smallest_footprint: footprint(database),
            fruitless_passes: 0,
        }
    }

    /// Returns whether to continue.
    pub fn step(&mut self, database: &SledDatabase) -> Result<bool, StoreError> {
        if database.clean(&mut self.cleaning)? {
            return Ok(true);
        }
        let footprint = footprint(database);
        self.fruitless_passes =
            if footprint < self.smallest_footprint { 0 } else { self.fruitless_passes + 1 };
        self.smallest_footprint = self.smallest_footprint.min(footprint);
        Ok(self.fruitless_passes < FRUITLESS_PASSES_MAX)
    }
}

/// Segments of the file plus segments in use: falls both when the file is truncated and when a segment within
/// it is freed.
fn footprint(database: &SledDatabase) -> u64 {
    let [all, vacant] = [database.bytes_on_disk(), database.vacant_bytes()]
        .map(|bytes| bytes.div_ceil(database.segment_bytes as u64));
    all + all.saturating_sub(vacant)
}
