//! The replica machine: routes each event to the part that handles it.

use crate::config::ReplicaConfig;
use crate::damage::holes;
use crate::ids::OpTag;
use crate::recovery::{self, Recovery};
use crate::request::{self, ShardRequests};
use crate::requester::{Requester, ShardResponse};
use crate::shard::{Shard, ShardNotice, ShardPhase};
use crate::tombstone_gc::{self, ShardGc};
use crate::transfer::{RootsReport, Transfers};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{
    DamagedTable, Event, Fact, Feedback, FetchId, HoleMask, Machine, Now, Outbox, PinEnd, SlotName,
    SpaceLevel,
};
use anser_model::merkle::{MerkleTree, TreeId};
use anser_model::{InstanceId, KeyspaceId, PartitionId};
use anser_proto::queries::pin::PinToken;
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::replicate::{KeySet, KeySpan, ReplicaRequest};
use anser_proto::{Body, Capability, Envelope, Refusal, Role, Tick};
use bytes::Bytes;

/// The replicas of one shard: every partition `p` of this node with `p % shards == shard`.
pub struct Replica {
    pub(crate) shard: Shard,
    pub(crate) requests: ShardRequests,
    recovery: Recovery,
    transfers: Transfers,
    roots: RootsReport,
    gc: ShardGc,
}

impl Replica {
    /// Creates the machine. Its first timeout starts recovery from disk.
    pub fn new(config: ReplicaConfig) -> Replica {
        Replica {
            transfers: Transfers::new(&config.limits),
            shard: Shard::new(config),
            requests: ShardRequests::default(),
            recovery: Recovery::default(),
            roots: RootsReport::default(),
            gc: ShardGc::default(),
        }
    }

    /// The number of requests that wait for a log sync or a block read.
    pub fn waiting(&self) -> usize {
        self.shard.log.budget.count()
    }

    /// The number of waiters and journals of watches.
    pub fn waiters(&self) -> usize {
        self.shard.waiters.len()
    }

    /// The pins of snapshots.
    pub fn pins(&self) -> impl Iterator<Item = PinToken> {
        self.shard.pins.tokens()
    }

    /// Whether a pin exists, and its hold still lasts.
    pub fn is_holding(&self, token: PinToken) -> bool {
        self.shard.pins.is_holding(token)
    }

    /// Whether the changes to a keyspace wait for a hold.
    pub fn holds_keyspace(&self, keyspace: KeyspaceId) -> bool {
        self.shard.pins.holds(keyspace)
    }

    /// The number of operations that wait for a hold.
    pub fn held_operations(&self) -> usize {
        self.requests.held()
    }

    /// The total size of the memtables.
    pub fn memtable_bytes(&self) -> usize {
        self.shard.engine.memtable_bytes()
    }

    /// The Merkle tree of a keyspace in a partition, or `None` if it never had a key.
    pub fn leaves(&self, partition: PartitionId, keyspace: KeyspaceId) -> Option<&MerkleTree> {
        self.shard.merkle_tree(TreeId { partition, keyspace })
    }

    /// The number of Merkle trees that the shard stores as hints.
    pub fn hinted_trees(&self) -> usize {
        self.requests.hints.len()
    }

    /// The instance ID in the dots that the shard currently mints.
    pub fn instance_id(&self) -> InstanceId {
        self.shard.minter.author.life
    }

    /// The spans of the holes that are not filled, and the keys that each refuses.
    pub fn holes(&self) -> impl Iterator<Item = (&KeySpan, &KeySet)> {
        self.shard.status.holes.unfilled()
    }

    /// The entries that the holes hide.
    pub fn masks(&self) -> &[HoleMask] {
        self.shard.engine.masks()
    }

    /// Whether holes will open once the hashes of their keys are read.
    pub fn is_opening_holes(&self) -> bool {
        !self.shard.bad_blocks.is_empty()
    }

