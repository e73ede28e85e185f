//! Decides when to flush a memtable for the sake of a keyspace's quota or margin.
//!
//! A keyspace's size counts only tables. A memtable must therefore stay small beside the smallest quota, and
//! the deletes of a full keyspace must not wait in it. Deliberately absent: the memtable's bytes by keyspace,
//! which every write would have to count.

use anser_model::ring::Record;
use anser_proto::Tick;
use anser_storage::Engine;

/// The shortest interval between these flushes.
const INTERVAL_MS: u64 = 5_000;
/// The memtables of a node are flushed once they hold this share (one in n) of the smallest quota.
const QUOTA_SHARE: u64 = 4;

/// What the limits of the keyspaces ask of one shard.
#[derive(Debug, Default)]
pub(crate) struct LimitFlush {
    /// The memtable size that causes a flush. `None` without quotas.
    memtable_bytes_max: Option<u64>,
    /// Whether a keyspace is full on this node.
    pub has_full_keyspace: bool,
    not_before: Tick,
}

impl LimitFlush {
    pub(super) fn follow_quotas(&mut self, record: &Record, shards: u32) {
        let smallest = record.keyspaces.iter().filter_map(|keyspace| record.quota_bytes(keyspace.id)).min();
        self.memtable_bytes_max = smallest.map(|bytes| bytes / QUOTA_SHARE / u64::from(shards.max(1)));
    }

    /// The time of the next flush, if the memtable needs one.
    #[inline]
    pub(super) fn due_at(&self, engine: &Engine) -> Option<Tick> {
        let is_large = self.memtable_bytes_max.is_some_and(|max| engine.memtable_bytes() as u64 > max);
        let hides_removals = self.has_full_keyspace && engine.pinned_bytes() > 0;
        (is_large || hides_removals).then_some(self.not_before)
    }

    /// Returns whether a flush is due, and if so delays the next.
    pub(super) fn take_due(&mut self, now: Tick, engine: &Engine) -> bool {
        let is_due = self.due_at(engine).is_some_and(|at| at <= now);
        if is_due {
            self.not_before = now.plus_ms(INTERVAL_MS);
        }
        is_due
    }
}
