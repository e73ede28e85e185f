//! Measures write amplification: runs one shard's engine and the compactor in virtual time, loads a data set,
//! and overwrites it twice with uniformly random keys.
//!
//! Every table is really written and merged. The values are zeros in a keyspace without compression, so the
//! tables have the size of incompressible data.
//!
//! Deliberately absent: the commit log and the read before each write, which do not affect compaction.
//!
//! I-106: the bytes that compaction writes per byte of user data are bounded at every write rate. Also
//! checked by `cargo measure amplification`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test code, exported for a benchmark")]

use crate::{Compactor, IDLE_AFTER_MS};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    DiskRequest, Effect, Event, Fact, Feedback, Lsn, Machine, Now, Outbox, Separation, Superseded,
};
use anser_model::ring::KeyPosition;
use anser_model::{Key, KeyspaceId, PartitionId};
use anser_proto::Tick;
use anser_storage::conformance::shard::{fingerprint, whole_state};
use anser_storage::conformance::table_store::{MemoryTables, TableReplacement};
use anser_storage::{Engine, EngineLimits, StoreKey};

/// The most bytes that compaction may write per byte of user data.
pub const AMPLIFICATION_MAX: f64 = 5.0;

const KEYSPACE: KeyspaceId = KeyspaceId(1);
/// The speed of a compaction on sled at a duty cycle of 100 %.
const COMPACTED_BYTES_PER_US: u64 = 55;
/// A pause in the writes, during which the shard becomes idle and finishes its compactions.
const PAUSE_MS: u64 = 2 * IDLE_AFTER_MS;

/// A data set, and how it is written.
#[derive(Clone, Copy, Debug)]
pub struct CompactionWorkload {
    /// The number of keys.
    pub keys: u64,
    /// The size of each value.
    pub value_bytes: usize,
    /// The number of partitions of the shard.
    pub partitions: u16,
    /// The size at which a memtable is flushed.
    pub memtable_bytes: usize,
    /// The write rate, in bytes of values.
    pub bytes_per_second: u64,
    /// If set, the shard becomes idle each time after this many writes.
    pub burst_writes: Option<u64>,
}

/// The cost of a workload. Each phase ends with a pause, whose compactions count too.
#[derive(Clone, Copy, Debug)]
pub struct Amplification {
    /// Compacted bytes per byte of values, during the load.
    pub load: f64,
    /// The same during the overwrites.
    pub overwrites: f64,
    /// The greatest size of the tables, per byte of live values.
    pub peak_space: f64,
    /// The same at the end.
    pub final_space: f64,
    /// The greatest number of SSTables and value tables.
    pub peak_tables: usize,
}

impl CompactionWorkload {
    /// Runs the workload. The result is deterministic.
    pub fn run(self) -> Amplification {
        let mut shard = VirtualShard::new(self);
        let loaded = shard.write_all(0..self.keys);
        let overwritten = shard.write_all((0..2 * self.keys).map(|write| scatter(!write) % self.keys));
        let data_bytes = self.keys as f64 * self.value_bytes as f64;
        Amplification {
            load: loaded as f64 / data_bytes,
            overwrites: overwritten as f64 / (2.0 * data_bytes),
            peak_tables: shard.peak_tables,
            peak_space: shard.peak_bytes as f64 / data_bytes,
            final_space: shard.store.manifest.table_bytes() as f64 / data_bytes,
        }
    }

    fn key(&self, number: u64) -> StoreKey {
        let hash = scatter(number);
        let partition = PartitionId(u16::try_from(hash % u64::from(self.partitions)).unwrap());
        let position = KeyPosition(u32::try_from(hash >> 32).unwrap());
        StoreKey::new(partition, KEYSPACE, position, &Key::new(number.to_be_bytes().to_vec()).unwrap())
    }
}