    /// The SSTables with parts that the shard no longer reads.
    pub fn damaged_tables(&self) -> &[DamagedTable] {
        self.shard.engine.damaged()
    }

    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, ring_version, deadline, body } = envelope;
        let requester = |partition| Requester { from, to, op, ring_version, deadline, partition };
        let addressed = PartitionId(u16::try_from(to.slot).unwrap_or(0));
        let Replica { shard, requests, transfers, gc, .. } = self;
        match body {
            Body::Replicate(request) => {
                // An idle consumer of a feed keeps polling, which must not slow the transfers.
                if from.role == Role::Coordinator && !matches!(request, ReplicaRequest::PollShard(_)) {
                    transfers.on_foreground_request(now);
                }
                requests.on_request(shard, now, requester(request.partition()), request, out);
            }
            Body::Sync(SyncRequest::RepairTree { tree, with }) => {
                let tree = TreeId { partition: tree.partition, keyspace: tree.keyspace };
                transfers.on_repair_request(shard, now, requester(tree.partition), tree, with, out);
            }
            Body::Sync(SyncRequest::DropHints { trees }) => {
                requests.hints.on_drop_request(shard, requester(addressed), &trees, out);
            }
            Body::Sync(request) if tombstone_gc::starts_run(&request) && transfers.delays_gc(now) => {
                shard.refuse(&requester(addressed), Refusal::Busy, out);
            }
            // The run could not finish, but it would advance the GC generation, which delays the handoff.
            Body::Sync(request) if tombstone_gc::starts_run(&request) && requests.hints.len() > 0 => {
                shard.refuse(&requester(addressed), Refusal::NotServing, out);
            }
            Body::Sync(request)
                if tombstone_gc::starts_run(&request) && now.tick < shard.gc_delayed_until =>
            {
                shard.refuse(&requester(addressed), Refusal::NotServing, out);
            }
            Body::Sync(request) => {
                gc.on_request(shard, now, requester(addressed), request, out);
                gc.acknowledge_fence(shard, &requests.hints, out);
            }
            Body::Synced(SyncReply::PageInTransit) => {
                transfers.on_page_in_transit(shard, now, &requester(addressed), out);
            }
            reply => {
                if let Body::Refused(Refusal::StaleGcGeneration(newer)) = reply {
                    shard.follow_gc_generation(&from.node, newer, out);
                }
                if !shard.is_serving() {
                    return;
                }
                match shard.ids.tag_of(op) {
                    Some(OpTag::Transfer) => {
                        transfers.on_reply(
                            shard,
                            requests,
                            now,
                            ShardResponse { op, from: from.node, reply },
                            out,
                        );
                    }
                    Some(OpTag::GcRun) => {
                        gc.on_reply(shard, now, ShardResponse { op, from: from.node, reply }, out)
                    }
                    Some(OpTag::TombstoneScan) => gc.scan.on_page(shard, now, op, addressed, reply),
                    Some(OpTag::ExpiryWalk) => gc.walk.on_reply(shard, now, op, reply),
                    None => {}
                }
            }
        }
    }

    fn on_feedback(&mut self, now: Now, feedback: Feedback, out: &mut Outbox) {
        let Replica { shard, requests, recovery, gc, .. } = self;
        match feedback {
            Feedback::Durable { through } => shard.on_durable(now, through, out),
            Feedback::Flushed { tables, through } => recovery.on_flushed(shard, tables, through, out),
            Feedback::TablesReplaced { removed, added } => holes::on_compacted(shard, &removed, added, out),
            Feedback::GroupRepaired { repair, tables } => holes::on_repaired(shard, &repair, tables, out),
            Feedback::ReadOnly => {
                shard.on_read_only(out);
                requests.polls.retry(shard, now, out);
            }
            Feedback::DiskFailed => shard.stop(Refusal::DiskFailed, out),
            Feedback::Fetched { ticket, blocks } => self.on_fetched(now, ticket, blocks, out),
            Feedback::TableGone { ticket } => {
                shard.on_pinned_table_gone(ticket, out);
                requests.end_pin_of(shard, ticket, PinEnd::TableDropped, out);
                self.on_fetched(now, ticket, Vec::new(), out);
            }
            Feedback::KeyHashes { ticket, hashes } => {
                self.on_key_hashes(now, ticket, hashes.unwrap_or_default(), out)
            }
            Feedback::FetchFailed { ticket } => self.on_fetch_failed(now, ticket, true, out),
            Feedback::BlockUnreadable { ticket } => self.on_fetch_failed(now, ticket, false, out),
            Feedback::Loaded { slot: SlotName::ReplicaStatus, bytes } => {
                recovery::on_status_loaded(shard, bytes.as_deref(), out);
            }
            Feedback::RecoveredTables { tables, corrupt } => recovery.on_tables(shard, tables, corrupt, out),
            Feedback::RecoveredLog { records, next } => recovery.on_log(shard, now, &records, next, out),
            Feedback::GroupCorrupt { damage, .. } => recovery.on_damage(shard, damage, out),
            Feedback::GroupUnreadable { damage, .. } => _ = recovery.suspects.add(shard, now, damage, out),
            Feedback::Wiped { group } => shard.status.on_wiped(group, out),
            Feedback::Saved { slot: SlotName::ReplicaStatus } => {
                shard.on_status_saved(out);
                requests.polls.retry(shard, now, out);
                recovery.serve_if_ready(shard, out);
                gc.acknowledge_fence(shard, &requests.hints, out);
            }
            Feedback::TreesDropped { trees } => {
                requests.hints.on_dropped(shard, &trees, out);
                shard.on_trees_dropped(out);
            }
            // The replica uses no other slot, and requests no compaction.
            Feedback::Saved { .. }
            | Feedback::Loaded { .. }
            | Feedback::Scrubbed { .. }
            | Feedback::FormatUpgraded(_)
            | Feedback::Compacted { .. } => {}
        }
    }

    /// Delivers the result of a block read. `blocks` is empty if the SSTable no longer exists.
    fn on_fetched(&mut self, now: Now, ticket: FetchId, blocks: Vec<Bytes>, out: &mut Outbox) {
        self.recovery.suspects.on_fetched(&mut self.shard, ticket, || self.requests.damage_of(ticket));
        self.requests.on_fetched(&mut self.shard, now, ticket, blocks, out);
    }

    /// Opens the holes of some bad blocks, and repeats the reads that have hit one.
    fn on_key_hashes(
        &mut self,
        now: Now,
        ticket: FetchId,
        hashes: BTreeMap<u32, Vec<u64>>,
        out: &mut Outbox,
    ) {
        holes::on_key_hashes(&mut self.shard, ticket, hashes, out);
        self.recovery.serve_if_ready(&mut self.shard, out);
        for parked in core::mem::take(&mut self.recovery.parked_reads) {
            self.on_fetched(now, parked, Vec::new(), out);
        }
    }

    /// A block is corrupt or unreadable. The read continues without it if recovery records the loss, and is
    /// refused otherwise.
    fn on_fetch_failed(&mut self, now: Now, ticket: FetchId, is_corrupt: bool, out: &mut Outbox) {
        let Replica { shard, requests, recovery, .. } = self;
        requests.end_pin_of(shard, ticket, PinEnd::Corruption, out);
        let damage = requests.damage_of(ticket).or_else(|| recovery.suspects.damage_of(ticket));
        // Without a description, no request needs the block any more.
        if damage.clone().is_none_or(|damage| recovery.on_bad_block(shard, now, damage, is_corrupt, out)) {
            self.on_fetched(now, ticket, Vec::new(), out);
        } else if damage.is_some_and(|damage| shard.bad_blocks.contains(&damage)) {
            recovery.parked_reads.push(ticket);
        } else {
            requests.on_fetch_failed(shard, ticket, out);
        }
    }

    fn on_fact(&mut self, now: Now, fact: Fact, out: &mut Outbox) {
        let Replica { shard, recovery, transfers, gc, .. } = self;
        match fact {
            Fact::RingAdopted(record) if record.ring_version > shard.ring_version() => {
                shard.adopt_ring(record);
                recovery.on_ring(shard, out);
                shard.break_outdated_holds(out);
            }
            Fact::DiskSpaceChanged(room) if !shard.log.is_closed() => {
                if room.level == SpaceLevel::Low && !shard.disk_space.is_low() {
                    gc.walk.hurry();
                }
                shard.disk_space.set(now, room, shard.config.shards);
                shard.check_space_for_pins(out);
            }
            Fact::KeyspaceLimitsReached(full) => shard.limit_flush.has_full_keyspace = !full.is_empty(),
            Fact::ClocksCompared(clocks) => shard.confirmed_base_ms = clocks.confirmed_base_ms,
            Fact::TombstoneGcPaused(pause) => gc.on_pause_changed(now, pause.is_some()),
            Fact::HintsRuledOut(dcs) => gc.walk.on_hints_ruled_out(dcs),
            Fact::DirectoryChecked(trust) => recovery.on_directory_checked(shard, trust, out),
            Fact::ClusterProtocol(version) => {
                shard.disk_space.is_reported = version.supports(Capability::SpaceReports);
                shard.reports_hidden_writes = version.supports(Capability::HiddenWrites);
                shard.reports_resume_points = version.supports(Capability::ResumePoints);
                shard.contexts.may_trim = version.supports(Capability::ContextTrims);
                shard.stores_acceptances = version.supports(Capability::StoredAcceptances);
                shard.may_extend_pages = version.supports(Capability::PageExtensions);
            }
            Fact::LossAccepted(accepted) => {
                shard.discard_numbers_after(&accepted, out);
                recovery.suspects.on_loss_accepted(shard, &accepted.gone, out);
                transfers.on_loss_accepted(shard, now, &accepted, out);
            }
            Fact::BacklogArriving(is_arriving) => transfers.on_backlog_arriving(now, is_arriving),
            Fact::PeersChanged(peers) => transfers.on_peers(shard, now, &peers, out),
            Fact::RingAdopted(_)
            | Fact::DiskSpaceChanged(_)
            | Fact::PeerSeen { .. }
            | Fact::StutteringChanged(_)
            | Fact::PeerProtocol { .. }
            | Fact::ReportedProtocol(_)
            | Fact::ShardChanged { .. }
            | Fact::ReplicasChanged { .. }
            | Fact::LogGrown { .. }
            | Fact::TablesChanged { .. }
            | Fact::RootsChanged { .. }
            | Fact::HealingHeld(_)
            | Fact::RemovalsHeld(_)
            | Fact::HandedOff(_)
            | Fact::JoinAnswered(_)
            | Fact::EntryHeld
            | Fact::ConditionsChanged(_)
            | Fact::RisksChanged(_)
            | Fact::ScrubChanged(_)
            | Fact::LostPageRead(_)
            | Fact::ExpiringClientsChanged(_)
            | Fact::CertificatesChecked(_)
            | Fact::UnreachableChanged(_)
            | Fact::CutsChanged(_)
            | Fact::FullKeyspacesChanged(_)
            | Fact::DamageChanged(_)
            | Fact::QuarantineChanged(_)
            | Fact::HintsChanged { .. } => {}
        }
    }

    /// Delivers the notices that the parts have queued during this step.
    fn deliver_notices(&mut self, now: Now, out: &mut Outbox) {
        let Replica { shard, requests, recovery, transfers, roots, gc } = self;
        while let Some(notice) = shard.next_notice() {
            match notice {
                ShardNotice::KeyRepaired(op) => transfers.on_key_repaired(op),
                ShardNotice::PeersVerified(keys) => recovery.suspects.on_verified(shard, now, &keys, out),
                ShardNotice::TreesRebuilt => roots.invalidate(),
                ShardNotice::Reassigned => {
                    shard.follow_feeds(now, out);
                    requests.hints.refresh(shard);
                    shard.drop_deleted_keyspaces(out);
                }
                ShardNotice::StatusChanged => {
                    transfers.plan(shard, now, recovery.suspects.unverified());
                    // The summary comes first: a shard must not appear ready before its losses are known.
                    if let Some(mut summary) = transfers.summary(shard) {
                        summary.damaged_sole_replicas.extend(recovery.suspects.sole_replicas());
                        if shard.reports.status(summary, out) {
                            roots.invalidate();
                        }
                    }
                    shard.report_serving(out);
                    transfers.schedule(shard, now, out);
                }
                ShardNotice::HoldEnded => requests.release_held(shard, now, out),
                ShardNotice::Stopped(refusal) => {
                    let aborted = requests.abort(shard).chain(transfers.abort()).chain(gc.abort());
                    aborted.for_each(|requester| shard.refuse(&requester, refusal, out));
                    shard.reports.serving(false, out);
                }
            }
        }
    }

    /// The timers of a serving shard, each with its reason.
    pub(crate) fn timers(&self) -> [(Option<Tick>, &'static str); 9] {
        let shard = &self.shard;
        [
            (self.transfers.wakes_at(shard), "transfer"),
            (self.roots.due_at(shard), "roots"),
            (self.requests.hints.report_due_at(shard), "hints"),
            (self.requests.listings.due_at(), "scan"),
            (self.gc.wakes_at(shard), "tombstone gc"),
            (shard.frees_space_at(), "disk space"),
            (shard.waiters.due_at(), "waiters"),
            (shard.pins.due_at(), "pins"),
            (shard.horizons_due_at(), "feed horizons"),
        ]
    }
}

