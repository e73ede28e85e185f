//! Releases disk space that holds no live data, while the node refuses writes for lack of it.
//!
//! The commit log and sled recycle such space as a side effect of new writes. Without this, a node whose data
//! was dropped or deleted would wait for space in order to accept writes, and for writes in order to release
//! space.
//!
//! Invariant: a full node whose manifest does not change writes nothing here. Deliberately absent: obsolete
//! data within SSTables, which compaction removes.

use crate::disk::sled_trees::database::{Cleaning, Database};
use crate::disk::store::Store;
use anser_storage::store::{Part, StoreError};

/// Cleaning ends after this many consecutive passes that released nothing. A pass fills one of sled's
/// segments, and sled frees a segment up to two segments after it was emptied.
const FRUITLESS_PASSES_MAX: u32 = 3;
/// Segments that a database needs for cleaning, which writes before it releases anything. Smaller files are
/// left alone.
const WORKING_SEGMENTS: u64 = 4;

/// The state of reclaiming across both databases.
#[derive(Default)]
pub(super) struct Reclaim {
    /// The databases still to be shrunk, the last one first.
    pending: Vec<Shrinking>,
    /// The manifest's change count and first log segment when the tables and the log were last scheduled.
    changes: Option<u64>,
    first_segment: Option<u64>,
}

/// Repeated cleaning of one database.
struct Shrinking {
    part: Part,
    cleaning: Cleaning,
    smallest_footprint: u64,
    fruitless_passes: u32,
}

impl Reclaim {
    /// Drops flushed log segments, and schedules each database from which data may have been dropped since
    /// the last time.
    pub fn begin(&mut self, store: &Store) -> Result<(), StoreError> {
        store.trees.segments.trim()?;
        if self.is_active() || !store.has_space_to_reclaim() {
            return Ok(());
        }
        store.prepare_segment()?;
        let manifest = store.manifest().clone();
        if !store.segments().obsolete(&manifest).is_empty() {
            store.update_and_drop_segments(|_| ())?;
            store.trees.segments.trim()?;
        }
        let manifest = store.manifest().clone();
        let (changes, first_segment) = (Some(manifest.changes), manifest.segments.first().copied());
        if self.first_segment != first_segment {
            self.pending.push(Shrinking::new(store, Part::Log));
        }
        if self.changes != changes {
            self.pending.push(Shrinking::new(store, Part::Tables));
        }
        (self.changes, self.first_segment) = (changes, first_segment);
        Ok(())
    }

    /// Whether [`Reclaim::step`] has work.
    pub fn is_active(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Performs a short step of the work.
    pub fn step(&mut self, store: &Store) -> Result<(), StoreError> {
        let Some(mut shrinking) = self.pending.pop() else { return Ok(()) };
        let database = store.trees.sled.database(shrinking.part);
        let working_bytes = WORKING_SEGMENTS * database.segment_bytes as u64;
        if database.bytes_on_disk() <= working_bytes {
            return Ok(());
        }
        if !store.has_free(working_bytes.saturating_sub(database.vacant_bytes())) {
            // Scheduled again next time: there may be more space by then.
            match shrinking.part {
                Part::Log => self.first_segment = None,
                Part::Tables => self.changes = None,
            }
            return Ok(());
        }
        if shrinking.step(database)? {
            self.pending.push(shrinking);
        }
        store.publish_size();
        Ok(())
    }
}

impl Shrinking {
    fn new(store: &Store, part: Part) -> Shrinking {
        let database = store.trees.sled.database(part);
        Shrinking {
            part,
            cleaning: database.thorough_cleaning(),
            smallest_footprint: footprint(database),
            fruitless_passes: 0,
        }
    }

    /// Returns whether to continue.
    fn step(&mut self, database: &Database) -> Result<bool, StoreError> {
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
fn footprint(database: &Database) -> u64 {
    let [all, vacant] = [database.bytes_on_disk(), database.vacant_bytes()]
        .map(|bytes| bytes.div_ceil(database.segment_bytes as u64));
    all + all.saturating_sub(vacant)
}
