//! The shard core: the state that all parts of the replica share.
//!
//! It owns the storage engine, the tail of the commit log, the shard's view of the ring and the durable
//! status of its replicas.
//!
//! Invariant: every write passes [`append`], and its acknowledgement leaves through [`LogTail`] once the log
//! is synced. Only keyspaces with durability `interval` are acknowledged from memory. A stopped shard never
//! serves again: the actor must restart.

mod acks;
mod append;
pub(crate) mod assignment;
mod contexts;
pub(crate) mod damage;
pub(crate) mod disk_space;
mod drops;
mod early_flush;
mod expiry;
pub(crate) mod feed;
pub(crate) mod fence;
pub(crate) mod hashes;
mod limit_flush;
mod log_tail;
pub(crate) mod pending;
pub(crate) mod queries;
mod reports;
mod status;
pub(crate) mod tombstones;

use crate::config::ReplicaConfig;
use crate::ids::Ids;
use crate::requester::Requester;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, FrozenMemtable, Lsn, Now, Outbox, PinEnd, StoredTable, TableId};
use anser_model::context::TIMED_COUNTER_MIN;
use anser_model::merkle::{Fingerprint, MerkleTree, TreeId};
use anser_model::ring::Record;
use anser_model::{DotAuthor, GcGeneration, KeyState, NodeId, PartitionId, RingVersion};
use anser_proto::replicate::{KeySpan, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use anser_storage::{Engine, Stored};
pub(crate) use append::StateSummary;
use assignment::ShardAssignment;
use bytes::Bytes;
use contexts::LongContexts;
use damage::bad_blocks::BadBlocks;
use disk_space::{ShardSpace, SpaceEffect};
use early_flush::EarlyFlush;
use fence::Fence;
use limit_flush::LimitFlush;
use log_tail::LogTail;
use pending::PendingBudget;
use queries::dead_spans::DeadSpans;
use queries::pins::ShardPins;
use queries::waiters::Waiters;
use reports::ShardReports;
pub use status::offline::incomplete_partitions;
pub(crate) use status::{AcceptedKeys, HoleId, LostKeys, ReplicaStatus};
use tombstones::TombstoneIndex;

/// The life cycle of a shard, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShardPhase {
    New,
    LoadingStatus,
    LoadingTables,
    ReplayingLog,
    /// Recovery is complete, but the data directory may still turn out to be stale.
    Recovered,
    /// Requests are served, provided that there is a ring.
    Serving,
    /// Every request is refused for this reason.
    Stopped(Refusal),
}

/// A change that other parts of the replica must react to before the step ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShardNotice {
    /// A state that the shard submitted to itself under this operation ID changed a key.
    KeyRepaired(OpId),
    /// The other replicas of the keys of a suspect block were read in full.
    PeersVerified(KeySpan),
    /// Merkle trees have changed without a write.
    TreesRebuilt,
    /// The shard adopted a ring record or started to serve, so stored data may no longer be its own.
    Reassigned,
    /// The status summary, or the set of transfers that are needed, may have changed.
    StatusChanged,
    /// The hold of a pin has ended, so queued operations may be able to run.
    HoldEnded,
    /// The shard stopped. Pending requests must be refused.
    Stopped(Refusal),
}

/// The stored state of one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredState {
    /// `None` if the key does not exist.
    pub entry: Option<Stored>,
    /// The log position of the state. `None` if it is in an SSTable or absent, and so needs no sync.
    pub lsn: Option<Lsn>,
    /// The key's contribution to its Merkle tree, if already computed.
    pub fingerprint: Option<Fingerprint>,
}

impl StoredState {
    /// The entry of a key in an SSTable.
    pub fn flushed(entry: Stored) -> StoredState {
        StoredState { entry: Some(entry), ..StoredState::default() }
    }

    /// Whether the state has cells, and so must not leave the shard before it is durable (I-45).
    pub fn has_cells(&self) -> bool {
        // A state with cells never has a head.
        self.entry.as_ref().and_then(Stored::state).is_some_and(|state| KeyState::encoded_has_cells(state))
    }
}

/// The source of this shard's dots.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Minter {
    pub author: DotAuthor,
    /// The last counter used. All keys share it, since a context covers only the dots of its own key.
    pub counter: u64,
}

impl Minter {
    fn new(author: DotAuthor, is_timed: bool) -> Minter {
        Minter { author, counter: if is_timed { TIMED_COUNTER_MIN } else { 0 } }
    }

