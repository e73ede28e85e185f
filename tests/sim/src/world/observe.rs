//! Observes the machines' effects: updates the oracle, counts coverage, and checks the safety invariants.

use super::World;
use super::host::Actor;
use super::misrouting::MISROUTED_GENERATION;
use super::node::{MAILBOX_MAX, MEMBERSHIP, SHARDS, is_coordinator, true_wall_ms};
use super::unflushed::UnflushedLog;
use crate::checks::Invariant;
use crate::clients::Client;
use crate::coverage::Situation;
use crate::disk::{FIRST_SHARD, shard_of};
use crate::invariants::incarnations_grow::Announcement;
use crate::invariants::{
    contexts_grow, dots_are_unique, failed_disks_stop_shards, failed_writes_are_absent, gc_keeps_live_values,
    gc_never_resurrects, hints_are_delivered, incarnations_grow, minters_know_earlier_dots,
    mints_supersede_their_context, misrouting_is_refused, moves_keep_acked_writes, one_record_per_version,
    queues_are_bounded, ring_versions_grow, sole_replicas_are_kept, superseded_ids_need_context,
    supersession_is_acyclic, synced_log_is_recovered, voters_can_vote,
};
use crate::oracle::{Appended, Mint};
use crate::scenario::TraceEvent;
use anser_machine::{Count, DiskRequest, Fact, Feedback, Lsn, RegisterCount, SlotName, UpdateCount};
use anser_model::merkle::TreeId;
use anser_model::ring::{MemberState, Record, RosterEntry};
use anser_model::{Key, KeyState, KeyspaceId};
use anser_proto::gossip::{Gossip, PeerState, Rumour};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal, Role};
use anser_storage::record;
use std::collections::BTreeSet;
use std::sync::Arc;

impl World {
    /// Observes a disk request.
    pub(super) fn observe_request(&mut self, n: usize, actor: usize, request: &DiskRequest) {
        self.trace(|| TraceEvent::DiskRequested { node: n, actor, request: request.clone() });
        if let DiskRequest::Save { slot: SlotName::ReplicaStatus, .. } = request {
            self.observe_rebuild_save(n, actor - FIRST_SHARD, false);
        }
        if let DiskRequest::Compaction {
            inputs: anser_machine::CompactionInputs::Relocation { .. }, ..
        } = request
        {
            self.coverage.sometimes(Situation::ValuesRelocated);
        }
        if let DiskRequest::Wipe { group } = request {
            let result = sole_replicas_are_kept::check(&self.oracle, n, *group);
            self.verify(Invariant::SoleReplicasAreKept, result);
        }
        if let DiskRequest::DropTrees { trees, .. } = request {
            self.observe_dropped(n, actor - FIRST_SHARD, trees);
        }
        let DiskRequest::Append(log_record) = request else {
            return self.observe_drop_request(n, actor, request);
        };
        let record = record::decode(&log_record.bytes).expect("a shard appends records");
        let shard = actor - FIRST_SHARD;
        self.observe_log(n, shard, log_record.lsn, record.key.as_bytes().len() + record.state.len());
        let Some(slot) = self.oracle.slot_of(record.key.as_bytes()) else { return };
        if record.state.len() > 60_000 {
            self.coverage.sometimes(Situation::LargeValue);
        }
        self.largest_state = self.largest_state.max(record.state.len());
        let oracle = &mut self.oracle;
        let node = &self.nodes[n];
        let mine = |dot: &anser_model::Dot| node.minted(shard, dot);
        let number = u32::try_from(shard).expect("few shards");
        let Appended { before, after, mints } =
            oracle.append(n, number, log_record.lsn, slot, &record.state, &mine);
        if self.oracle.slots[slot].is_register {
            return self.observe_register(n, slot, &before, &after);
        }
        if self.oracle.slots[slot].is_typed {
            self.observe_typed_append(n, slot, log_record.lsn, &before, &after);
        }
        if *after == KeyState::default() && *before != *after {
            self.observe_gc(n, slot, &before);
        } else {
            self.verify(Invariant::ContextsGrow, contexts_grow::check(&before, &after));
            self.verify(
                Invariant::SupersededIdsNeedContext,
                superseded_ids_need_context::check(&self.oracle, &before, &after),
            );
        }
        if self.profile.has_gc {
            self.verify(Invariant::GcNeverResurrects, gc_never_resurrects::check(&self.oracle, &after));
        }
        let merged = mints.is_empty() && before.watermark() < after.watermark();
        if merged && before.live().iter().any(|(rid, _)| after.live().iter().all(|(other, _)| other != rid)) {
            self.coverage.sometimes(Situation::MissedSuperseded);
        }
        mints.into_iter().for_each(|mint| self.observe_mint(n, slot, &before, &mint));
    }

