//! Decides when to flush a memtable that is not full, because it pins obsolete data on disk.
//!
//! Deletes, and overwrites of a few keys, take long to fill a memtable. Until it is flushed, the log keeps
//! the overwritten records, and compaction does not know of the deleted values.
//!
//! Invariant: the obsolete data is a fixed share of all the shard's data, so the flush and the compactions
//! that follow it are proportional to the writes and removals that caused them.

use super::Shard;
use anser_machine::{Now, Outbox};
use anser_proto::Tick;
use anser_storage::{Engine, EngineLimits, LOG_PER_MEMTABLE};

/// Interval between checks, and over which the write rate is measured.
const CHECK_INTERVAL_MS: u64 = 10_000;
/// Fewer obsolete bytes are not worth a flush, unless they exceed the log that a memtable may pin.
const PINNED_BYTES_MIN: usize = 1 << 20;
/// The obsolete bytes must be at least this share (one in n) of the shard's data.
const PINNED_SHARE: u64 = 4;
/// They must also equal the writes of this many intervals. A busier shard soon flushes anyway.
const INTERVALS_OF_WRITES: u64 = 16;

/// The state of the periodic check.
#[derive(Debug, Default)]
pub(super) struct EarlyFlush {
    next_check: Tick,
    /// [`Engine::inserted_bytes`] at the last check.
    inserted_bytes: u64,
}

impl EarlyFlush {
    /// The time of the next check, if the memtable pins enough data to need one.
    fn check_at(&self, engine: &Engine, limits: &EngineLimits) -> Option<Tick> {
        let bytes_min = limits.memtable_bytes.saturating_mul(LOG_PER_MEMTABLE).min(PINNED_BYTES_MIN) as u64;
        (engine.pinned_bytes() >= bytes_min).then_some(self.next_check)
    }

    /// Runs the check if it is due, and returns whether to flush.
    fn check(&mut self, now: Now, engine: &Engine, limits: &EngineLimits) -> bool {
        if self.check_at(engine, limits).is_none_or(|at| now.tick < at) {
            return false;
        }
        let recent_bytes = engine.inserted_bytes().saturating_sub(self.inserted_bytes);
        self.inserted_bytes = engine.inserted_bytes();
        self.next_check = now.tick.plus_ms(CHECK_INTERVAL_MS);
        let pinned_bytes = engine.pinned_bytes();
        pinned_bytes / INTERVALS_OF_WRITES >= recent_bytes
            && pinned_bytes >= engine.stored_bytes() / PINNED_SHARE
    }
}

impl Shard {
    /// When [`Shard::flush_to_free_space`] is due.
    pub fn frees_space_at(&self) -> Option<Tick> {
        match self.disk_space.is_enough() {
            true => {
                let check_at = self.early_flush.check_at(&self.engine, &self.config.limits.engine);
                match self.limit_flush.due_at(&self.engine) {
                    Some(due_at) => Some(check_at.map_or(due_at, |at| at.min(due_at))),
                    None => check_at,
                }
            }
            false => self.disk_space.flush_due_at(),
        }
    }

    /// Flushes the memtable, whatever its size, if it pins much obsolete data, a keyspace's limit needs that,
    /// or disk space is low.
    pub fn flush_to_free_space(&mut self, now: Now, out: &mut Outbox) {
        let is_due = match self.disk_space.is_enough() {
            true => {
                let pins_much = self.early_flush.check(now, &self.engine, &self.config.limits.engine);
                self.limit_flush.take_due(now.tick, &self.engine) || pins_much
            }
            false => self.disk_space.take_due_flush(now),
        };
        if is_due {
            self.flush(Engine::freeze_early, out);
        }
    }
}
