//! A synchronous test driver for one shard's [`Engine`] on a disk, and generators for keys and states.

use super::under_test::DiskUnderTest;
use crate::compaction::choice::runs;
use crate::compaction::{CompactionChoice, PartitionMerge, ShardActivity, ShardConditions, choose};
use crate::{Engine, EngineLimits, Lookup, Scan, ScanStep, StoreKey, fingerprint_of, record};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    CompactionInputs, DiskClient, DiskRequest, Feedback, FetchId, LogRecord, Lsn, Outbox, Separation,
    Superseded, TableId, UncompressedKeyspaces,
};
use anser_model::merkle::{Fingerprint, MerkleTree, TreeId};
use anser_model::ring::KeyPosition;
use anser_model::state::{Supersedes, Write};
use anser_model::{
    DotAuthor, Hlc, InstanceId, Key, KeyState, KeyspaceId, NodeId, PartitionId, RequestId, VersionBody,
};
use bytes::Bytes;

const SHARD: DiskClient = DiskClient::Shard(0);
/// Entries per scan page.
const PAGE_ENTRIES: usize = 3;
/// Bound on the fetches of one lookup or scan.
const FETCHES_MAX: usize = 1000;

/// An idle shard with unlimited disk space.
const IDLE: ShardConditions =
    ShardConditions { activity: ShardActivity::Idle, low_space: false, free_bytes: u64::MAX };

/// The number of partitions that [`key`] uses.
pub const PARTITIONS: u16 = 5;

/// The hash position of test key `number` within its partition.
pub fn within(number: u32) -> KeyPosition {
    KeyPosition(number.wrapping_mul(0x9e37_79b9))
}

/// The Merkle tree of a partition in the test keyspace.
pub fn tree(partition: u16) -> TreeId {
    TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(1) }
}

/// The store key of test key `number`.
pub fn key(number: u32) -> StoreKey {
    let partition = PartitionId(u16::try_from(number % u32::from(PARTITIONS)).unwrap());
    let within = within(number);
    StoreKey::new(
        partition,
        KeyspaceId(1),
        within,
        &Key::new(format!("key{number:05}").into_bytes()).unwrap(),
    )
}

/// Incompressible pseudorandom bytes.
pub fn noise(seed: u64, length: usize) -> Bytes {
    let mut word = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        word ^= word << 13;
        word ^= word >> 7;
        word ^= word << 17;
        bytes.extend_from_slice(&word.to_le_bytes());
    }
    bytes.truncate(length);
    bytes.into()
}

/// An encoded key state with an incompressible value of `length` bytes.
pub fn state(seed: u64, length: usize) -> Bytes {
    whole_state(seed, noise(seed, length))
}

/// An encoded key state with one version, whose dot and request ID derive from `seed`.
pub fn whole_state(seed: u64, value: Bytes) -> Bytes {
    let mut state = KeyState::default();
    let write = Write {
        rid: RequestId { writer: 1, seq: seed },
        issued: Hlc(1),
        expires: None,
        body: VersionBody::Value(value),
        seen: Supersedes::Present,
        retry: false,
    };
    state.mint(DotAuthor { node: NodeId([7; 16]), life: InstanceId(1) }, seed + 1, &write).unwrap();
    state.encode()
}

/// The fingerprint of a state in its Merkle tree.
pub fn fingerprint(key: &StoreKey, state: &Bytes) -> Fingerprint {
    fingerprint_of(key.as_bytes(), state).unwrap()
}

/// The engine of shard 0 and its disk.
#[derive(Debug)]
pub struct TestShard<P> {
    /// The disk under test.
    pub disk: P,
    engine: Engine,
    next: u64,
    durable: u64,
    flushing: usize,
    /// The number of completed compactions.
    replaced: usize,
    /// The number of drops in flight.
    dropping: usize,
    ticket: u64,
}

/// The shard could not be recovered.
#[derive(Debug)]
pub struct RecoveryRefused;

/// A read reported corruption or a disk failure.
#[derive(Debug)]
pub struct ReadFailed;

impl<P: DiskUnderTest> TestShard<P> {
    /// Recovers the shard from a disk.
    pub fn over(disk: P, limits: EngineLimits) -> Result<TestShard<P>, RecoveryRefused> {
        let engine = Engine::new(limits);
        let mut shard =
            TestShard { disk, engine, next: 0, durable: 0, flushing: 0, replaced: 0, dropping: 0, ticket: 0 };
        shard.ask(DiskRequest::Recover);
        while shard.next == 0 {
            match shard.answer() {
                Feedback::RecoveredTables { tables, corrupt } => {
                    if !corrupt.is_empty() {
                        return Err(RecoveryRefused);
                    }
                    shard.engine.recovered_tables(tables).map_err(|_| RecoveryRefused)?;
                }
                Feedback::RecoveredLog { records, next } => {
                    shard.engine.recovered_log(&records, |_, _| ()).map_err(|_| RecoveryRefused)?;
                    shard.next = next.map_or(0, |next| next.0);
                }
                _ => return Err(RecoveryRefused),
            }
        }
        shard.durable = shard.last();
        shard.freeze();
        Ok(shard)
    }

