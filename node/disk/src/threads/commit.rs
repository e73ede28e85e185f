//! The `anser-commit` thread: group commit. It writes the queued jobs as one group, syncs once and sends one
//! reply per actor. Jobs that arrive meanwhile form the next group.
//!
//! For each group, the thread:
//!
//! 1. Collects the shards' log records and the writes of *slots*, the actors' small durable values.
//! 2. Appends the records to the open *segment* of the commit log, and syncs.
//! 3. Updates the *witness*, a file with the synced positions, by which recovery notices a log that has lost
//!    its end. Some writes also need a sync of it.
//! 4. Tells each shard its last durable log position. Only then does the shard acknowledge its writes as
//!    durable.
//!
//! The [witness thread](super::witness) may take over the last two steps.
//!
//! A *protected* log also keeps a second copy of each slot, and lists its durable records in the *tail*. A
//! failed write or sync ends the thread.

mod pacing;
mod transactions;

use super::witness;
use crate::cpu_load::CpuLoad;
use crate::jobs::{CommitJob, Origin, SyncedGroup, TableJob, TailJob, TreeDrop, WrittenGroup, shard_of};
use crate::sled_trees::garbage;
use crate::store::Store;
use anser_machine::{DiskClient, DiskRequest, Feedback, Lsn, SlotName};
use anser_storage::store::cell::{DurableCell, FramedSlot, StalePieces};
use anser_storage::store::protection::LogProtection;
use anser_storage::store::{StoreError, TreeStore as _, log};
use bytes::Bytes;
use pacing::{BATCH_JOBS, GROUP_BYTES, LastCommit, backlog_pause};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use transactions::RecentTransactions;

/// Maximum number of jobs in a group.
const GROUP_JOBS_MAX: usize = 16_384;
/// sled's garbage, which includes its full write buffers, is collected after a group of this size.
const COLLECT_AFTER_BYTES: usize = 256 << 10;
/// A smaller segment is not worth sealing early to reclaim its space.
const RECLAIMED_SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// The cell that stores an actor's slot.
fn cell_of(client: DiskClient, slot: SlotName) -> DurableCell {
    match client {
        DiskClient::Shard(shard) => DurableCell::of(slot, shard),
        DiskClient::Control | DiskClient::Compactor => DurableCell::of(slot, 0),
    }
}

/// The log segment being written.
struct OpenSegment {
    writer: log::SegmentWriter,
    /// Whether preparation of the next segment was requested.
    next_requested: bool,
}

/// The writes that one sync makes durable, and their replies.
#[derive(Default)]
struct Group {
    content: log::Content,
    /// The number and size of the new records, as opposed to relocated ones.
    records: u32,
    record_bytes: u64,
    /// Each shard's last LSN, and the size of its records.
    shards: BTreeMap<u32, (Lsn, u64)>,
    durable: BTreeMap<Origin, Lsn>,
    answers: BTreeMap<Origin, Vec<Feedback>>,
    written: Option<WrittenGroup>,
    syncs_witness: bool,
    saves: bool,
    seals: bool,
    raises_format: bool,
    /// The slot write of a protected log, which ends the group and awaits its second copy.
    saved: Option<FramedSlot>,
    stale: Vec<StalePieces>,
    /// Jobs for the SSTable thread, queued in this order after the sync.
    for_tables: Vec<TableJob>,
    relocated: Vec<u64>,
}

/// Runs until the queue is closed and empty, or writes stop.
pub(super) fn run(store: &Store) {
    let mut open = None;
    let mut pause = Duration::ZERO;
    let mut enough = BATCH_JOBS;
    let mut transactions = RecentTransactions::default();
    let read_cpu_counters = store.config.read_cpu_counters;
    let mut cpus = CpuLoad::new(Instant::now(), read_cpu_counters());
    loop {
        let backlog = backlog_pause(store.port.tables.len());
        if !backlog.is_zero() {
            std::thread::sleep(pause.max(backlog));
            pause = Duration::ZERO;
        }
        let taken = store.port.commit.take_batch(GROUP_JOBS_MAX, enough, pause);
        let Some(jobs) = taken else { return };
        let began = Instant::now();
        let mut load = LastCommit { jobs: jobs.len(), bytes: 0 };
        let skips_wait = transactions.observe(&jobs);
        let mut jobs = jobs.into_iter();
        while jobs.len() > 0 {
            if !store.port.accepts_writes() {
                return;
            }
            match commit(store, &mut open, &mut jobs) {
                Ok(bytes) => load.bytes += bytes,
                Err(error) => {
                    store.write_failed(&error);
                    return;
                }
            }
        }
        pause = if skips_wait { Duration::ZERO } else { load.wait_limit(began.elapsed()) };
        // A wait only saves CPU time.
        if !pause.is_zero() && !cpus.is_saturated(Instant::now(), read_cpu_counters) {
            pause = Duration::ZERO;
        }
        enough = load.target_jobs(store.port.commit.len());
    }
}

