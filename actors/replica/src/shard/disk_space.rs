//! Restricts writes, and flushes early, when disk space is low.

use anser_machine::{Now, SpaceLevel};
use anser_proto::Tick;

/// Interval between memtable flushes while disk space is low.
const FLUSH_INTERVAL_MS: u64 = 5_000;

/// The level of free disk space.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    level: SpaceLevel,
    /// The next early flush. Only deletes are accepted at a low level, and they would take long to fill a
    /// memtable; compaction can reclaim space only once they are in SSTables.
    flush_due_at: Option<Tick>,
}

impl DiskSpace {
    /// The initial assumption.
    pub const ENOUGH: DiskSpace = DiskSpace { level: SpaceLevel::Enough, flush_due_at: None };
    /// For a disk that has become read-only.
    pub const NONE: DiskSpace = DiskSpace { level: SpaceLevel::Full, flush_due_at: None };

    pub fn set(&mut self, now: Now, level: SpaceLevel) {
        if level != self.level {
            let flush_due_at = (level == SpaceLevel::Low).then(|| now.tick.plus_ms(FLUSH_INTERVAL_MS));
            *self = DiskSpace { level, flush_due_at };
        }
    }

    /// Whether a write is accepted. Deletes still are when space is low.
    pub fn admits(&self, is_delete: impl FnOnce() -> bool) -> bool {
        match self.level {
            SpaceLevel::Enough => true,
            SpaceLevel::Low => is_delete(),
            SpaceLevel::Full => false,
        }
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