impl Machine for Replica {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Message(envelope) => self.on_message(now, envelope, out),
            Event::Own(feedback) => self.on_feedback(now, feedback, out),
            Event::Fact(fact) => self.on_fact(now, fact, out),
        }
        if self.shard.has_notices() {
            self.deliver_notices(now, out);
        }
    }

    fn prefetch(&self, messages: &[Envelope]) {
        request::prefetch(&self.shard, messages);
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let shard = &self.shard;
        if !shard.is_serving() {
            return (shard.phase == ShardPhase::New).then_some((Tick(0), "recover"));
        }
        self.timers().into_iter().filter_map(|(at, reason)| Some((at?, reason))).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        recovery::start(&mut self.shard, out);
        if self.shard.is_serving() {
            self.shard.expire_pins(now, out);
            self.transfers.on_timeout(&mut self.shard, now, out);
            // A new status summary makes the roots report due.
            self.deliver_notices(now, out);
        }
        let Replica { shard, requests, roots, gc, .. } = self;
        if shard.is_serving() {
            roots.send_if_due(shard, now, out);
            requests.hints.report_if_due(shard, now, out);
            requests.listings.start_due(shard, now, out);
            gc.on_timeout(shard, &mut requests.scans, now, out);
            shard.flush_to_free_space(now, out);
            shard.waiters.expire(now.tick);
            shard.advance_horizons_if_due(now, out);
        }
        self.deliver_notices(now, out);
    }
}
