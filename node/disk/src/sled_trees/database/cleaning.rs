//! Makes sled reclaim half-empty segments when disk space is low. sled cleans only during writes, so this
//! writes filler data.

use super::{SledDatabase, write_despite_corruption};
use anser_storage::store::StoreError;
use std::time::{Duration, Instant};

/// The tree that receives the filler writes. Its name is not a valid `TreeName`, so the store ignores it.
const CLEANING_TREE: &str = "tidy";
/// Small writes needed for sled to relocate one leaf from a half-empty segment.
const LEAF_WRITES: usize = 11;
/// Leaves relocated between two progress checks.
const CLEANING_LEAVES: usize = 64;
/// A batch that writes less than this has relocated nothing; its small writes account for the bytes.
const CLEANING_BYTES: u64 = 128 << 10;
/// The size of a large filler value.
const FILLER_BYTES: usize = 16 << 10;
/// A pass lasts this many times as long as skipping one segment of dropped leaves takes, so that the end of
/// the file is emptied too and the file can shrink.
const PASS_FACTOR: usize = 8;
/// The time limit of one [`SledDatabase::clean`] call.
const CLEANING_STEP_MAX: Duration = Duration::from_millis(200);

/// The progress of cleaning a database.
#[derive(Debug)]
pub(crate) struct Cleaning {
    /// The remaining write budget. A well-filled file could otherwise be rearranged endlessly.
    left_bytes: u64,
    /// Consecutive batches that relocated nothing.
    quiet: usize,
    /// The count of `quiet` that ends a pass.
    quiet_max: usize,
    /// The number of filler writes so far.
    writes: u64,
}

impl SledDatabase {
    /// Has sled clean half-empty segments for a short time. A pass ends by filling the current segment,
    /// because sled frees emptied segments only then. Returns whether the pass continues; if not, a further
    /// call starts another pass within the same budget.
    pub fn clean(&self, cleaning: &mut Cleaning) -> Result<bool, StoreError> {
        let tree = self.write(|| write_despite_corruption(|| self.db.open_tree(CLEANING_TREE)))?;
        let mut writes = cleaning.writes;
        // Vary the value, since sled skips a write that changes nothing.
        let mut put = |bytes: usize| {
            writes += 1;
            let value: Vec<u8> = writes.to_le_bytes().into_iter().cycle().take(bytes).collect();
            self.insert(&tree, CLEANING_TREE.as_bytes(), &value)
        };
        let begun = Instant::now();
        while begun.elapsed() < CLEANING_STEP_MAX {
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
                cleaning.quiet = 0;
                cleaning.writes = writes;
                return Ok(false);
            }
        }
        cleaning.writes = writes;
        Ok(true)
    }

    /// Starts a cleaning pass, to reclaim recently dropped data.
    pub fn cleaning(&self) -> Cleaning {
        // A dropped tree can leave this many consecutive batches of leaves that no longer exist.
        let quiet_max = (self.segment_bytes / FILLER_BYTES / CLEANING_LEAVES).max(2) * PASS_FACTOR;
        Cleaning { left_bytes: self.bytes_on_disk(), quiet: 0, quiet_max, writes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::super::TreePiece;
    use super::*;
    use anser_machine::TableId;
    use anser_storage::store::TreeName;

    #[test]
    fn half_empty_segments_are_cleaned_without_other_writes() {
        /// Values of 4 KiB, of which every fourth is kept.
        const VALUES: u32 = 1024;
        let directory = tempfile::tempdir().unwrap();
        let database = SledDatabase::open(directory.path(), 256 << 10, 1 << 20).unwrap();
        let piece = |key: u32| TreePiece::of(TreeName::Table(TableId((key % 4).into())), &[]);
        (0..VALUES).for_each(|key| database.put(piece(key), &key.to_be_bytes(), &[]).unwrap());
        (0..VALUES).for_each(|key| database.put(piece(key), &key.to_be_bytes(), &[7; 4 << 10]).unwrap());
        database.sync().unwrap();
        (1..4).for_each(|key| database.drop_piece(piece(key)).unwrap());
        database.sync().unwrap();
        let before = database.vacant_bytes();
        let mut cleaning = database.cleaning();
        while database.clean(&mut cleaning).unwrap() {}
        let after = database.vacant_bytes();
        let segment = 256 << 10;
        assert!(after >= before + 4 * segment, "{before} and then {after} of {}", database.bytes_on_disk());
    }
}