    /// Checks a mint. `before` is the replica's previous state of the key.
    fn observe_mint(&mut self, n: usize, slot: usize, before: &KeyState, mint: &Mint) {
        self.verify(Invariant::DotsAreUnique, dots_are_unique::check(&self.oracle, mint));
        let result = mints_supersede_their_context::check(&self.oracle, mint);
        self.verify(Invariant::MintsSupersedeTheirContext, result);
        self.verify(Invariant::MintersKnowEarlierDots, minters_know_earlier_dots::check(&self.oracle, mint));
        let result = failed_writes_are_absent::check(&self.oracle, mint.write);
        self.verify(Invariant::FailedWritesAreAbsent, result);
        self.verify(Invariant::SupersessionIsAcyclic, supersession_is_acyclic::check(&self.oracle, mint));
        if !self.oracle.slots[slot].nodes.contains(&n) {
            self.coverage.sometimes(Situation::FallbackMint);
        }
        if self.oracle.writes[mint.write].dots.len() > 1 {
            self.coverage.sometimes(Situation::MintedTwice);
            let successors =
                |live: &(anser_model::RequestId, _)| self.oracle.is_successor(&live.0, mint.write);
            if before.live().iter().any(successors) {
                self.coverage.sometimes(Situation::ForgottenRetry);
            }
        }
        let at = self.now();
        let rid = self.oracle.writes[mint.write].rid;
        self.event_log.line(at, || {
            format!(
                "node {n} mints {} of write {} (key {slot}, number {})",
                mint.dot,
                crate::invariants::short_id(&rid),
                mint.write
            )
        });
    }

    /// Observes a shard dropping Merkle trees. These are hints, since operators never drop a keyspace under
    /// test.
    fn observe_dropped(&mut self, n: usize, shard: usize, trees: &BTreeSet<TreeId>) {
        self.log(|| format!("node {n} drops {trees:?}"));
        let lacking = self.oracle.drop_hints(n, u32::try_from(shard).expect("few shards"), trees);
        self.verify(Invariant::HintsAreDelivered, hints_are_delivered::check(lacking));
        if trees.iter().any(|tree| self.oracle.initial.keyspace_by_id(tree.keyspace).is_some()) {
            self.coverage.sometimes(Situation::HintsDropped);
        }
    }

    /// Observes tombstone GC erasing a key whose last state was `dead`.
    fn observe_gc(&mut self, n: usize, slot: usize, dead: &KeyState) {
        let true_ms = true_wall_ms(self.now());
        // Only typed keys have expiry times, which a clock that is ahead reaches early.
        let result = gc_keeps_live_values::check(n, dead, self.oracle.types.clocks.latest_until(true_ms));
        self.verify(Invariant::GcKeepsLiveValues, result);
        let superseded = self.oracle.collect_key(n, slot, dead);
        self.verify(Invariant::GcNeverResurrects, gc_never_resurrects::check_all(&self.oracle, slot));
        self.coverage.sometimes(Situation::TombstoneCollected);
        self.log(|| format!("node {n} collects key {slot}, which had superseded {superseded:?}"));
    }

    /// Observes a log append, and checks that flushes do not lag too far behind.
    fn observe_log(&mut self, n: usize, shard: usize, lsn: Lsn, bytes: usize) {
        self.largest_entry = self.largest_entry.max(bytes);
        let node = &mut self.nodes[n];
        let unflushed = node.unflushed[shard].append(lsn, bytes);
        let bound = node.bounds.unflushed(self.largest_entry);
        let result = queues_are_bounded::check("a shard's unflushed log", unflushed, bound);
        self.verify(Invariant::QueuesAreBounded, result);
    }