/// Commits one group from the front of `jobs`, and returns its size in bytes.
fn commit(
    store: &Store,
    open: &mut Option<OpenSegment>,
    jobs: &mut std::vec::IntoIter<CommitJob>,
) -> Result<usize, StoreError> {
    let _call = store.port.probes.begin();
    let mut protection = store.begin_commit();
    let began = Instant::now();
    let mut group = Group::default();
    while group.content.len() < GROUP_BYTES
        && group.saved.is_none()
        && let Some(job) = jobs.next()
    {
        group.add(store, protection.as_ref(), job)?;
    }
    if group.saves && group.content.is_empty() {
        group.content.push_marker();
    }
    if !group.content.is_empty() {
        store.port.commit_times.begin(began);
        let (segment, pieces) = write(store, protection.as_ref(), open, &group)?;
        store.trees.sync()?;
        if let Some(protection) = protection.as_mut() {
            let frames = protection.complete(&mut store.log_files(), &group.content, group.saved.as_ref())?;
            store.port.tail.push([TailJob::Append { segment, frames }]);
        }
        let ends = protection.as_ref().map(|protection| protection.durable().clone());
        let saves = group.stale.iter().map(StalePieces::replaced_in).collect();
        group.written = Some(WrittenGroup { began, segment, pieces, ends, saves });
        store.commit_meter.records.record(f64::from(group.records));
    }
    if group.raises_format && protection.is_none() && store.may_protect_log() {
        // A segment has pieces of only one version.
        if let Some(open) = open.take() {
            store.seal_segment(open.writer.segment())?;
        }
        *protection = Some(store.protect_log()?);
    }
    if group.seals {
        seal_early(store, open)?;
    }
    let bytes = group.content.len();
    group.answer(store, jobs.len() > 0)?;
    if bytes >= COLLECT_AFTER_BYTES {
        garbage::collect();
    }
    Ok(bytes)
}

impl Group {
    fn add(
        &mut self,
        store: &Store,
        protection: Option<&LogProtection>,
        job: CommitJob,
    ) -> Result<(), StoreError> {
        match job {
            CommitJob::Request(origin, request) => self.add_request(store, protection, origin, request),
            CommitJob::Relocate { segment, rest } => {
                for entry in rest {
                    self.put(entry.shard, entry.lsn, entry.bytes);
                }
                self.relocated.push(segment);
                Ok(())
            }
            CommitJob::Reclaim => {
                self.seals = true;
                self.for_tables.push(TableJob::Reclaim);
                Ok(())
            }
            CommitJob::Seal => {
                self.seals = true;
                self.for_tables.push(TableJob::Sealed);
                Ok(())
            }
        }
    }

