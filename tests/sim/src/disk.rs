//! A simulated disk: the production store logic over trees, volumes and catalogues in memory, with latency,
//! crashes and failures.
//!
//! It serves [`DiskRequest`]s like a real node's disk: requests that arrive during a sync form the next
//! batch, and SSTable jobs run one at a time alongside. Invariant: nothing is reported durable before its
//! sync, except after [`Disk::lie`].

mod catalogues;
mod commit;
#[cfg(test)]
mod conformance;
mod corruption;
mod damage;
mod faults;
mod fetch;
mod log_faults;
mod log_history;
mod log_loss;
mod protected_log;
mod report;
mod surveys;
mod tables;
mod trees;
mod volume_faults;
mod volume_file;
mod volumes;
mod written_log;

use crate::rng::SimRng;
use anser_machine::{DiskRequest, Feedback, Lsn, SlotName};
use anser_proto::Version;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::log_files::MemoryLogFiles;
use anser_storage::store::recovery::Unflushed;
use anser_storage::store::{Manifest, Segments, StoreError, Surveys, TableEntry, TablePins, log};
use anser_storage::volume::VolumeChange;
use catalogues::{CataloguesImage, SimCatalogues};
use commit::Batch;
pub(crate) use damage::{
    BadBlocks, Block, Damage, Found, RotSite, Span, has_key, position_of, span_of, span_of_range,
};
use log_history::LogHistory;
pub(crate) use log_loss::{LogLoss, LogLosses};
use protected_log::SimLog;
use report::Reporter;
use std::collections::{BTreeMap, VecDeque};
use tables::TableJob;
pub(crate) use trees::FreeSpace;
use trees::{Image, SimTrees};
use volumes::{SimVolumes, VolumesImage};

/// The sender of a request: the actor's index in its node, and its generation.
pub type DiskRequester = (usize, u32);

/// Disk work that takes virtual time to complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskTask {
    /// The sync of a commit batch.
    Commit,
    /// One step of an SSTable job.
    Tables,
    /// The first queued block read.
    Fetch,
    /// The write of the log's tail.
    Tail,
}

/// The effects of submitting a request or completing a task.
#[derive(Debug, Default)]
pub struct DiskEffects {
    /// Completions for the requesting actors, in order.
    pub answers: Vec<(DiskRequester, Feedback)>,
    /// Newly started tasks, with their durations in microseconds.
    pub tasks: Vec<(u64, DiskTask)>,
}

/// The unsynced changes that survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKeeps {
    /// All of them: the operating system still writes them.
    All,
    /// None of them.
    Nothing,
    /// A random prefix, which may be empty or complete.
    Random,
}

/// The latency and failure behaviour of a disk.
#[derive(Clone, Copy, Debug)]
pub struct Health {
    /// Mean duration of a sync, in microseconds.
    pub sync_us: u64,
    /// Probability, per million, that a block read fails.
    pub bad_blocks: u64,
    /// Whether the next sync fails, which stops the store.
    pub fails: bool,
}

/// The index of the first replica actor in a node.
pub const FIRST_SHARD: usize = 2;
/// The number of shards per node.
pub(crate) const SHARDS: u32 = 2;

/// The shard number of a replica actor.
pub(crate) fn shard_of(actor: usize) -> u32 {
    u32::try_from(actor - FIRST_SHARD).expect("few shards")
}

fn cell_of(origin: DiskRequester, slot: SlotName) -> DurableCell {
    match slot {
        SlotName::ReplicaStatus => DurableCell::of(slot, shard_of(origin.0)),
        SlotName::Ring | SlotName::Incarnation | SlotName::Peers | SlotName::Scrub => {
            DurableCell::of(slot, 0)
        }
    }
}

/// A snapshot of a data directory.
#[derive(Debug)]
pub(crate) struct DirectoryBackup {
    trees: Image,
    log_files: MemoryLogFiles,
    log_history: LogHistory,
    catalogues: CataloguesImage,
    volumes: VolumesImage,
    min_version: Version,
}