    /// Observes a disk completion.
    pub(super) fn observe_feedback(&mut self, n: usize, actor: usize, feedback: &Feedback) {
        self.trace(|| TraceEvent::DiskCompleted { node: n, actor, feedback: feedback.clone() });
        self.observe_typed_feedback(n, actor, feedback);
        match feedback {
            Feedback::Durable { through } => {
                self.oracle.stores[n].synced(shard_of(actor), *through);
                self.count_own_votes(n);
            }
            Feedback::RecoveredLog { records, next } => {
                for log_record in records {
                    let record = record::decode(&log_record.bytes).expect("a recovered record decodes");
                    if let Some(slot) = self.oracle.slot_of(record.key.as_bytes()) {
                        self.oracle.recover(n, log_record.lsn, slot, &record.state);
                    }
                    self.coverage.sometimes(Situation::ReplayedLog);
                }
                if let Some(next) = next {
                    self.observe_recovered(n, actor - FIRST_SHARD, *next);
                }
            }
            Feedback::Flushed { through, .. } => {
                // An SSTable may be synced before the log is.
                let shard = shard_of(actor);
                self.oracle.stores[n].synced(shard, *through);
                self.nodes[n].unflushed[shard as usize].written(*through);
                self.count_own_votes(n);
                self.coverage.sometimes(Situation::Flushed);
            }
            Feedback::Fetched { blocks, .. } if blocks.len() > 1 => {
                self.coverage.sometimes(Situation::RunFetched);
            }
            Feedback::Fetched { .. } => self.coverage.sometimes(Situation::BlockFetched),
            Feedback::TableGone { .. } => self.coverage.sometimes(Situation::TableGone),
            Feedback::TablesReplaced { added, .. } => {
                let pruned = added.iter().any(|table| table.pruned > table.age);
                self.coverage.sometimes(if pruned { Situation::TablePruned } else { Situation::Compacted });
            }
            Feedback::Saved { slot: SlotName::ReplicaStatus } => {
                self.observe_rebuild_save(n, actor - FIRST_SHARD, true)
            }
            Feedback::FetchFailed { .. } | Feedback::GroupCorrupt { .. } | Feedback::DiskFailed => {
                if self.nodes[n].disk.was_corrupted() {
                    self.coverage.sometimes(Situation::CorruptionDetected);
                }
            }
            Feedback::BlockUnreadable { .. } | Feedback::GroupUnreadable { .. } => {
                self.coverage.sometimes(Situation::ReadRefused);
            }
            Feedback::Wiped { .. } => self.coverage.sometimes(Situation::GroupWiped),
            Feedback::TreesDropped { .. } => {
                self.oracle.stores[n].dropped(shard_of(actor));
            }
            Feedback::RecoveredTables { .. }
            | Feedback::Saved { slot: SlotName::Ring | SlotName::Incarnation | SlotName::Peers }
            | Feedback::Loaded { .. }
            | Feedback::Compacted { .. }
            | Feedback::FormatUpgraded(_)
            | Feedback::ReadOnly => {}
        }
    }

    /// Observes the end of a shard's recovery. Its log continues at `next`.
    fn observe_recovered(&mut self, n: usize, shard: usize, next: Lsn) {
        let number = u32::try_from(shard).expect("few shards");
        let flushed = self.nodes[n].disk.flushed(number);
        self.nodes[n].unflushed[shard] = UnflushedLog::default();
        self.oracle.stores[n].recovered_to(number, next);
        self.oracle.stores[n].found_in_tables(number, flushed);
        for slot in 0..self.oracle.slots.len() {
            if self.oracle.slots[slot].shard(SHARDS) == shard {
                let result = synced_log_is_recovered::check(next, self.oracle.stores[n].position(slot));
                self.verify(Invariant::SyncedLogIsRecovered, result);
                self.oracle.stores[n].reset_memory(slot);
            }
        }
    }

    /// Checks an actor after a step that it took knowing that its disk has failed.
    pub(super) fn observe_disk_failed(&mut self, n: usize, actor: usize) {
        let node = &self.nodes[n];
        if let Some(Actor::Replica(_)) = &node.hosts[actor].actor {
            let shard = shard_of(actor);
            let result = failed_disks_stop_shards::check_report(node.serving.get(&shard).copied());
            self.verify(Invariant::FailedDisksStopShards, result);
        }
    }

    /// Checks an actor's queues after a step.
    pub(super) fn observe_queues(&mut self, n: usize, actor: usize) {
        let node = &self.nodes[n];
        let host = &node.hosts[actor];
        let bounds = &node.bounds;
        let mailbox = queues_are_bounded::check("a mailbox", host.queued, MAILBOX_MAX);
        let result = match &host.actor {
            Some(Actor::Coordinator(machine)) => mailbox.and_then(|()| {
                queues_are_bounded::check("a coordinator's operations", machine.inflight(), bounds.inflight)
            }),
            Some(Actor::Replica(machine)) => mailbox.and_then(|()| {
                let memtables = bounds.memtables(self.largest_state);
                queues_are_bounded::check(
                    "a shard's pending requests",
                    machine.waiting(),
                    bounds.replica.pending_max,
                )?;
                queues_are_bounded::check("a shard's memtables", machine.memtable_bytes(), memtables)
            }),
            Some(Actor::Membership(_) | Actor::Compactor(_) | Actor::Syncer(_) | Actor::Hints(_)) | None => {
                mailbox
            }
        };
        self.verify(Invariant::QueuesAreBounded, result);
    }