    /// Switches to a new instance ID. Required whenever the shard loses or drops versions that it minted:
    /// its contexts would otherwise cover dots that it no longer stores. Also changes [`Shard::owner`].
    pub fn renew(&mut self) {
        let author = DotAuthor { life: self.author.life.next(), ..self.author };
        *self = Minter::new(author, self.counter >= TIMED_COUNTER_MIN);
    }
}

/// The shared state of one shard.
pub(crate) struct Shard {
    pub config: ReplicaConfig,
    pub phase: ShardPhase,
    /// `None` until the node has adopted a ring record.
    pub assignment: Option<ShardAssignment>,
    pub status: ReplicaStatus,
    pub bad_blocks: BadBlocks,
    pub engine: Engine,
    pub log: LogTail,
    pub disk_space: ShardSpace,
    /// Whether every member understands `ReplicaReply::Hidden`.
    pub reports_hidden_writes: bool,
    /// Whether every member understands `ReplicaReply::ListedWithResume`.
    pub reports_resume_points: bool,
    /// Whether the data format lets the status slot hold accepted losses.
    pub stores_acceptances: bool,
    /// Whether every member can decode the extensions of paged collections.
    pub may_extend_pages: bool,
    pub tombstones: TombstoneIndex,
    pub contexts: LongContexts,
    /// Until then the shard refuses new runs of tombstone GC, on behalf of a large transaction (I-380).
    pub gc_delayed_until: Tick,
    /// See [`anser_machine::ClockOffsets::confirmed_base_ms`].
    pub confirmed_base_ms: Option<i64>,
    pub dead_spans: DeadSpans,
    pub waiters: Waiters,
    pub pins: ShardPins,
    pub minter: Minter,
    pub ids: Ids,
    pub reports: ShardReports,
    /// The encoded state of a key that does not exist.
    pub empty_state: Bytes,
    early_flush: EarlyFlush,
    pub limit_flush: LimitFlush,
    horizons_check_at: Tick,
    notices: VecDeque<ShardNotice>,
}

impl Shard {
    pub fn new(config: ReplicaConfig) -> Shard {
        let author = DotAuthor { node: config.member.node, life: config.instance_id };
        let mut engine = Engine::new(config.limits.engine);
        engine.separate_values(config.limits.separation);
        Shard {
            phase: ShardPhase::New,
            assignment: None,
            status: ReplicaStatus::intact(),
            bad_blocks: BadBlocks::default(),
            engine,
            log: LogTail::new(PendingBudget::new(config.limits.pending_max, config.limits.pending_bytes_max)),
            disk_space: ShardSpace::ENOUGH,
            reports_hidden_writes: false,
            reports_resume_points: false,
            stores_acceptances: false,
            may_extend_pages: false,
            tombstones: TombstoneIndex::default(),
            contexts: LongContexts::default(),
            gc_delayed_until: Tick(0),
            confirmed_base_ms: None,
            dead_spans: DeadSpans::default(),
            waiters: Waiters::default(),
            pins: ShardPins::default(),
            minter: Minter::new(author, config.limits.forgets_authors),
            ids: Ids::new(config.generation),
            reports: ShardReports::new(config.shard),
            empty_state: KeyState::default().encode(),
            early_flush: EarlyFlush::default(),
            limit_flush: LimitFlush::default(),
            horizons_check_at: Tick(0),
            notices: VecDeque::new(),
            config,
        }
    }

    pub fn node(&self) -> NodeId {
        self.config.member.node
    }

    pub fn is_serving(&self) -> bool {
        self.phase == ShardPhase::Serving
    }

    pub fn has_stopped(&self) -> bool {
        matches!(self.phase, ShardPhase::Stopped(_))
    }

    /// Whether [`Shard::status`] has been read from disk, or never will be.
    pub fn has_status(&self) -> bool {
        !matches!(self.phase, ShardPhase::New | ShardPhase::LoadingStatus)
    }

    /// Whether the SSTables are loaded and the shard has not stopped. Earlier disk results belong to a
    /// previous actor generation, and recovery already reflects them.
    pub fn has_tables(&self) -> bool {
        matches!(self.phase, ShardPhase::ReplayingLog | ShardPhase::Recovered | ShardPhase::Serving)
    }

    /// The assignment if the shard is serving, or else the refusal for all requests.
    pub fn serving(&self) -> Result<&ShardAssignment, Refusal> {
        match self.phase {
            ShardPhase::Serving => self.assignment.as_ref().ok_or(Refusal::NotServing),
            ShardPhase::Stopped(refusal) => Err(refusal),
            _ => Err(Refusal::NotServing),
        }
    }

    /// The adopted ring version, or 0 without a ring.
    pub fn ring_version(&self) -> RingVersion {
        self.assignment.as_ref().map_or(RingVersion(0), ShardAssignment::ring_version)
    }