/// One node's disk.
#[derive(Debug)]
pub struct Disk {
    /// The minimum protocol version of a build that may open the directory.
    min_version: Version,
    /// The current latency and failure behaviour.
    pub health: Health,
    /// A constant time that every sync takes in addition, in microseconds.
    pub sync_delay_us: u64,
    rng: SimRng,
    /// The commit log and the slots.
    trees: SimTrees,
    log: SimLog,
    catalogues: SimCatalogues,
    volumes: SimVolumes,
    reporter: Reporter,
    manifest: Manifest,
    pins: TablePins,
    surveys: Surveys,
    segments: Segments,
    /// Log records found at startup, kept until their shard recovers.
    unflushed: Unflushed,
    /// The log segment that receives appends.
    writer: Option<log::SegmentWriter>,
    waiting: VecDeque<(DiskRequester, DiskRequest)>,
    batch: Option<Batch>,
    table_jobs: VecDeque<TableJob>,
    at_tables: Option<tables::TableStep>,
    compaction: Option<tables::ActiveCompaction>,
    next_table: u64,
    fetches: VecDeque<(DiskRequester, DiskRequest)>,
    requesters: BTreeMap<usize, u32>,
    /// Set when the disk is full: writes are refused, and blocks are still read.
    read_only: bool,
    failed: bool,
    /// Whether corruption that can cost data was ever injected.
    was_corrupted: bool,
    /// The number of reads made while the disk held corrupt data, and any corrupt item that was accepted as
    /// valid.
    corrupt_reads: u64,
    misread: Option<String>,
}

impl Disk {
    /// Creates a disk with an empty store.
    pub fn create(rng: SimRng, health: Health) -> Disk {
        let reporter = Reporter::default();
        Disk {
            // The version of an empty directory.
            min_version: Version::FIVE,
            health,
            sync_delay_us: 0,
            rng,
            trees: SimTrees::default(),
            log: SimLog::default(),
            catalogues: SimCatalogues::create(reporter.clone()),
            volumes: SimVolumes::new(reporter.clone()),
            reporter,
            manifest: Manifest::default(),
            pins: TablePins::default(),
            surveys: Surveys::default(),
            segments: Segments::default(),
            unflushed: Unflushed::default(),
            writer: None,
            waiting: VecDeque::new(),
            batch: None,
            table_jobs: VecDeque::new(),
            at_tables: None,
            compaction: None,
            next_table: 0,
            fetches: VecDeque::new(),
            requesters: BTreeMap::new(),
            read_only: false,
            failed: false,
            was_corrupted: false,
            corrupt_reads: 0,
            misread: None,
        }
    }

    /// Opens the store, as at process start.
    pub fn open(&mut self) -> Result<(), StoreError> {
        if !self.trees.has_space() {
            return Err(StoreError::Failed("no space left".to_owned()));
        }
        let manifest = self.catalogues.open(&mut self.rng)?;
        let opened = self.open_log(manifest)?;
        self.volumes.open(self.catalogues.contents().index());
        self.manifest = opened.manifest;
        self.pins = TablePins::default();
        self.pins.on_listed(self.manifest.tables.iter().flat_map(TableEntry::ids));
        self.segments = opened.segments;
        self.writer = None;
        self.unflushed = opened.unflushed;
        self.next_table = self.manifest.next_table.max(self.volumes.index.next_table_min());
        self.compaction = None;
        self.surveys = Surveys::default();
        self.waiting.clear();
        self.batch = None;
        self.table_jobs.clear();
        self.at_tables = None;
        self.fetches.clear();
        self.requesters.clear();
        self.read_only = false;
        self.failed = false;
        self.drop_obsolete(VolumeChange::default(), |_| ())?;
        self.protect_log_if_due()
    }

    /// The number of unsynced changes to the log and the slots.
    pub fn unsynced(&self) -> usize {
        self.trees.unsynced()
    }