    /// Checks the length of a disk's queue.
    pub(super) fn observe_disk_queue(&mut self, n: usize) {
        let node = &self.nodes[n];
        // A range read requests one block from each SSTable concurrently.
        let bound = node.bounds.disk() + node.disk.tables();
        let result = queues_are_bounded::check("a disk's queue", node.disk.queued(), bound);
        self.verify(Invariant::QueuesAreBounded, result);
    }

    /// Observes a published fact.
    pub(super) fn observe_fact(&mut self, n: usize, fact: &Fact) {
        self.trace(|| TraceEvent::Published { node: n, fact: fact.clone() });
        self.observe_loss_report(n, fact);
        match fact {
            Fact::PeersChanged(peers) => {
                if peers.values().any(|peer| peer.state == PeerState::Dead) {
                    self.coverage.sometimes(Situation::PeerDead);
                }
                let at = self.now();
                self.event_log.line(at, || {
                    let seen = peers.iter().map(|(id, peer)| {
                        format!("{} {} {}", id.short(), peer.state.name(), peer.incarnation)
                    });
                    format!("node {n} sees peers {:?}", seen.collect::<Vec<_>>())
                });
                self.nodes[n].view = Some(peers.clone());
            }
            Fact::ShardChanged { shard, serving } => {
                self.log(|| format!("node {n} shard {shard} serves: {serving}"));
                self.nodes[n].serving.insert(*shard, *serving);
                if *serving {
                    self.find_undropped(n, *shard);
                    self.check_shard_trees(n, *shard);
                }
            }
            Fact::ReplicasChanged { shard, copies } => self.follow_summary(n, *shard, copies),
            Fact::DirectoryChecked(trust) => self.follow_directory(n, *trust),
            Fact::ClusterProtocol(version) => self.observe_adoption(n, *version),
            Fact::ClocksCompared(clocks) => self.correct_clock_of(n, clocks),
            Fact::RingAdopted(record) => {
                let result = one_record_per_version::check(&mut self.oracle.rings, record);
                self.verify(Invariant::OneRecordPerVersion, result);
                let founders = &self.oracle.initial;
                let has_moved = |entry: &RosterEntry| {
                    founders.entry(&entry.member.node).is_some_and(|founder| founder.member != entry.member)
                };
                if record.roster.iter().any(has_moved) {
                    self.coverage.sometimes(Situation::Rejoined);
                }
                if record.roster.iter().any(|entry| entry.state == MemberState::Replaced) {
                    self.coverage.sometimes(Situation::Replaced);
                }
                if record.roster.iter().any(|entry| founders.entry(&entry.member.node).is_none()) {
                    self.coverage.sometimes(Situation::NodeJoined);
                }
                self.nodes[n].ring_version = record.ring_version;
                if record.ring_version > self.oracle.newest.ring_version {
                    self.follow_replica_sets(record);
                }
            }
            Fact::PeerProtocol { .. }
            | Fact::TablesChanged { .. }
            | Fact::RootsChanged { .. }
            | Fact::ConditionsChanged(_)
            | Fact::HintsChanged { .. }
            | Fact::TombstoneGcBlocked(_)
            | Fact::BacklogArriving(_)
            | Fact::LossAccepted(_)
            | Fact::DiskSpaceChanged(_)
            | Fact::LogGrown { .. }
            | Fact::PeerSeen { .. } => {}
        }
    }

    /// Observes the first adoption of a new ring record, which may change replica sets.
    fn follow_replica_sets(&mut self, record: &Arc<Record>) {
        let result = voters_can_vote::check(&self.oracle.newest, record, &self.nodes);
        self.verify(Invariant::VotersCanVote, result);
        let at = self.now();
        if !record.moves.is_empty() {
            self.coverage.sometimes(Situation::MoveBegan);
        }
        self.event_log.line(at, || self.oracle.summarize(record));
        for slot in self.oracle.follow(record) {
            self.coverage.sometimes(Situation::ReplicaSetChanged);
            self.event_log.line(at, || format!("key {slot} is on nodes {:?}", self.oracle.slots[slot].nodes));
            self.verify(Invariant::MovesKeepAckedWrites, moves_keep_acked_writes::check(&self.oracle, slot));
            self.oracle.rebase_guarantees(slot);
        }
    }