    /// The LSN of the last record.
    pub fn last(&self) -> u64 {
        self.next - 1
    }

    /// The number of SSTables.
    pub fn tables(&self) -> usize {
        self.engine.tables().len()
    }

    /// The total size of the SSTables on disk.
    pub fn table_bytes(&self) -> u64 {
        self.engine.tables().iter().map(|table| table.bytes).sum()
    }

    /// Requests a drop of Merkle trees, without waiting for it.
    pub fn begin_drop(&mut self, trees: impl IntoIterator<Item = TreeId>) {
        let trees: BTreeSet<TreeId> = trees.into_iter().collect();
        let request = self.engine.drop_trees(Arc::new(trees), Lsn(self.last()));
        self.dropping += 1;
        self.ask(request);
    }

    /// Waits until all requested drops are durable.
    pub fn end_drops(&mut self) {
        while self.dropping > 0 {
            self.process_reply();
        }
    }

    /// The Merkle tree of a partition.
    pub fn leaves(&self, partition: u16) -> Option<&MerkleTree> {
        self.engine.leaves(PartitionId(partition), KeyspaceId(1))
    }

    /// Writes a key's complete state, which is durable after the next [`TestShard::sync`].
    pub fn put(&mut self, key: &StoreKey, state: &Bytes) {
        while self.engine.is_full() {
            self.process_reply();
        }
        let before = self.get(key).unwrap();
        let replaces =
            before.map_or(Superseded::NOTHING, |before| Superseded::of(&before, fingerprint(key, &before)));
        let encoded = record::encode(key, state, replaces);
        let lsn = Lsn(self.next);
        self.next += 1;
        self.ask(DiskRequest::Append(LogRecord { lsn, bytes: encoded.bytes }));
        self.engine.insert(key, encoded.state, fingerprint(key, state), lsn, replaces);
        self.freeze();
    }

    /// Waits until all writes are durable.
    pub fn sync(&mut self) {
        while self.durable < self.last() {
            self.process_reply();
        }
    }

    /// Waits until all frozen memtables are flushed.
    pub fn settle(&mut self) {
        while self.flushing > 0 {
            self.process_reply();
        }
    }

    /// Runs the compactions chosen for an idle shard, and returns their number. Also relocates some values.
    pub fn merge(&mut self) -> usize {
        self.merge_while(|_| ())
    }

    /// Like [`TestShard::merge`], but calls `meanwhile` while each compaction is in flight.
    pub fn merge_while(&mut self, mut meanwhile: impl FnMut(&mut TestShard<P>)) -> usize {
        let mut merges = 0;
        // Drain other replies first, so that the shard's next one concerns the compaction.
        self.sync();
        self.settle();
        for group in runs(&self.engine.tables()).into_values() {
            let CompactionChoice::Compaction { inputs, .. } = choose(&group, IDLE) else { continue };
            self.compact(inputs, &mut meanwhile);
            merges += 1;
        }
        if let Some(inputs) = self.relocation() {
            self.compact(inputs, &mut meanwhile);
        }
        merges
    }

    /// Merges the runs after the `skipped` newest one partition at a time, and stops after `steps_max`
    /// compactions. All test keys are in one group.
    pub fn merge_by_partition(&mut self, skipped: usize, count: usize, steps_max: usize) {
        self.settle();
        let groups = runs(&self.engine.tables());
        let merged = groups.values().flatten().skip(skipped).take(count);
        let mut merge = PartitionMerge::of(&Vec::from_iter(merged.flat_map(|run| &run.tables)));
        for _ in 0..steps_max {
            let tables = self.engine.tables();
            let Some((inputs, progress)) = merge.and_then(|merge| merge.step(tables.iter())) else { return };
            self.compact(inputs, &mut |_| ());
            merge = Some(progress);
        }
    }

    /// Sets the sizes from which flushes write states to value tables.
    pub fn separate_values(&mut self, separation: Separation) {
        self.engine.separate_values(separation);
    }

    /// Requests a relocation if there are value tables. The disk must be killed next.
    pub fn begin_relocation(&mut self) {
        if let Some(inputs) = self.relocation() {
            self.request_compaction(inputs);
        }
    }

    /// A relocation out of every second value table of the oldest SSTable with heads.
    fn relocation(&self) -> Option<CompactionInputs> {
        let tables = self.engine.tables();
        let sstable = tables.iter().rfind(|table| !table.values.is_empty())?;
        let value_tables = sstable.values.iter().step_by(2).map(|reference| reference.table).collect();
        Some(CompactionInputs::Relocation { table: sstable.id, value_tables })
    }