    /// Whether the store accepts writes. Once it has stopped, only reopening resumes them.
    pub fn takes_writes(&self) -> bool {
        !self.read_only && !self.failed
    }

    /// Takes a snapshot of the data that would survive a power loss now.
    pub(crate) fn back_up(&self) -> DirectoryBackup {
        DirectoryBackup {
            trees: self.trees.image(),
            log_files: self.log.files.clone(),
            log_history: self.log.history.clone(),
            catalogues: self.catalogues.image(),
            volumes: self.volumes.image(),
            min_version: self.min_version,
        }
    }

    /// Restores a snapshot.
    pub(crate) fn restore(&mut self, backup: DirectoryBackup) {
        self.trees.restore(backup.trees);
        self.log.files = backup.log_files;
        self.log.history = backup.log_history;
        self.catalogues.restore(backup.catalogues);
        self.volumes.restore(backup.volumes);
        self.min_version = backup.min_version;
    }

    /// The minimum protocol version of a build that may open the directory.
    pub fn min_version(&self) -> Version {
        self.min_version.max(Version::OLDEST)
    }

    /// Limits the disk's free space, or lifts the limit.
    pub(crate) fn set_free_space(&self, space: FreeSpace) {
        self.trees.set_free_space(space);
        self.catalogues.set_free_space(space);
    }

    /// Whether free space is unlimited.
    pub fn has_space(&self) -> bool {
        self.trees.has_space()
    }

    /// The number of queued requests.
    pub fn queued(&self) -> usize {
        self.waiting.len() + self.table_jobs.len() + self.fetches.len()
    }

    /// The number of SSTables.
    pub fn tables(&self) -> usize {
        self.manifest.tables.len()
    }

    /// The last log position of a shard that its SSTables cover.
    pub fn flushed(&self, shard: u32) -> Lsn {
        self.manifest.flushed(shard)
    }

    /// The partition group of each of a shard's SSTables.
    pub fn groups(&self, shard: u32) -> Vec<anser_machine::PartitionGroup> {
        self.manifest.tables_of(shard).map(|entry| entry.group).collect()
    }

    /// The newest SSTable of a shard's partition group.
    pub fn newest_table(
        &self,
        shard: u32,
        group: anser_machine::PartitionGroup,
    ) -> Option<anser_machine::TableId> {
        let of_group = self.manifest.tables_of(shard).filter(|entry| entry.group == group);
        of_group.max_by_key(|entry| entry.age).map(|entry| anser_machine::TableId(entry.id))
    }

    /// Whether a flush is in progress.
    pub fn is_flushing(&self) -> bool {
        matches!(self.at_tables, Some(tables::TableStep::Written { .. } | tables::TableStep::Synced { .. }))
    }

    /// Whether a compaction is in progress.
    pub fn is_compacting(&self) -> bool {
        self.compaction.is_some()
    }

    /// Makes all later syncs of the log report success without making anything durable.
    pub fn lie(&self) {
        self.trees.lie();
    }