    /// Observes a message that an actor sends.
    pub(super) fn observe_send(&mut self, n: usize, actor: usize, envelope: &Envelope) {
        if std::mem::take(&mut self.repairing)
            && let Body::Replicate(ReplicaRequest::StoreState { place, key, .. }) = &envelope.body
        {
            self.cover_repair(place.keyspace, key);
        }
        self.observe_rebuilding_replica(n, envelope);
        if !self.oracle.initial.linearizable.is_empty() {
            self.observe_consensus(n, envelope);
        }
        if self.profile.has_types {
            self.observe_typed_message(n, envelope);
        }
        if is_coordinator(actor) {
            self.observe_coordinator(n, envelope);
        }
        if envelope.op.generation == MISROUTED_GENERATION {
            self.verify(Invariant::MisroutingIsRefused, misrouting_is_refused::check(envelope));
        }
        if self.nodes[n].hosts[actor].disk_failed && envelope.from.role == Role::Replica {
            self.verify(Invariant::FailedDisksStopShards, failed_disks_stop_shards::check_sent(envelope));
        }
        if let Body::Refused(Refusal::DiskFull) = envelope.body {
            self.coverage.sometimes(Situation::RefusedLowSpace);
        }
        if let Body::Replicated(ReplicaReply::State { .. }) = envelope.body
            && !self.nodes[n].disk.takes_writes()
        {
            self.coverage.sometimes(Situation::ReadWhenFull);
        }
        self.observe_stale_replica(n, envelope);
        if actor != MEMBERSHIP || envelope.to.role != Role::Membership {
            return;
        }
        let result = ring_versions_grow::check(self.nodes[n].step_sent, envelope.ring_version);
        self.verify(Invariant::RingVersionsGrow, result);
        self.nodes[n].step_sent = envelope.ring_version;
        let rumours: &[Rumour] = match &envelope.body {
            Body::Gossip(
                Gossip::Probe { rumours, .. }
                | Gossip::ProbeAck { rumours, .. }
                | Gossip::IndirectProbe { rumours, .. }
                | Gossip::IndirectProbeAck { rumours, .. }
                | Gossip::PushPull { rumours }
                | Gossip::PushPullReply { rumours },
            ) => rumours,
            _ => &[],
        };
        let me = self.nodes[n].id();
        if let Some(own) = rumours.iter().find(|rumour| rumour.node == me) {
            let before = self.nodes[n].announced;
            let boot = self.nodes[n].boot;
            let now = Announcement { boot, incarnation: own.incarnation };
            if before.boot == boot && now.incarnation > before.incarnation {
                self.coverage.sometimes(Situation::Refuted);
            }
            self.verify(Invariant::IncarnationsGrow, incarnations_grow::check(before, now));
            self.nodes[n].announced = now;
        }
    }

    fn cover_repair(&mut self, keyspace: KeyspaceId, key: &Key) {
        let Some(slot) = self.oracle.find_slot(keyspace, key) else { return };
        if self.oracle.slots[slot].strict {
            self.coverage.sometimes(Situation::StrictRepair);
        }
        let writes = |client: &Client| {
            client
                .current
                .as_ref()
                .is_some_and(|operation| operation.write.is_some() && operation.intent.slot == slot)
        };
        if self.clients.iter().any(writes) {
            self.coverage.sometimes(Situation::RepairRacesWrite);
        }
    }

    /// Observes a metric event.
    pub(super) fn observe_count(&mut self, count: &Count) {
        match count {
            Count::RelayBypassed => self.coverage.sometimes(Situation::RelayBypassed),
            Count::ValueReadAvoided => self.coverage.sometimes(Situation::ExecutedOnHead),
            Count::RetryKnown => self.coverage.sometimes(Situation::RetryKnown),
            Count::Register(RegisterCount::FastRead) => self.coverage.sometimes(Situation::FastRead),
            Count::Register(RegisterCount::SlowRead) => self.coverage.sometimes(Situation::SlowRead),
            Count::Register(RegisterCount::BallotRejected) => {
                self.coverage.sometimes(Situation::BallotRejected)
            }
            Count::Register(RegisterCount::Failover) => self.coverage.sometimes(Situation::ProposerFailover),
            Count::Update(UpdateCount::Failover) => self.coverage.sometimes(Situation::ExecutorSkipped),
            Count::ReadRepair => {
                self.coverage.sometimes(Situation::ReadRepair);
                self.repairing = true;
            }
            _ => {}
        }
    }
}