    fn request_compaction(&mut self, inputs: CompactionInputs) {
        let plain = UncompressedKeyspaces::default();
        self.disk.ask(
            DiskClient::Compactor,
            DiskRequest::Compaction { shard: 0, inputs, plain, horizons: self.engine.horizons(), duty: 100 },
        );
    }

    fn compact(&mut self, inputs: CompactionInputs, meanwhile: &mut impl FnMut(&mut TestShard<P>)) {
        let before = self.replaced;
        self.request_compaction(inputs);
        meanwhile(self);
        let answer = self.disk.answer(DiskClient::Compactor);
        assert!(matches!(answer, Feedback::Compacted { bytes: Some(_), .. }), "{answer:?}");
        // Process replies up to the replacement, so that a replaced SSTable is not chosen again.
        while self.replaced == before {
            self.process_reply();
        }
    }

    /// The value tables that the SSTables reference.
    pub fn value_tables(&self) -> BTreeSet<TableId> {
        self.engine.tables().iter().flat_map(|table| table.values.iter()).map(|used| used.table).collect()
    }

    /// Looks up a key.
    pub fn get(&mut self, key: &StoreKey) -> Result<Option<Bytes>, ReadFailed> {
        let mut out = Outbox::new();
        let mut lookup = self.engine.lookup(key, &mut out);
        for _ in 0..FETCHES_MAX {
            let search = match lookup {
                Lookup::Memory { state, .. } | Lookup::Table { state } => return Ok(Some(state)),
                Lookup::Absent => return Ok(None),
                Lookup::Corrupt(_) => return Err(ReadFailed),
                Lookup::Fetch(search) => search,
            };
            lookup = match self.fetch(|ticket| search.request(ticket))?.into_iter().next() {
                Some(block) => self.engine.resume(search, block, &mut out),
                None => self.engine.again(&search, &mut out),
            };
        }
        panic!("the lookup does not terminate");
    }

    /// Reads all keys and states of a partition, page by page.
    pub fn scan(&mut self, partition: PartitionId) -> Result<Vec<(StoreKey, Bytes)>, ReadFailed> {
        let mut scan = Scan::new(partition, None, PAGE_ENTRIES, usize::MAX);
        let mut all = Vec::new();
        for _ in 0..FETCHES_MAX {
            match self.engine.scan(&mut scan) {
                ScanStep::Page(page) => {
                    all.extend(page.entries);
                    if !page.more {
                        return Ok(all);
                    }
                }
                ScanStep::Fetch(ranges) => {
                    for range in ranges {
                        let blocks = self.fetch(|ticket| range.request(ticket))?;
                        scan.hold(&range, blocks);
                    }
                }
                ScanStep::Corrupt(_) => return Err(ReadFailed),
            }
        }
        panic!("the scan does not terminate");
    }

    /// Fetches blocks. Returns none if the SSTable no longer exists.
    fn fetch(&mut self, request: impl FnOnce(FetchId) -> DiskRequest) -> Result<Vec<Bytes>, ReadFailed> {
        self.ticket += 1;
        let ticket = FetchId(self.ticket);
        self.ask(request(ticket));
        loop {
            match self.answer() {
                Feedback::Fetched { ticket: of, blocks } if of == ticket => return Ok(blocks),
                Feedback::TableGone { ticket: of } if of == ticket => return Ok(Vec::new()),
                Feedback::FetchFailed { .. } | Feedback::DiskFailed => return Err(ReadFailed),
                other => self.take(other),
            }
        }
    }

    fn freeze(&mut self) {
        while let Some((frozen, through)) = self.engine.freeze() {
            self.flushing += 1;
            self.ask(DiskRequest::Flush { frozen, through });
        }
    }

    fn ask(&mut self, request: DiskRequest) {
        self.disk.ask(SHARD, request);
    }

    fn answer(&mut self) -> Feedback {
        self.disk.answer(SHARD)
    }

    fn process_reply(&mut self) {
        let answer = self.answer();
        self.take(answer);
    }

    fn take(&mut self, answer: Feedback) {
        match answer {
            Feedback::Durable { through } => self.durable = self.durable.max(through.0),
            Feedback::Flushed { tables, through } => {
                self.engine.flushed(tables, through).unwrap();
                self.flushing -= 1;
                self.freeze();
            }
            Feedback::TablesReplaced { removed, added } => {
                self.engine.replaced(&removed, added).unwrap();
                self.replaced += 1;
            }
            Feedback::TreesDropped { .. } => {
                self.engine.trees_dropped();
                self.dropping -= 1;
                self.freeze();
            }
            // The reads that reach the damage fail.
            Feedback::GroupCorrupt { .. } => {}
            other => panic!("unexpected reply: {other:?}"),
        }
    }
}