    /// Queues a request, and starts a task for it if the disk is idle.
    pub fn submit(&mut self, origin: DiskRequester, request: DiskRequest) -> DiskEffects {
        let mut outcome = DiskEffects::default();
        let is_write = !matches!(
            request,
            DiskRequest::Fetch { .. }
                | DiskRequest::FetchKeyHashes { .. }
                | DiskRequest::PinTables { .. }
                | DiskRequest::UnpinTables { .. }
        );
        if self.failed || (self.read_only && is_write) {
            outcome.answers.push((origin, self.refusal(origin.0)));
            return outcome;
        }
        self.requesters.insert(origin.0, origin.1);
        let taken = match request {
            DiskRequest::Recover => {
                self.pins.unpin_shard(shard_of(origin.0));
                self.waiting.push_back((origin, request));
                self.drop_released();
                self.begin_batch(&mut outcome)
            }
            DiskRequest::PinTables { ticket, tables } => {
                if !self.pins.pin(shard_of(origin.0), ticket, tables) {
                    outcome.answers.push((origin, Feedback::TableGone { ticket }));
                }
                self.drop_released();
                Ok(())
            }
            DiskRequest::UnpinTables { ticket, .. } => {
                self.pins.unpin(shard_of(origin.0), ticket);
                self.drop_released();
                Ok(())
            }
            DiskRequest::Append(_)
            | DiskRequest::Save { .. }
            | DiskRequest::Load { .. }
            | DiskRequest::DropTrees { .. }
            | DiskRequest::UpgradeFormat(_) => {
                self.waiting.push_back((origin, request));
                self.begin_batch(&mut outcome)
            }
            DiskRequest::Flush { frozen, through } => {
                self.table_jobs.push_back(TableJob::Flush { origin, frozen, through });
                self.begin_tables(&mut outcome)
            }
            DiskRequest::Scrub { table } => {
                self.table_jobs.push_back(TableJob::Scrub { origin, table });
                self.begin_tables(&mut outcome)
            }
            DiskRequest::Wipe { group } => {
                self.table_jobs.push_back(TableJob::Wipe { origin, group });
                self.begin_tables(&mut outcome)
            }
            DiskRequest::Compaction { shard, inputs, plain, horizons, .. } => self
                .begin_compaction(origin, shard, &inputs, &plain, horizons, &mut outcome)
                .and_then(|()| self.begin_tables(&mut outcome)),
            DiskRequest::Fetch { .. } | DiskRequest::FetchKeyHashes { .. } => {
                self.fetches.push_back((origin, request));
                if self.fetches.len() == 1 {
                    outcome.tasks.push((self.read_us(), DiskTask::Fetch));
                }
                Ok(())
            }
        };
        if taken.is_err() {
            self.write_failed(&mut outcome);
        }
        outcome
    }

    /// Completes a task whose duration has elapsed.
    pub fn finish(&mut self, task: DiskTask) -> DiskEffects {
        let mut outcome = DiskEffects::default();
        if self.failed || (self.read_only && task != DiskTask::Fetch) {
            return outcome;
        }
        if self.health.fails && task == DiskTask::Commit {
            self.health.fails = false;
            self.fail(&mut outcome);
            return outcome;
        }
        let done = match task {
            DiskTask::Commit => self.end_batch(&mut outcome),
            DiskTask::Tail => {
                self.write_tail();
                Ok(())
            }
            DiskTask::Tables => self.next_step(&mut outcome),
            DiskTask::Fetch => {
                self.end_fetch(&mut outcome);
                // The read may have found a volume that needs a survey or a rewrite.
                if self.read_only { Ok(()) } else { self.begin_tables(&mut outcome) }
            }
        };
        if done.is_err() {
            self.write_failed(&mut outcome);
        }
        outcome
    }

    /// Handles a failed write. A full disk becomes read-only; any other error stops the store.
    fn write_failed(&mut self, outcome: &mut DiskEffects) {
        if self.trees.has_space() {
            return self.fail(outcome);
        }
        self.read_only = true;
        self.waiting.clear();
        self.table_jobs.clear();
        self.notify_all(outcome);
    }

    /// Stops the store until the process restarts, and notifies every actor that has used it.
    fn fail(&mut self, outcome: &mut DiskEffects) {
        self.failed = true;
        self.notify_all(outcome);
    }

    fn notify_all(&self, outcome: &mut DiskEffects) {
        let origins = self.requesters.iter().map(|(client, generation)| (*client, *generation));
        outcome.answers.extend(origins.map(|origin| (origin, self.refusal(origin.0))));
    }

    /// The feedback that tells an actor why its writes are refused.
    fn refusal(&self, client: usize) -> Feedback {
        if self.failed || client < FIRST_SHARD { Feedback::DiskFailed } else { Feedback::ReadOnly }
    }

    fn sync_us(&mut self) -> u64 {
        50 + self.sync_delay_us + self.rng.wait(self.health.sync_us)
    }

    fn read_us(&mut self) -> u64 {
        20 + self.rng.wait(self.health.sync_us / 4 + 1)
    }
}