    /// The epoch of a tree's keys, or 0 for an unknown keyspace.
    pub fn epoch(&self, tree: TreeId) -> RingVersion {
        self.assignment
            .as_ref()
            .and_then(|ring| ring.epoch(tree.keyspace, tree.partition))
            .unwrap_or_default()
    }

    /// The owner ID in the shard's ballots for a tree: a hash of the node, the instance ID and the epoch.
    ///
    /// It changes whenever the shard may have lost a proposal, or the replica set that promised its ballots
    /// may have changed. The shard must then prepare again.
    pub fn owner(&self, tree: TreeId) -> u64 {
        let DotAuthor { node, life } = self.minter.author;
        let life_and_epoch = u128::from(life.0) << u64::BITS | u128::from(self.epoch(tree).0);
        xxhash_rust::xxh3::xxh3_64([node.0, life_and_epoch.to_le_bytes()].as_flattened())
    }

    pub fn gc_generation(&self) -> GcGeneration {
        self.status.fence().unwrap_or_default().gc_generation
    }

    pub fn merkle_tree(&self, tree: TreeId) -> Option<&MerkleTree> {
        self.engine.leaves(tree.partition, tree.keyspace)
    }

    /// Queues a notice for the dispatcher. [`ShardNotice::StatusChanged`] is delivered once, after all
    /// others.
    pub fn notify(&mut self, notice: ShardNotice) {
        if self.notices.back() != Some(&ShardNotice::StatusChanged) {
            self.notices.push_back(notice);
        } else if notice != ShardNotice::StatusChanged {
            self.notices.insert(self.notices.len() - 1, notice);
        }
    }

