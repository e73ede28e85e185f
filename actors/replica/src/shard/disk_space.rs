//! Restricts writes, and flushes early, when disk space is low.

use anser_machine::{Now, SpaceLevel};
use anser_proto::Tick;

/// Interval between memtable flushes while disk space is low.
const FLUSH_INTERVAL_MS: u64 = 5_000;
/// While space is low, [`SpaceEffect::GcPrerequisite`] leaves compaction this much: the largest SSTable.
const COMPACTION_BYTES_MIN: u64 = 64 << 20;
/// The net growth of registers that a shard always accepts once compaction's share is reached. It is the
/// room for work in flight: proposals that were made before their proposers knew of the shortage, and moves.
/// Refusing one would also stop the removals from its key, since every later proposal includes it.
const IN_FLIGHT_BYTES_MIN: u64 = 4 << 20;
/// That room grows to the writable space divided by this number, since one proposal can be much larger. The
/// space is measured again as it shrinks, so growth stops before the disk refuses removals too.
const IN_FLIGHT_PARTS: u64 = 2;

/// The effect of a write on disk space, which decides whether it is accepted while space is low.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceEffect {
    /// It removes data, or adds none.
    Removal,
    /// It adds data that tombstone GC needs on this replica before it frees any space: a hint, or an expired
    /// value that the replica missed.
    GcPrerequisite,
    /// It enlarges a register by this many bytes, in a proposal that cannot be decided without this replica.
    NeededGrowth(u64),
    /// It adds any other data.
    Data,
}

/// The level of free disk space.
#[derive(Debug)]
pub(crate) struct ShardSpace {
    level: SpaceLevel,
    /// The bytes that compaction may use.
    free_bytes: u64,
    /// The bytes that can be written before removals are refused too.
    writable_bytes: u64,
    /// The next early flush. Only deletes are accepted at a low level, and they would take long to fill a
    /// memtable; compaction can reclaim space only once they are in SSTables.
    flush_due_at: Option<Tick>,
    /// The part of the room for work in flight that is used.
    in_flight_bytes: u64,
    /// Whether votes report a shortage, and proposers say when they need the reserve.
    pub is_reported: bool,
}

impl ShardSpace {
    /// The initial assumption.
    pub const ENOUGH: ShardSpace = ShardSpace {
        level: SpaceLevel::Enough,
        free_bytes: u64::MAX,
        writable_bytes: u64::MAX,
        flush_due_at: None,
        in_flight_bytes: 0,
        is_reported: false,
    };
    /// For a disk that has become read-only.
    pub const NONE: ShardSpace =
        ShardSpace { level: SpaceLevel::Full, free_bytes: 0, writable_bytes: 0, ..ShardSpace::ENOUGH };

    pub fn set(&mut self, now: Now, space: anser_machine::DiskSpace) {
        if space.level != self.level {
            self.flush_due_at = (space.level == SpaceLevel::Low).then(|| now.tick.plus_ms(FLUSH_INTERVAL_MS));
        }
        if space.level == SpaceLevel::Enough {
            self.in_flight_bytes = 0;
        }
        self.level = space.level;
        self.free_bytes = space.free_bytes;
        self.writable_bytes = space.writable_bytes;
    }

    pub fn is_enough(&self) -> bool {
        self.level == SpaceLevel::Enough
    }

    /// Whether `bytes` are free beyond the reserve.
    pub fn has_spare(&self, bytes: u64) -> bool {
        self.is_enough() && self.free_bytes >= bytes
    }

    /// Whether only removals are accepted.
    pub fn is_low(&self) -> bool {
        self.level == SpaceLevel::Low
    }

    /// Whether a write is accepted. Its footprint is computed only while space is low.
    pub fn admits(&self, footprint: impl FnOnce() -> SpaceEffect) -> bool {
        match self.level {
            SpaceLevel::Enough => true,
            SpaceLevel::Low => match footprint() {
                SpaceEffect::Removal => true,
                SpaceEffect::GcPrerequisite => self.free_bytes >= COMPACTION_BYTES_MIN,
                SpaceEffect::NeededGrowth(bytes) => {
                    self.spares_compaction(bytes)
                        || self.in_flight_bytes + bytes <= self.in_flight_bytes_max()
                }
                SpaceEffect::Data => false,
            },
            SpaceLevel::Full => false,
        }
    }

    /// Accounts for an admitted [`SpaceEffect::NeededGrowth`].
    pub fn note_growth(&mut self, bytes: u64) {
        if self.spares_compaction(bytes) {
            // The next measurement may be too late for a burst of proposals.
            self.free_bytes -= bytes;
        } else {
            self.in_flight_bytes += bytes;
        }
    }

    /// Whether registers that shrink make room for work in flight.
    pub fn has_growth_in_flight(&self) -> bool {
        self.in_flight_bytes > 0
    }

    /// Accounts for a register that has shrunk, as the destination of a move does once its job is done.
    pub fn note_shrinkage(&mut self, bytes: u64) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
    }

    fn in_flight_bytes_max(&self) -> u64 {
        IN_FLIGHT_BYTES_MIN.max(self.writable_bytes / IN_FLIGHT_PARTS)
    }

    fn spares_compaction(&self, bytes: u64) -> bool {
        self.free_bytes >= COMPACTION_BYTES_MIN + bytes
    }

    pub fn flush_due_at(&self) -> Option<Tick> {
        self.flush_due_at
    }

    /// Returns whether an early flush is due, and if so schedules the next.
    pub fn take_due_flush(&mut self, now: Now) -> bool {
        let is_due = self.flush_due_at.is_some_and(|at| at <= now.tick);
        if is_due {
            self.flush_due_at = Some(now.tick.plus_ms(FLUSH_INTERVAL_MS));
        }
        is_due
    }
}
