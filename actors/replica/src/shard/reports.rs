//! Publishes a shard's facts and gauges to the node when they change.

use alloc::sync::Arc;
use anser_machine::{Count, Fact, Now, Outbox, ReplicaSummary};
use anser_proto::Tick;
use anser_storage::Engine;

/// Minimum interval between two reports of the log length.
const LOG_LENGTH_INTERVAL_MS: u64 = 250;

/// The values reported last.
#[derive(Debug, Default)]
pub(crate) struct ShardReports {
    shard: u32,
    serving: Option<bool>,
    summary: Option<ReplicaSummary>,
    /// The log length in records, and the time of its report.
    records: (u64, Tick),
    memtable_bytes: usize,
    /// The engine's counter of changes to its set of SSTables.
    tables: Option<u64>,
}

impl ShardReports {
    pub fn new(shard: u32) -> ShardReports {
        ShardReports { shard, ..ShardReports::default() }
    }

    /// Reports whether the shard serves requests.
    pub fn serving(&mut self, serving: bool, out: &mut Outbox) {
        if self.serving != Some(serving) {
            self.serving = Some(serving);
            out.publish(Fact::ShardChanged { shard: self.shard, serving });
        }
    }

    /// Publishes the status summary if it has changed. Returns whether it has.
    pub fn status(&mut self, summary: ReplicaSummary, out: &mut Outbox) -> bool {
        let has_changed = self.summary.as_ref() != Some(&summary);
        if has_changed {
            self.summary = Some(summary.clone());
            out.publish(Fact::ReplicasChanged { shard: self.shard, copies: Arc::new(summary) });
        }
        has_changed
    }

    /// Publishes a loss ahead of the step's later writes, which no longer build on the lost data. The
    /// progress of transfers, which `summary` lacks, is carried over from the last report.
    pub fn loss(&mut self, mut summary: ReplicaSummary, out: &mut Outbox) {
        let ReplicaSummary { waiting, awaited, stuck_holes, hole_waits, mut arrivals, .. } =
            self.summary.clone().unwrap_or_default();
        arrivals.append(&mut summary.arrivals);
        self.status(ReplicaSummary { waiting, awaited, stuck_holes, hole_waits, arrivals, ..summary }, out);
    }

    /// Reports the log length. Peers remember it, in order to detect a stale data directory.
    pub fn log_length(&mut self, now: Now, records: u64, out: &mut Outbox) {
        self.records = (records, now.tick);
        out.publish(Fact::LogGrown { shard: self.shard, records: Some(records) });
    }

    /// Reports the log length if it has grown, with a rate limit.
    pub fn log_length_if_due(&mut self, now: Now, records: u64, out: &mut Outbox) {
        let (reported, at) = self.records;
        if records > reported && now.tick.since_us(at) >= LOG_LENGTH_INTERVAL_MS * 1000 {
            self.log_length(now, records, out);
        }
    }

    /// Reports that recovery failed, so that the other shards do not wait for this one's log length.
    pub fn log_length_unknown(&self, out: &mut Outbox) {
        out.publish(Fact::LogGrown { shard: self.shard, records: None });
    }

    /// Reports the memtable size and the SSTables.
    pub fn storage(&mut self, engine: &Engine, out: &mut Outbox) {
        let shard = self.shard;
        let wide = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let bytes = engine.memtable_bytes();
        if bytes != self.memtable_bytes {
            self.memtable_bytes = bytes;
            out.count(Count::MemtableBytes { shard, bytes: wide(bytes) });
        }
        let generation = engine.generation();
        if self.tables != Some(generation) {
            self.tables = Some(generation);
            out.count(Count::TreeBytes { shard, bytes: wide(engine.tree_bytes()) });
            out.count(Count::IndexBytes { shard, bytes: wide(engine.index_bytes()) });
            out.count(Count::TableBytes { shard, bytes: engine.table_bytes() });
            out.count(Count::KeyspaceBytes { shard, bytes: engine.keyspace_bytes().into_iter().collect() });
            let tables = engine.tables();
            out.count(Count::Tables { shard, tables: wide(tables.len()) });
            out.publish(Fact::TablesChanged { shard, tables, horizons: engine.horizons() });
        }
    }
}
