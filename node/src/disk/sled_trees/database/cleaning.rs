//! Clearing half-empty segments where room is short: sled does that only as it writes, so something is written for it.

use super::{Database, write_past_damage};
use anser_storage::store::StoreError;
use std::time::{Duration, Instant};

/// The tree that is written to only to have sled clear segments. No name of the store's, so that it is nobody's.
const CLEANING_TREE: &str = "tidy";
/// With so many small writes to it, sled moves one leaf out of a segment that is half empty.
const LEAF_WRITES: usize = 11;
/// Leaves that are moved between two looks at how much that was.
const CLEANING_LEAVES: usize = 64;
/// The small writes come to less themselves.
const CLEANING_BYTES: u64 = 128 << 10;
/// Bytes of a large one.
const FILLER_BYTES: usize = 16 << 10;
/// A thorough pass is this many times as long.
const THOROUGH_TIMES: usize = 8;
/// For so long at a time.
const CLEANING_WITHIN: Duration = Duration::from_millis(200);

/// How far the clearing of half-empty segments is.
#[derive(Debug)]
pub(in crate::disk) struct Cleaning {
    /// Bytes that it may still write: a file that is well filled can be moved about for ever.
    left_bytes: u64,
    /// How often in a row there was nothing to move.
    quiet: usize,
    /// The count of `quiet` that ends a pass.
    quiet_max: usize,
    /// Writes that were made for it.
    writes: u64,
}

impl Database {
    /// Has sled clear segments that are half empty, for a moment. It does so only as it writes, and gives free what is cleared or
    /// dropped once the segment that it writes to is full. Whether there may be more to clear; if not, a further call
    /// starts another pass within the same budget.
    pub fn clean(&self, cleaning: &mut Cleaning) -> Result<bool, StoreError> {
        let tree = self.write(|| write_past_damage(|| self.db.open_tree(CLEANING_TREE)))?;
        let mut writes = cleaning.writes;
        // Another value each time: sled does nothing for one that is there.
        let mut put = |bytes: usize| {
            writes += 1;
            let value: Vec<u8> = writes.to_le_bytes().into_iter().cycle().take(bytes).collect();
            self.insert(&tree, CLEANING_TREE.as_bytes(), &value)
        };
        let begun = Instant::now();
        while begun.elapsed() < CLEANING_WITHIN {
            let before = self.log().stable_offset();
            (0..CLEANING_LEAVES * LEAF_WRITES).try_for_each(|_| put(size_of::<u64>()))?;
            self.sync()?;
            let written = self.log().stable_offset().saturating_sub(before);
            let written = u64::try_from(written).unwrap_or_default();
            cleaning.left_bytes = cleaning.left_bytes.saturating_sub(written);
            cleaning.quiet = if written < CLEANING_BYTES { cleaning.quiet + 1 } else { 0 };
            if cleaning.quiet >= cleaning.quiet_max || cleaning.left_bytes == 0 {
                (0..=self.segment_bytes / FILLER_BYTES).try_for_each(|_| put(FILLER_BYTES))?;
                put(size_of::<u64>())?;
                self.sync()?;
                (cleaning.quiet, cleaning.writes) = (0, writes);
                return Ok(false);
            }
        }
        cleaning.writes = writes;
        Ok(true)
    }

    /// The clearing of what was dropped lately.
    pub fn cleaning(&self) -> Cleaning {
        // Of a table that is being taken apart, leaves may be listed that are gone: so many in a row.
        let quiet_max = (self.segment_bytes / FILLER_BYTES / CLEANING_LEAVES).max(2);
        Cleaning { left_bytes: self.bytes_on_disk(), quiet: 0, quiet_max, writes: 0 }
    }

    /// The same with longer passes, so that the end of the file is emptied too and the file can shrink.
    pub fn thorough_cleaning(&self) -> Cleaning {
        let cleaning = self.cleaning();
        Cleaning { quiet_max: cleaning.quiet_max * THOROUGH_TIMES, ..cleaning }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Piece;
    use super::*;
    use anser_machine::TableId;
    use anser_storage::store::TreeName;

    #[test]
    fn half_empty_segments_are_cleared_without_any_other_write() {
        /// Values of 4 KiB, of which every fourth stays.
        const VALUES: u32 = 1024;
        let directory = tempfile::tempdir().unwrap();
        let database = Database::open(directory.path(), 256 << 10, 1 << 20).unwrap();
        let piece = |key: u32| Piece::of(TreeName::Table(TableId((key % 4).into())), &[]);
        (0..VALUES).for_each(|key| database.put(piece(key), &key.to_be_bytes(), &[]).unwrap());
        (0..VALUES).for_each(|key| database.put(piece(key), &key.to_be_bytes(), &[7; 4 << 10]).unwrap());
        database.sync().unwrap();
        (1..4).for_each(|key| database.drop_piece(piece(key)).unwrap());
        database.sync().unwrap();
        let (before, mut cleaning) = (database.vacant_bytes(), database.cleaning());
        while database.clean(&mut cleaning).unwrap() {}
        let (after, segment) = (database.vacant_bytes(), 256 << 10);
        assert!(after >= before + 4 * segment, "{before} and then {after} of {}", database.bytes_on_disk());
    }
}
