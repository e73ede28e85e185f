//! Reports a shard's stubs and expired bytes. The latter also grow with time, without any write.

use crate::shard::Shard;
use anser_machine::{Count, Now, Outbox};
use anser_proto::Tick;

/// Minimum interval between two reports, each of which visits every listed block of the SSTables.
const INTERVAL_MS: u64 = 5_000;

/// The state of the last report.
#[derive(Debug, Default)]
pub(super) struct ExpiryGauges {
    next_at: Tick,
    /// The engine's counter of changes to its SSTables.
    generation: u64,
    memtable_stubs: u64,
    /// Whether the SSTables had values that were yet to expire.
    is_expiring: bool,
}

impl ExpiryGauges {
    pub fn due_at(&self, shard: &Shard) -> Option<Tick> {
        let is_stale = self.is_expiring
            || self.generation != shard.engine.generation()
            || self.memtable_stubs != shard.engine.memtable_stubs();
        is_stale.then_some(self.next_at)
    }

    pub fn report_if_due(&mut self, shard: &Shard, now: Now, out: &mut Outbox) {
        if self.due_at(shard).is_some_and(|at| at <= now.tick) {
            let expired = shard.engine.expired(now.wall_ms);
            *self = ExpiryGauges {
                next_at: now.tick.plus_ms(INTERVAL_MS),
                generation: shard.engine.generation(),
                memtable_stubs: shard.engine.memtable_stubs(),
                is_expiring: expired.future_bytes > 0,
            };
            out.count(Count::Expired {
                shard: shard.config.shard,
                stubs: expired.stubs,
                bytes: expired.bytes,
            });
        }
    }
}