    fn add_request(
        &mut self,
        store: &Store,
        protection: Option<&LogProtection>,
        origin: Origin,
        request: DiskRequest,
    ) -> Result<(), StoreError> {
        match request {
            DiskRequest::Append(record) => {
                if !self.syncs_witness {
                    self.syncs_witness =
                        witness::is_needed_by_record(store.config.sync_witness, &record.bytes);
                }
                self.record_bytes += record.bytes.len() as u64;
                self.put(shard_of(origin)?, record.lsn, record.bytes);
                self.records += 1;
                self.durable.insert(origin, record.lsn);
            }
            DiskRequest::Save { slot, bytes } => {
                // The identity goes first, since operators may delete a directory that it marks as empty. A
                // crash in between is harmless: a node takes a record only from a cluster with this format.
                if slot == SlotName::Ring {
                    self.raises_format |= store.enter_cluster()?;
                }
                let cell = cell_of(origin.client, slot);
                if let Some(protection) = protection {
                    let (stale, saved) = protection.save(&store.trees, cell, &bytes)?;
                    self.stale.push(stale);
                    self.saved = Some(saved);
                } else {
                    self.stale.push(cell.write(&store.trees, &bytes)?);
                }
                self.saves = true;
                self.syncs_witness |= witness::is_needed_by_slot(store.config.sync_witness);
                self.answers.entry(origin).or_default().push(Feedback::Saved { slot });
            }
            DiskRequest::Load { slot } => {
                let bytes = cell_of(origin.client, slot).read(&store.trees)?;
                self.answers.entry(origin).or_default().push(Feedback::Loaded { slot, bytes });
            }
            DiskRequest::UpgradeFormat(version) => {
                let required_version = store.raise_format(version);
                self.raises_format = true;
                self.answers.entry(origin).or_default().push(Feedback::FormatUpgraded(required_version));
            }
            DiskRequest::Recover => self.for_tables.push(TableJob::Recover { origin }),
            DiskRequest::DropTrees { trees, through, is_log_done } => {
                // Sync the log first. Otherwise LSNs lost in a crash would be reused, and the drop marker
                // would cover the new records.
                let trees = TreeDrop { trees, through, is_log_done };
                self.for_tables.push(TableJob::DropTrees { origin, trees });
            }
            // Routed elsewhere by `submit`.
            DiskRequest::Fetch { .. }
            | DiskRequest::FetchKeyHashes { .. }
            | DiskRequest::Flush { .. }
            | DiskRequest::Scrub { .. }
            | DiskRequest::Wipe { .. }
            | DiskRequest::PinTables { .. }
            | DiskRequest::UnpinTables { .. }
            | DiskRequest::Compaction { .. } => {}
        }
        Ok(())
    }

    fn put(&mut self, shard: u32, lsn: Lsn, record: Bytes) {
        let (last, bytes) = self.shards.entry(shard).or_default();
        *last = lsn.max(*last);
        *bytes += record.len() as u64;
        self.content.push(shard, lsn, record);
    }

    /// Passes on the replies and follow-up jobs. Call it after the sync.
    fn answer(mut self, store: &Store, has_more_jobs: bool) -> Result<(), StoreError> {
        for (origin, through) in self.durable {
            self.answers.entry(origin).or_default().push(Feedback::Durable { through });
        }
        self.for_tables.extend(self.relocated.into_iter().map(|segment| TableJob::Relocated { segment }));
        let synced = SyncedGroup {
            written: self.written,
            syncs_witness: self.syncs_witness,
            answers: self.answers,
            for_tables: self.for_tables,
        };
        witness::submit(store, synced, has_more_jobs)?;
        self.stale.into_iter().try_for_each(|stale| stale.sweep(&store.trees))
    }
}

/// Seals the open segment so that it can be dropped: with few writes or none, it would not fill up.
fn seal_early(store: &Store, open: &mut Option<OpenSegment>) -> Result<(), StoreError> {
    let bytes = |open: &OpenSegment| store.segments().entry(open.writer.segment()).bytes;
    let sealed =
        open.take_if(|open| bytes(open) >= RECLAIMED_SEGMENT_BYTES_MIN && store.has_space_to_reclaim());
    sealed.map_or(Ok(()), |sealed| store.seal_segment(sealed.writer.segment()))
}

/// Appends a group to the open segment, or to the next if that is full. Returns the segment and its piece
/// count.
fn write(
    store: &Store,
    protection: Option<&LogProtection>,
    open: &mut Option<OpenSegment>,
    group: &Group,
) -> Result<(u64, u64), StoreError> {
    let before = open.take_if(|open| open.writer.is_full());
    let OpenSegment { writer, next_requested } = match open {
        Some(open) => open,
        None => {
            let segment = store.next_segment(before.map(|full| full.writer.segment()))?;
            let writer = log::SegmentWriter::new(segment, store.config.log_segment_bytes);
            open.insert(OpenSegment { writer, next_requested: false })
        }
    };
    store.logs_grew(group.shards.keys());
    let bytes = match protection {
        Some(protection) => protection.append(&store.trees, writer, &group.content)?,
        None => writer.append(&store.trees, &group.content)?,
    };
    store.logged_bytes.fetch_add(bytes, Ordering::Relaxed);
    store.commit_meter.user_bytes.increment(group.record_bytes);
    store.commit_meter.log_bytes.increment(bytes);
    let mut segments = store.segments();
    let known = segments.entry(writer.segment());
    known.bytes += bytes;
    for (shard, (lsn, record_bytes)) in &group.shards {
        known.add(*shard, *lsn, *record_bytes);
    }
    drop(segments);
    if !*next_requested && writer.is_half_full() {
        *next_requested = store.port.tables.push([TableJob::Prepare]);
    }
    Ok((writer.segment(), writer.pieces()))
}