    pub fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }

    pub fn next_notice(&mut self) -> Option<ShardNotice> {
        self.notices.pop_front()
    }

    /// Refuses a request, and reports the shard's ring version.
    pub fn refuse(&self, requester: &Requester, refusal: Refusal, out: &mut Outbox) {
        requester.refuse(refusal, self.ring_version(), out);
    }

    /// The header of a request from this shard to its own replica of a partition.
    pub fn requester(
        &self,
        partition: PartitionId,
        op: OpId,
        ring_version: RingVersion,
        deadline: Tick,
    ) -> Requester {
        let own = Address { node: self.node(), role: Role::Replica, slot: u32::from(partition.0) };
        Requester { from: own, to: own, op, ring_version, deadline, partition }
    }

    /// Sends a request with a header from [`Shard::requester`] to the replica on `node`.
    pub fn send(header: Requester, node: NodeId, request: ReplicaRequest, out: &mut Outbox) {
        let Requester { from, op, ring_version, deadline, .. } = header;
        let to = Address { node, ..from };
        out.send(Envelope { from, to, op, ring_version, deadline, body: Body::Replicate(request) });
    }

    /// Switches to a newer ring record.
    pub fn adopt_ring(&mut self, record: Arc<Record>) {
        self.engine.set_uncompressed(Arc::new(record.uncompressed_keyspaces()));
        self.limit_flush.follow_quotas(&record, self.config.shards);
        let assignment = ShardAssignment::new(record, &self.config);
        self.status.cancel_rebuilds(|partition| !assignment.holds(partition));
        if let Some(previous) = &self.assignment {
            self.status.lose_new_sole_replicas(previous, &assignment);
            self.status.narrow_losses(|partition| previous.is_joining(partition), &assignment);
        }
        self.assignment = Some(assignment);
        self.notify(ShardNotice::Reassigned);
    }

    /// Adopts a member's GC generation if it is newer. Not during recovery, which would overwrite it.
    pub fn follow_gc_generation(&mut self, from: &NodeId, gc_generation: GcGeneration, out: &mut Outbox) {
        if self.status.fence().is_some_and(|fence| gc_generation > fence.gc_generation)
            && self.serving().is_ok_and(|ring| ring.is_member(from))
        {
            self.status.raise_fence(Fence { gc_generation, ..Fence::default() });
            self.status.save_if_due(out);
        }
    }

    /// Checks that there is disk space and memory for one more write.
    pub fn check_capacity(&self, is_delete: impl FnOnce() -> bool) -> Result<(), Refusal> {
        self.check_capacity_for(|| if is_delete() { SpaceEffect::Removal } else { SpaceEffect::Data })
    }

    /// Like [`Shard::check_capacity`], for a write with any footprint.
    pub fn check_capacity_for(&self, footprint: impl FnOnce() -> SpaceEffect) -> Result<(), Refusal> {
        if !self.disk_space.admits(footprint) {
            return Err(Refusal::DiskFull);
        }
        let may_queue = self.log.budget.admits(0) && self.log.unsynced() < self.config.limits.pending_max;
        if !self.are_memtables_full() && may_queue { Ok(()) } else { Err(Refusal::Busy) }
    }

    /// Whether no state may be appended until a flush has made room.
    pub fn are_memtables_full(&self) -> bool {
        self.engine.is_full() || self.status.holds_back_flush(&self.engine)
    }

    /// Flushes the memtable if it is full.
    pub fn flush_if_due(&mut self, out: &mut Outbox) {
        self.flush(Engine::freeze, out);
    }

    fn flush(
        &mut self,
        freeze: impl FnOnce(&mut Engine) -> Option<(Arc<FrozenMemtable>, Lsn)>,
        out: &mut Outbox,
    ) {
        // Nothing is flushed during log replay: see `Engine::recovered_log`. Nor may an SSTable have the
        // LSNs of a start that the feeds' durable history lacks.
        if !self.status.is_saving_writers()
            && !self.status.is_recording_holes()
            && !self.status.feeds.delays_flushes()
            && self.is_serving()
            && let Some((frozen, through)) = freeze(&mut self.engine)
        {
            out.disk(DiskRequest::Flush { frozen, through });
        }
    }

    /// The log is synced through a position: sends the replies that waited for it.
    pub fn on_durable(&mut self, now: Now, through: Lsn, out: &mut Outbox) {
        // An earlier sync belongs to a previous actor generation.
        if self.is_serving() {
            self.log.mark_synced(through);
            self.reports.log_length_if_due(now, self.reported_log_length(), out);
            self.log.release(now, out);
            self.reports.storage(&self.engine, out);
        }
    }

    /// A frozen memtable was written to SSTables.
    pub fn on_flushed(&mut self, tables: Vec<StoredTable>, through: Lsn, out: &mut Outbox) {
        if !self.has_tables() {
            return;
        }
        if self.engine.flushed(tables, through).is_err() {
            return self.stop(Refusal::DiskFailed, out);
        }
        if !self.status.holes.is_empty() {
            // Their repairs may have waited for this flush.
            self.notify(ShardNotice::StatusChanged);
        }
        self.flush_if_due(out);
        self.reports.storage(&self.engine, out);
    }

    /// Compaction replaced some SSTables.
    pub fn on_compacted(&mut self, removed: &[TableId], added: Vec<StoredTable>, out: &mut Outbox) {
        if !self.has_tables() {
            return;
        }
        if self.engine.replaced(removed, added).is_err() {
            return self.stop(Refusal::DiskFailed, out);
        }
        self.reports.storage(&self.engine, out);
    }

    /// The oldest pending save of the replica status is durable.
    pub fn on_status_saved(&mut self, out: &mut Outbox) {
        if !self.has_stopped() {
            self.status.saved();
            self.engine.set_masks(self.status.holes.masks());
            self.apply_horizons(out);
            self.status.save_if_due(out);
            self.flush_if_due(out);
            self.notify(ShardNotice::StatusChanged);
        }
    }

    /// The disk accepts no more writes. Durable data stays readable; requests that await a sync are refused.
    pub fn on_read_only(&mut self, out: &mut Outbox) {
        if !matches!(self.phase, ShardPhase::Recovered | ShardPhase::Serving) {
            // Recovery cannot complete.
            return self.stop(Refusal::DiskFailed, out);
        }
        self.disk_space = ShardSpace::NONE;
        self.log.close(self.ring_version(), out);
        self.end_all_pins(PinEnd::LowDiskSpace, out);
    }

    /// Stops the shard permanently. Nothing more is acknowledged.
    pub fn stop(&mut self, refusal: Refusal, out: &mut Outbox) {
        if self.has_stopped() {
            return;
        }
        if !matches!(self.phase, ShardPhase::Recovered | ShardPhase::Serving) {
            self.reports.log_length_unknown(out);
        }
        self.phase = ShardPhase::Stopped(refusal);
        // Writes that await a sync have been applied, so their refusal must leave the outcome unknown.
        let unknown = if refusal == Refusal::DiskFailed { refusal } else { Refusal::Crashed };
        self.log.refuse(|_| true, unknown, self.ring_version(), out);
        // A stopped shard has no timer that would expire them.
        self.waiters = Waiters::default();
        self.notify(ShardNotice::Stopped(refusal));
        self.end_all_pins(PinEnd::ShardStopped, out);
    }

    /// Reports to the node whether the shard serves requests, once recovery has started.
    pub fn report_serving(&mut self, out: &mut Outbox) {
        if self.phase != ShardPhase::New {
            self.reports.serving(self.serving().is_ok(), out);
        }
    }
}
