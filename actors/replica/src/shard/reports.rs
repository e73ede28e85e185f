//! What the node is told of a shard: each thing when it has changed.

use alloc::sync::Arc;
use anser_machine::{CopiesSummary, Count, Fact, Now, Outbox, TreeRoots};
use anser_proto::Tick;
use anser_storage::Engine;

/// Between two words on how far the log is.
const GROWTH_GAP_MS: u64 = 250;
/// Between two words on the roots of hash trees.
const ROOTS_GAP_MS: u64 = 1_000;

/// What was told last.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    shard: u32,
    serving: Option<bool>,
    copies: Option<CopiesSummary>,
    /// How many records of the log, and when.
    records: (u64, Tick),
    /// When the roots of hash trees were told, and how many records the log had; none if other copies answer since.
    roots: (Tick, Option<u64>),
    memtable_bytes: usize,
    /// The engine's generation of tables.
    tables: Option<u64>,
}

impl Reports {
    /// Nothing was told of this shard.
    pub fn new(shard: u32) -> Reports {
        Reports { shard, ..Reports::default() }
    }

    /// Whether the shard answers.
    pub fn serving(&mut self, serving: bool, out: &mut Outbox) {
        if self.serving != Some(serving) {
            self.serving = Some(serving);
            out.publish(Fact::ShardChanged { shard: self.shard, serving });
        }
    }

    /// Whether anything was said of that.
    pub fn has_begun(&self) -> bool {
        self.serving.is_some()
    }

    /// How the copies are.
    pub fn copies(&mut self, summary: CopiesSummary, out: &mut Outbox) {
        if self.copies.as_ref() != Some(&summary) {
            self.copies = Some(summary.clone());
            self.roots.1 = None;
            out.publish(Fact::CopiesChanged { shard: self.shard, copies: Arc::new(summary) });
        }
    }

    /// When the roots of hash trees are to be told, if they may have changed since; the log has so many records now.
    pub fn roots_due(&self, records: u64) -> Option<Tick> {
        let (told_at, told) = self.roots;
        (told != Some(records)).then(|| told_at.plus_ms(ROOTS_GAP_MS))
    }

    /// The roots of the copies that answer.
    pub fn roots(&mut self, now: Now, records: u64, roots: TreeRoots, graves: usize, out: &mut Outbox) {
        self.roots = (now.tick, Some(records));
        let (shard, graves) = (self.shard, u64::try_from(graves).unwrap_or(u64::MAX));
        out.count(Count::Tombstones { shard, keys: graves });
        out.publish(Fact::RootsChanged { shard, roots: Arc::new(roots), graves });
    }

    /// How far the log is: whoever remembers it knows an older copy of the folder by it.
    pub fn growth(&mut self, now: Now, records: u64, out: &mut Outbox) {
        self.records = (records, now.tick);
        out.publish(Fact::LogGrown { shard: self.shard, records: Some(records) });
    }

    /// The same, not for each sync.
    pub fn growth_sometimes(&mut self, now: Now, records: u64, out: &mut Outbox) {
        let (told, at) = self.records;
        if records > told && now.tick.since_us(at) >= GROWTH_GAP_MS * 1000 {
            self.growth(now, records, out);
        }
    }

    /// How far the log is will never be known: other shards must not wait for it.
    pub fn no_growth(&self, out: &mut Outbox) {
        out.publish(Fact::LogGrown { shard: self.shard, records: None });
    }

    /// Bytes and tables of the engine.
    pub fn levels(&mut self, engine: &Engine, out: &mut Outbox) {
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
            let tables = engine.tables();
            out.count(Count::Tables { shard, tables: wide(tables.len()) });
            out.publish(Fact::TablesChanged { shard, tables });
        }
    }
}