/// The finalizer of SplitMix64.
fn scatter(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

struct VirtualShard {
    workload: CompactionWorkload,
    engine: Engine,
    store: MemoryTables,
    compactor: Compactor,
    now: Now,
    /// The compaction in progress, and when it ends.
    running: Option<(Tick, TableReplacement)>,
    /// The current state of each key.
    states: Vec<Superseded>,
    writes: u64,
    compacted_bytes: u64,
    peak_bytes: u64,
    peak_tables: usize,
}

impl VirtualShard {
    fn new(workload: CompactionWorkload) -> VirtualShard {
        let compactor = Compactor { plain: Arc::new([KEYSPACE].into()), ..Compactor::new(None) };
        let mut engine =
            Engine::new(EngineLimits { memtable_bytes: workload.memtable_bytes, ..EngineLimits::default() });
        engine.set_uncompressed(compactor.plain.clone());
        // The minimum shrinks with the memtables of a scaled-down workload.
        let table_bytes_min = Separation::default().table_bytes_min.min(workload.memtable_bytes / 2);
        engine.separate_values(Separation { table_bytes_min, ..Separation::default() });
        VirtualShard {
            workload,
            engine,
            store: MemoryTables::default(),
            compactor,
            now: Now { tick: Tick(0), wall_ms: 0 },
            running: None,
            states: (0..workload.keys).map(|_| Superseded::NOTHING).collect(),
            writes: 0,
            compacted_bytes: 0,
            peak_bytes: 0,
            peak_tables: 0,
        }
    }

    /// Writes the keys with these numbers, pauses, and returns the compacted bytes.
    fn write_all(&mut self, numbers: impl Iterator<Item = u64>) -> u64 {
        let interval_us = self.workload.value_bytes as u64 * 1_000_000 / self.workload.bytes_per_second;
        for number in numbers {
            self.write(number);
            self.run_until(self.now.tick.plus_us(interval_us));
            if self.workload.burst_writes.is_some_and(|writes| self.writes.is_multiple_of(writes)) {
                self.run_until(self.now.tick.plus_ms(PAUSE_MS));
            }
        }
        self.run_until(self.now.tick.plus_ms(PAUSE_MS));
        assert!(self.running.is_none(), "compaction does not come to rest");
        core::mem::take(&mut self.compacted_bytes)
    }

    fn write(&mut self, number: u64) {
        self.writes += 1;
        let key = self.workload.key(number);
        let state = whole_state(self.writes, alloc::vec![0; self.workload.value_bytes].into());
        let fingerprint = fingerprint(&key, &state);
        let current = &mut self.states[usize::try_from(number).unwrap()];
        let replaces = core::mem::replace(current, Superseded::of(&state, fingerprint));
        self.engine.insert(&key, state, fingerprint, Lsn(self.writes), replaces);
        self.deliver(Event::Fact(Fact::LogGrown { shard: 0, records: Some(self.writes) }));
        if let Some((frozen, through)) = self.engine.freeze() {
            self.engine.flushed(self.store.flush(&frozen, through), through).unwrap();
            self.report_tables();
        }
    }

    fn deliver(&mut self, event: Event) {
        self.compactor.handle(self.now, event, &mut Outbox::new());
    }

    fn report_tables(&mut self) {
        self.peak_tables = self.peak_tables.max(self.store.chunks.tables().len());
        self.peak_bytes = self.peak_bytes.max(self.store.manifest.table_bytes());
        let horizons = self.engine.horizons();
        self.deliver(Event::Fact(Fact::TablesChanged { shard: 0, tables: self.engine.tables(), horizons }));
    }

    fn next_event(&self) -> Option<Tick> {
        match &self.running {
            Some((ends_at, _)) => Some(*ends_at),
            None => self.compactor.next_timeout().map(|(at, _)| at),
        }
    }

    fn run_until(&mut self, until: Tick) {
        while let Some(at) = self.next_event().filter(|at| *at <= until) {
            self.now.tick = self.now.tick.max(at);
            match self.running.take() {
                Some((_, replacement)) => self.finish_compaction(replacement),
                None => self.start_compaction(),
            }
        }
        self.now.tick = until;
    }

    fn start_compaction(&mut self) {
        let mut out = Outbox::new();
        self.compactor.handle_timeout(self.now, &mut out);
        for effect in out.drain() {
            if let Effect::Disk(DiskRequest::Compaction { inputs, plain, duty, .. }) = effect {
                let bytes_before = self.store.manifest.table_bytes();
                let replacement = self.store.compact(&inputs, &plain).unwrap();
                self.peak_bytes = self.peak_bytes.max(bytes_before + replacement.bytes);
                let duration_us = replacement.bytes / COMPACTED_BYTES_PER_US * 100 / u64::from(duty);
                self.running = Some((self.now.tick.plus_us(duration_us), replacement));
            }
        }
    }

    fn finish_compaction(&mut self, replacement: TableReplacement) {
        self.compacted_bytes += replacement.bytes;
        self.engine.replaced(&replacement.removed, replacement.added).unwrap();
        self.report_tables();
        self.deliver(Event::Own(Feedback::Compacted { shard: 0, bytes: Some(replacement.bytes) }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One partition group of 40 memtables, each of which takes 30 s to fill.
    const TRICKLE: CompactionWorkload = CompactionWorkload {
        keys: 4_000,
        value_bytes: 3_000,
        partitions: 16,
        memtable_bytes: 330_000,
        bytes_per_second: 10_000,
        burst_writes: None,
    };

    fn check(workload: CompactionWorkload) -> Amplification {
        let cost = workload.run();
        assert!(cost.load.max(cost.overwrites) <= AMPLIFICATION_MAX, "write amplification: {cost:?}");
        assert!((0.9..1.5).contains(&cost.final_space), "space amplification: {cost:?}");
        cost
    }

    #[test]
    fn slow_writes_cause_proportional_compaction() {
        check(TRICKLE);
    }

    #[test]
    fn fast_writes_cause_proportional_compaction() {
        check(CompactionWorkload { bytes_per_second: 8_000_000, ..TRICKLE });
    }

    #[test]
    fn merges_by_partition_cause_proportional_compaction() {
        let mut shard = VirtualShard::new(TRICKLE);
        // As with the real limit, the runs of the lower tiers span partitions.
        shard.compactor.merge_bytes_max = 5_000_000;
        let compacted_bytes = shard.write_all((0..3 * TRICKLE.keys).map(|write| write % TRICKLE.keys));
        let data_bytes = (TRICKLE.keys * TRICKLE.value_bytes as u64) as f64;
        let amplification = compacted_bytes as f64 / (3.0 * data_bytes);
        assert!(amplification <= AMPLIFICATION_MAX, "{amplification}");
        assert!(shard.store.manifest.tables.len() >= 16, "the last merge was not by partition");
        assert!((shard.store.manifest.table_bytes() as f64) < 1.5 * data_bytes);
    }

    #[test]
    fn large_values_are_rewritten_only_to_collect_garbage() {
        let cost = check(CompactionWorkload { keys: 1_200, value_bytes: 10_000, ..TRICKLE });
        assert!(cost.load < 0.1 && cost.overwrites < 2.0, "{cost:?}");
    }

    #[test]
    fn inserts_do_not_accumulate_small_value_tables() {
        // Each write is flushed to a value table of its own.
        let mut shard =
            VirtualShard::new(CompactionWorkload { value_bytes: 5_000, memtable_bytes: 1, ..TRICKLE });
        shard.write_all(0..1_000);
        assert!((500..600).contains(&shard.peak_tables), "{}", shard.peak_tables);
    }

    #[test]
    fn bursts_between_idle_periods_cause_proportional_compaction() {
        check(CompactionWorkload { burst_writes: Some(100), ..TRICKLE });
    }
}
