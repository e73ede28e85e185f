//! What the disk has room for, and what is done where that is little.

use anser_machine::{Now, RoomLevel};
use anser_proto::Tick;

/// Where room is short, the memtable is written so often.
const FLUSH_GAP_MS: u64 = 5_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct Room {
    level: RoomLevel,
    /// When the memtable is written next, however little is in it. Where only deletes are taken, they are small, and would wait
    /// there for long; merges make room of what they find in tables.
    flushes_at: Option<Tick>,
}

impl Room {
    /// As long as nothing else is known.
    pub const ENOUGH: Room = Room { level: RoomLevel::Enough, flushes_at: None };
    /// There will be none again.
    pub const NONE: Room = Room { level: RoomLevel::Full, flushes_at: None };

    /// The disk has more or less room than before.
    pub fn change(&mut self, now: Now, level: RoomLevel) {
        if level != self.level {
            let flushes_at = (level == RoomLevel::Low).then(|| now.tick.plus_ms(FLUSH_GAP_MS));
            *self = Room { level, flushes_at };
        }
    }

    /// Whether there is room for a state: for one that only deletes, longer than for others.
    pub fn takes(&self, only_deletes: impl FnOnce() -> bool) -> bool {
        match self.level {
            RoomLevel::Enough => true,
            RoomLevel::Low => only_deletes(),
            RoomLevel::Full => false,
        }
    }

    /// When the memtable is written next for want of room.
    pub fn flushes_at(&self) -> Option<Tick> {
        self.flushes_at
    }

    /// Whether the memtable is to be written now: asked once.
    pub fn flushes(&mut self, now: Now) -> bool {
        let is_due = self.flushes_at.is_some_and(|at| at <= now.tick);
        if is_due {
            self.flushes_at = Some(now.tick.plus_ms(FLUSH_GAP_MS));
        }
        is_due
    }
}
