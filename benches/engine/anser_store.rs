//! Anser's storage engine as a benchmark [`Store`]: the [`Engine`], the real disk layer with its threads, and
//! the real compactor. The replica is omitted, because fjall has no equivalent of versions and quorums.
//!
//! A single thread drives the engine, as in a shard, and waits for each block that is not in memory.

use crate::store::Store;
use anser_compactor::Compactor;
use anser_machine::{
    Count, DiskClient, DiskRequest, Effect, Event, Fact, Feedback, LogRecord, Lsn, Machine, Now, Outbox,
    Superseded, Ticket,
};
use anser_model::{NodeId, PartitionId};
use anser_node::disk::{Disk, DiskConfig, DiskHandle, FeedbackSink};
use anser_proto::{Tick, Version};
use anser_storage::{
    Batch, BatchStep, BlockRange, Engine, Limits, Lookup, Scan, ScanStep, Search, StoreKey, fingerprint_of,
    record,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const SHARD: DiskClient = DiskClient::Shard(0);
const GENERATION: u32 = 1;
/// Timeout for one reply from the disk.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of reads in flight in `get_many`.
const OUTSTANDING: usize = 16;
/// Maximum entries and bytes of a scan page, as in a replica.
const PAGE: (usize, usize) = (1024, 128 << 10);
/// Advancing the compactor's clock by this much makes it treat the shard as idle.
const IDLE_MS: u64 = 60_000;
/// A compactor timeout due within this time counts as pending background work.
const SOON_MS: u64 = 600;

/// Forwards batches of disk feedback to a channel.
struct Sink(Mutex<Sender<Vec<Feedback>>>);

impl FeedbackSink for Sink {
    fn feed(&self, _asker: DiskClient, _generation: u32, feedback: Vec<Feedback>) {
        // The receiver may be gone during shutdown.
        drop(self.0.lock().unwrap().send(feedback));
    }
}

/// One shard's engine with its disk and compactor.
pub struct AnserStore {
    dir: PathBuf,
    disk: Option<Disk>,
    handle: DiskHandle,
    answers: Receiver<Vec<Feedback>>,
    engine: Engine,
    next: u64,
    durable: u64,
    flushing: usize,
    ticket: u64,
    fetched: BTreeMap<u64, Option<Vec<Bytes>>>,
    /// Disk requests to submit together at the end of the step, as a shard does.
    queued: Vec<DiskRequest>,
    compactor: Compactor,
    merging: bool,
    started: Instant,
    /// Offset of the compactor's clock from real time.
    ahead_ms: u64,
    filters: (u64, u64),
}

impl AnserStore {
    /// Creates an empty store. `cache_bytes` is shared between the block cache and sled.
    pub fn create(dir: &Path, memtable_bytes: usize, cache_bytes: usize) -> AnserStore {
        let (sender, answers) = channel();
        let sink = Arc::new(Sink(Mutex::new(sender)));
        // sled gets a third of the cache here; a node gives it a fifth.
        let sled_bytes = cache_bytes / 3;
        let config = DiskConfig {
            cache_bytes: sled_bytes as u64,
            commit_log: anser_benches::commit_log::selected(),
            ..DiskConfig::new(NodeId([7; 16]), 1)
        };
        let disk = Disk::open(dir, &config, sink).unwrap().disk;
        let limits = Limits { memtable_bytes, frozen_max: 2, cache_bytes: cache_bytes - sled_bytes };
        let mut store = AnserStore {
            dir: dir.to_path_buf(),
            handle: disk.handle(),
            disk: Some(disk),
            answers,
            engine: Engine::new(limits),
            next: 0,
            durable: 0,
            flushing: 0,
            ticket: 0,
            fetched: BTreeMap::new(),
            queued: Vec::new(),
            compactor: Compactor::new(None),
            merging: false,
            started: Instant::now(),
            ahead_ms: 0,
            filters: (0, 0),
        };
        // Enable the newest format, as a node does after cluster initialisation.
        store.ask(vec![DiskRequest::UpgradeFormat(Version::NEWEST), DiskRequest::Recover]);
        while store.next == 0 {
            store.wait();
        }
        store
    }

    fn ask(&self, requests: Vec<DiskRequest>) {
        self.handle.submit(SHARD, GENERATION, requests);
    }

    fn wait(&mut self) {
        let answers = self.answers.recv_timeout(REPLY_TIMEOUT).unwrap();
        answers.into_iter().for_each(|answer| self.take(answer));
    }

    /// Handles pending disk feedback, and the compactor's timeout if it is due.
    fn turn(&mut self) {
        loop {
            match self.answers.try_recv() {
                Ok(answers) => answers.into_iter().for_each(|answer| self.take(answer)),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => panic!("the disk feedback channel is closed"),
            }
        }
        let now = self.now();
        if self.compactor.next_timeout().is_some_and(|(at, _)| at <= now.tick) {
            let mut out = Outbox::new();
            self.compactor.handle_timeout(now, &mut out);
            self.carry_out(out);
        }
    }

    fn take(&mut self, answer: Feedback) {
        match answer {
            Feedback::Durable { through } => self.durable = self.durable.max(through.0),
            Feedback::Flushed { tables, through } => {
                self.engine.flushed(tables, through).unwrap();
                self.flushing -= 1;
                self.freeze();
                self.tables_changed();
            }
            Feedback::TablesReplaced { removed, added } => {
                self.engine.replaced(&removed, added).unwrap();
                self.tables_changed();
            }
            Feedback::Compacted { .. } => {
                self.merging = false;
                self.compact(Event::Own(answer));
            }
            Feedback::Fetched { ticket, blocks } => drop(self.fetched.insert(ticket.0, Some(blocks))),
            Feedback::TableGone { ticket } => drop(self.fetched.insert(ticket.0, None)),
            Feedback::RecoveredTables { tables, .. } => self.engine.recovered_tables(tables).unwrap(),
            Feedback::FormatUpgraded(version) => assert_eq!(version, Version::NEWEST),
            Feedback::RecoveredLog { next, .. } => self.next = next.map_or(0, |next| next.0),
            other => panic!("unexpected disk feedback: {other:?}"),
        }
    }

    fn freeze(&mut self) {
        while let Some((frozen, through)) = self.engine.freeze() {
            self.flushing += 1;
            self.ask(vec![DiskRequest::Flush { frozen, through }]);
        }
    }

    fn now(&self) -> Now {
        let us = u64::try_from(self.started.elapsed().as_micros()).unwrap();
        Now { tick: Tick(us).plus_ms(self.ahead_ms), wall_ms: 0 }
    }

    fn tables_changed(&mut self) {
        let tables = self.engine.tables();
        self.compact(Event::Fact(Fact::TablesChanged { shard: 0, tables }));
    }

    fn compact(&mut self, event: Event) {
        let mut out = Outbox::new();
        self.compactor.handle(self.now(), event, &mut out);
        self.carry_out(out);
    }

    fn carry_out(&mut self, mut out: Outbox) {
        for effect in out.drain() {
            if let Effect::Disk(request) = effect {
                self.merging |= matches!(request, DiskRequest::Compaction { .. });
                self.handle.submit(DiskClient::Compactor, GENERATION, vec![request]);
            }
        }
    }

    fn count(&mut self, mut out: Outbox) {
        for effect in out.drain() {
            if let Effect::Count(Count::Bloom { ruled_out }) = effect {
                self.filters.0 += 1;
                self.filters.1 += u64::from(!ruled_out);
            }
        }
    }

    /// Returns the result of a finished lookup. Otherwise queues a block fetch, and returns its ticket and
    /// the suspended search as `Err`.
    fn advance(&mut self, lookup: Lookup) -> Result<Option<Bytes>, (u64, Search)> {
        match lookup {
            Lookup::Memory { state, .. } => Ok(Some(state)),
            Lookup::Table { state } => {
                // The table held the key, so one filter match was not a false positive.
                self.filters = (self.filters.0 - 1, self.filters.1 - 1);
                Ok(Some(state))
            }
            Lookup::Absent => Ok(None),
            Lookup::Corrupt(damage) => panic!("corruption: {damage:?}"),
            Lookup::Fetch(search) => {
                self.ticket += 1;
                let request = search.request(Ticket(self.ticket));
                match self.handle.fetch_inline(&request) {
                    Some(fetched) => self.take(fetched),
                    None => self.queued.push(request),
                }
                Err((self.ticket, search))
            }
        }
    }

    fn look_up(&mut self, key: &StoreKey) -> Result<Option<Bytes>, (u64, Search)> {
        let mut out = Outbox::new();
        let lookup = self.engine.lookup(key, &mut out);
        self.count(out);
        self.advance(lookup)
    }

    /// Submits the queued disk requests.
    fn submit_queued(&mut self) {
        if !self.queued.is_empty() {
            let queued = std::mem::take(&mut self.queued);
            self.ask(queued);
        }
    }

    fn resume(&mut self, blocks: Option<Vec<Bytes>>, search: Search) -> Result<Option<Bytes>, (u64, Search)> {
        let mut out = Outbox::new();
        let lookup = match blocks.map(|mut blocks| blocks.swap_remove(0)) {
            Some(block) => self.engine.resume(search, block, &mut out),
            None => self.engine.again(&search, &mut out),
        };
        self.count(out);
        self.advance(lookup)
    }

    /// Waits for the blocks of a fetch. Returns `None` if their SSTable has been removed.
    fn fetched(&mut self, ticket: u64) -> Option<Vec<Bytes>> {
        self.submit_queued();
        loop {
            match self.fetched.remove(&ticket) {
                Some(blocks) => return blocks,
                None => self.wait(),
            }
        }
    }

    /// Returns the next page of a scan, fetching blocks as needed.
    fn page(&mut self, scan: &mut Scan, in_flight: &mut BTreeMap<u64, BlockRange>) -> anser_storage::Page {
        loop {
            match self.engine.scan(scan) {
                ScanStep::Page(page) => return page,
                ScanStep::Corrupt(damage) => panic!("corruption: {damage:?}"),
                ScanStep::Fetch(ranges) => {
                    for range in ranges {
                        self.ticket += 1;
                        self.queued.push(range.request(Ticket(self.ticket)));
                        in_flight.insert(self.ticket, range);
                    }
                    self.submit_queued();
                }
            }
            while !scan.is_ready() {
                if self.fetched.is_empty() {
                    self.wait();
                }
                while let Some((ticket, blocks)) = self.fetched.pop_first() {
                    // Unknown tickets belong to the read-ahead of a finished scan.
                    if let Some(range) = in_flight.remove(&ticket) {
                        scan.hold(&range, blocks.unwrap_or_default());
                    }
                }
            }
        }
    }

    /// Fetches block ranges and passes each to `hold`, skipping those whose SSTable has been removed.
    fn fetch_ranges(&mut self, ranges: Vec<BlockRange>, hold: &mut dyn FnMut(&BlockRange, Vec<Bytes>)) {
        let first = self.ticket + 1;
        self.ticket += ranges.len() as u64;
        self.queued.extend((first..).zip(&ranges).map(|(ticket, range)| range.request(Ticket(ticket))));
        for (ticket, range) in (first..).zip(ranges) {
            if let Some(contents) = self.fetched(ticket) {
                hold(&range, contents);
            }
        }
    }
}

impl Store for AnserStore {
    fn write(&mut self, batch: &[(StoreKey, Bytes)]) {
        self.turn();
        while self.engine.is_full() {
            self.wait();
        }
        let mut requests = Vec::with_capacity(batch.len());
        for (key, state) in batch {
            let lsn = Lsn(self.next);
            self.next += 1;
            let counts = fingerprint_of(key.as_bytes(), state).unwrap();
            // A replica reads a key before writing it, so it knows which record becomes obsolete.
            let is_next = lsn.0 > super::records() as u64;
            let replaces = if is_next { Superseded::of(state, counts) } else { Superseded::NOTHING };
            let encoded = record::encode(key, state, replaces);
            requests.push(DiskRequest::Append(LogRecord { lsn, bytes: encoded.bytes }));
            self.engine.insert(key, encoded.state, counts, lsn, replaces);
        }
        self.ask(requests);
        self.freeze();
        while self.durable < self.next - 1 {
            self.wait();
        }
    }

    fn get(&mut self, key: &StoreKey) -> Option<Bytes> {
        // In a node the compactor runs on its own thread; here it must be polled.
        self.turn();
        let mut looked = self.look_up(key);
        loop {
            match looked {
                Ok(state) => return state,
                Err((ticket, search)) => {
                    let blocks = self.fetched(ticket);
                    looked = self.resume(blocks, search);
                }
            }
        }
    }

    fn get_many(&mut self, keys: &[StoreKey]) -> usize {
        let mut found = 0;
        let mut out: BTreeMap<u64, Search> = BTreeMap::new();
        let mut keys = keys.iter();
        loop {
            while out.len() < OUTSTANDING
                && let Some(key) = keys.next()
            {
                match self.look_up(key) {
                    Ok(state) => found += usize::from(state.is_some()),
                    Err((ticket, search)) => drop(out.insert(ticket, search)),
                }
            }
            if out.is_empty() {
                return found;
            }
            self.submit_queued();
            if self.fetched.is_empty() {
                self.wait();
            }
            while let Some((ticket, blocks)) = self.fetched.pop_first() {
                let Some(search) = out.remove(&ticket) else { continue };
                match self.resume(blocks, search) {
                    Ok(state) => found += usize::from(state.is_some()),
                    Err((ticket, search)) => drop(out.insert(ticket, search)),
                }
            }
        }
    }

    fn get_batch(&mut self, keys: &[StoreKey]) -> usize {
        let mut batch = Batch::new(keys.to_vec()).unwrap();
        loop {
            let mut out = Outbox::new();
            let batched = self.engine.batch(&mut batch, &mut out);
            let ranges = match batched {
                BatchStep::Done(found) => return found.iter().filter(|found| found.state.is_some()).count(),
                BatchStep::Corrupt { table, block } => panic!("{table:?}, block {block} is corrupt"),
                BatchStep::Fetch(ranges) => ranges,
            };
            self.fetch_ranges(ranges, &mut |range, contents| batch.hold(range, contents));
        }
    }

    fn scan(&mut self) -> usize {
        let mut keys = 0;
        for partition in (0..super::workload::PARTITIONS).map(PartitionId) {
            let mut scan = Scan::new(partition, None, PAGE.0, PAGE.1);
            let mut in_flight = BTreeMap::new();
            loop {
                let page = self.page(&mut scan, &mut in_flight);
                keys += page.entries.len();
                if !page.more {
                    break;
                }
            }
        }
        keys
    }

    fn settle(&mut self, idle: bool) {
        let mut aged = !idle;
        loop {
            self.turn();
            if self.flushing > 0 || self.merging {
                self.wait();
            } else if self.is_busy() {
                std::thread::park_timeout(Duration::from_millis(5));
            } else if aged {
                return;
            } else {
                self.ahead_ms += IDLE_MS;
                self.turn();
                aged = !self.merging;
            }
        }
    }

    fn is_busy(&mut self) -> bool {
        let soon = self.now().tick.plus_ms(SOON_MS);
        let due_soon = self.compactor.next_timeout().is_some_and(|(at, _)| at <= soon);
        self.flushing > 0 || self.merging || due_soon
    }

    fn filters(&self) -> (u64, u64) {
        self.filters
    }

    fn dir(&self) -> &Path {
        &self.dir
    }
}

impl Drop for AnserStore {
    fn drop(&mut self) {
        if let Some(disk) = self.disk.take() {
            disk.close();
        }
    }
}
