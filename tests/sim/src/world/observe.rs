//! Observes the machines' effects: updates the oracle, counts coverage, and checks the safety invariants.

use super::World;
use super::host::Actor;
use super::misrouting::STRAY_LIFE;
use super::node::{COORDINATOR, MAILBOX_MAX, MEMBERSHIP, SHARDS, true_wall_ms};
use super::unflushed::Unwritten;
use crate::checks::Invariant;
use crate::clients::Client;
use crate::coverage::Situation;
use crate::disk::{FIRST_SHARD, shard_of};
use crate::invariants::incarnations_grow::Said;
use crate::invariants::synced_log_is_recovered;
use crate::invariants::{
    contexts_grow, dots_are_unique, failed_disks_stop_shards, failed_writes_are_absent, gc_keeps_live_values,
    gc_never_resurrects, hints_are_delivered, moves_keep_acked_writes,
};
use crate::invariants::{
    incarnations_grow, minters_know_earlier_dots, mints_supersede_their_context, sole_replicas_are_kept,
    superseded_ids_need_context,
};
use crate::invariants::{
    misrouting_is_refused, one_record_per_version, queues_are_bounded, ring_versions_grow,
    supersession_is_acyclic, voters_can_vote,
};
use crate::oracle::{Appended, Mint};
use crate::scenario::Seen;
use anser_machine::{Count, DiskRequest, Fact, Feedback, Lsn, SlotName};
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
    pub(super) fn see_request(&mut self, n: usize, actor: usize, request: &DiskRequest) {
        self.tell(|| Seen::Asked { node: n, actor, request: request.clone() });
        if let DiskRequest::Save { slot: SlotName::Copies, .. } = request {
            self.see_copies_saved(n, actor - FIRST_SHARD, false);
        }
        if let DiskRequest::Wipe { group } = request {
            let result = sole_replicas_are_kept::check(&self.truth, n, *group);
            self.judge(Invariant::OnlyCopiesAreKept, result);
        }
        if let DiskRequest::DropTrees { trees, .. } = request {
            self.see_dropped(n, actor - FIRST_SHARD, trees);
        }
        let DiskRequest::Append(log_record) = request else { return };
        let record = record::decode(&log_record.bytes).expect("a shard appends records");
        let shard = actor - FIRST_SHARD;
        self.see_log(n, shard, log_record.lsn, record.key.as_bytes().len() + record.state.len());
        let Some(slot) = self.truth.slot_of(record.key.as_bytes()) else { return };
        if record.state.len() > 60_000 {
            self.coverage.sometimes(Situation::LargeValue);
        }
        self.largest_state = self.largest_state.max(record.state.len());
        let (truth, node) = (&mut self.truth, &self.nodes[n]);
        let mine = |dot: &anser_model::Dot| node.minted(shard, dot);
        let number = u32::try_from(shard).expect("few shards");
        let Appended { before, after, mints } =
            truth.append(n, number, log_record.lsn, slot, &record.state, &mine);
        if *after == KeyState::default() && *before != *after {
            self.see_forgotten(n, slot, &before);
        } else {
            self.judge(Invariant::ContextsGrow, contexts_grow::check(&before, &after));
            self.judge(
                Invariant::OnlyTokensSettle,
                superseded_ids_need_context::check(&self.truth, &before, &after),
            );
        }
        if self.profile.forgets {
            let result = gc_never_resurrects::check(&self.truth, &after);
            self.judge(Invariant::ForgottenStaysDead, result);
        }
        let merged = mints.is_empty() && before.swept() < after.swept();
        if merged && before.live().iter().any(|(rid, _)| after.live().iter().all(|(other, _)| other != rid)) {
            self.coverage.sometimes(Situation::MissedSuperseded);
        }
        mints.into_iter().for_each(|mint| self.see_mint(n, slot, &before, &mint));
    }

    /// Checks a mint. `before` is the replica's previous state of the key.
    fn see_mint(&mut self, n: usize, slot: usize, before: &KeyState, mint: &Mint) {
        let result = dots_are_unique::check(&self.truth, mint);
        self.judge(Invariant::DotsAreUnique, result);
        let result = mints_supersede_their_context::check(&self.truth, mint);
        self.judge(Invariant::MintsSettleWhatTheySaw, result);
        let result = minters_know_earlier_dots::check(&self.truth, mint);
        self.judge(Invariant::MintersRemember, result);
        let result = failed_writes_are_absent::check(&self.truth, mint.write);
        self.judge(Invariant::FailedLeavesNothing, result);
        let result = supersession_is_acyclic::check(&self.truth, mint);
        self.judge(Invariant::SettlingHasNoCycle, result);
        if !self.truth.slots[slot].nodes.contains(&n) {
            self.coverage.sometimes(Situation::MintedAside);
        }
        if self.truth.writes[mint.write].dots.len() > 1 {
            self.coverage.sometimes(Situation::MintedTwice);
            let heirs = |live: &(anser_model::RequestId, _)| self.truth.is_heir(&live.0, mint.write);
            if before.live().iter().any(heirs) {
                self.coverage.sometimes(Situation::ForgottenRetry);
            }
        }
        let at = self.now();
        let rid = self.truth.writes[mint.write].rid;
        self.journal.line(at, || {
            format!(
                "node {n} mints {} of write {} (key {slot}, number {})",
                mint.dot,
                crate::invariants::shown(&rid),
                mint.write
            )
        });
    }

    /// Observes a shard dropping Merkle trees. These are hints, since operators never drop a keyspace under
    /// test.
    fn see_dropped(&mut self, n: usize, shard: usize, trees: &BTreeSet<TreeId>) {
        self.log(|| format!("node {n} drops {trees:?}"));
        let lacking = self.truth.drop_aside(n, u32::try_from(shard).expect("few shards"), trees);
        self.judge(Invariant::HintsAreDelivered, hints_are_delivered::check(lacking));
        if trees.iter().any(|tree| self.truth.record.keyspace_by_id(tree.keyspace).is_some()) {
            self.coverage.sometimes(Situation::HintsDropped);
        }
    }

    /// Observes tombstone GC erasing a key whose last state was `dead`.
    fn see_forgotten(&mut self, n: usize, slot: usize, dead: &KeyState) {
        let result = gc_keeps_live_values::check(n, dead, true_wall_ms(self.now()));
        self.judge(Invariant::GcKeepsLiveValues, result);
        let settled = self.truth.forget(n, slot, dead);
        let result = gc_never_resurrects::check_all(&self.truth, slot);
        self.judge(Invariant::ForgottenStaysDead, result);
        self.coverage.sometimes(Situation::DeleteForgotten);
        self.log(|| format!("node {n} collects key {slot}, which had superseded {settled:?}"));
    }

    /// Observes a log append, and checks that flushes do not lag too far behind.
    fn see_log(&mut self, n: usize, shard: usize, lsn: Lsn, bytes: usize) {
        self.largest_entry = self.largest_entry.max(bytes);
        let node = &mut self.nodes[n];
        let unwritten = node.unwritten[shard].append(lsn, bytes);
        let bound = node.bounds.unwritten(self.largest_entry);
        let result = queues_are_bounded::check("a shard's unflushed log", unwritten, bound);
        self.judge(Invariant::QueuesAreBounded, result);
    }

    /// Observes a disk completion.
    pub(super) fn see_feedback(&mut self, n: usize, actor: usize, feedback: &Feedback) {
        self.tell(|| Seen::Answered { node: n, actor, feedback: feedback.clone() });
        match feedback {
            Feedback::Durable { through } => {
                self.truth.copies[n].synced(shard_of(actor), *through);
            }
            Feedback::RecoveredLog { records, next } => {
                for log_record in records {
                    let record = record::decode(&log_record.bytes).expect("a recovered record decodes");
                    if let Some(slot) = self.truth.slot_of(record.key.as_bytes()) {
                        self.truth.read_back(n, log_record.lsn, slot, &record.state);
                    }
                    self.coverage.sometimes(Situation::ReplayedLog);
                }
                if let Some(next) = next {
                    self.remember(n, actor - FIRST_SHARD, *next);
                }
            }
            Feedback::Flushed { through, .. } => {
                // An SSTable may be synced before the log is.
                let shard = shard_of(actor);
                self.truth.copies[n].synced(shard, *through);
                self.nodes[n].unwritten[shard as usize].written(*through);
                self.coverage.sometimes(Situation::TableWritten);
            }
            Feedback::Fetched { blocks, .. } if blocks.len() > 1 => {
                self.coverage.sometimes(Situation::RunFetched);
            }
            Feedback::Fetched { .. } => self.coverage.sometimes(Situation::BlockFetched),
            Feedback::TableGone { .. } => self.coverage.sometimes(Situation::TableGone),
            Feedback::TablesReplaced { added, .. } => {
                let pruned = added.iter().any(|table| table.pruned > table.age);
                self.coverage.sometimes(if pruned {
                    Situation::TablePruned
                } else {
                    Situation::TablesMerged
                });
            }
            Feedback::Saved { slot: SlotName::Copies } => self.see_copies_saved(n, actor - FIRST_SHARD, true),
            Feedback::FetchFailed { .. } | Feedback::GroupDamaged { .. } | Feedback::DiskFailed => {
                if self.nodes[n].disk.is_damaged() {
                    self.coverage.sometimes(Situation::DamageMet);
                }
            }
            Feedback::BlockUnreadable { .. } | Feedback::GroupUnreadable { .. } => {
                self.coverage.sometimes(Situation::ReadRefused);
            }
            Feedback::Wiped { .. } => self.coverage.sometimes(Situation::GroupWiped),
            Feedback::TreesDropped { .. } => {
                self.truth.copies[n].dropped(shard_of(actor));
            }
            Feedback::RecoveredTables { .. }
            | Feedback::Saved { slot: SlotName::Ring | SlotName::Incarnation | SlotName::Peers }
            | Feedback::Loaded { .. }
            | Feedback::Merged { .. }
            | Feedback::LeftTo(_)
            | Feedback::ReadOnly => {}
        }
    }

    /// Observes the end of a shard's recovery. Its log continues at `next`.
    fn remember(&mut self, n: usize, shard: usize, next: Lsn) {
        let number = u32::try_from(shard).expect("few shards");
        let flushed = self.nodes[n].disk.flushed(number);
        self.nodes[n].unwritten[shard] = Unwritten::default();
        self.truth.copies[n].read_back_to(number, next);
        self.truth.copies[n].found_in_tables(number, flushed);
        for slot in 0..self.truth.slots.len() {
            if self.truth.slots[slot].shard(SHARDS) == shard {
                let result = synced_log_is_recovered::check(next, self.truth.copies[n].position(slot));
                self.judge(Invariant::SyncedIsReadBack, result);
                self.truth.copies[n].remember(slot);
            }
        }
    }

    /// Checks an actor after a step that it took knowing that its disk has failed.
    pub(super) fn see_disk_failed(&mut self, n: usize, actor: usize) {
        let node = &self.nodes[n];
        if let Some(Actor::Replica(_)) = &node.cells[actor].actor {
            let shard = shard_of(actor);
            let result = failed_disks_stop_shards::check_told(node.serving.get(&shard).copied());
            self.judge(Invariant::FailedDisksStopShards, result);
        }
    }

    /// Checks an actor's queues after a step.
    pub(super) fn see_queues(&mut self, n: usize, actor: usize) {
        let node = &self.nodes[n];
        let (cell, bounds) = (&node.cells[actor], &node.bounds);
        let mailbox = queues_are_bounded::check("a mailbox", cell.queued, MAILBOX_MAX);
        let result = match &cell.actor {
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
        self.judge(Invariant::QueuesAreBounded, result);
    }

    /// Checks the length of a disk's queue.
    pub(super) fn see_disk_queue(&mut self, n: usize) {
        let node = &self.nodes[n];
        // A range read requests one block from each SSTable concurrently.
        let bound = node.bounds.disk() + node.disk.tables();
        let result = queues_are_bounded::check("a disk's queue", node.disk.queued(), bound);
        self.judge(Invariant::QueuesAreBounded, result);
    }

    /// Observes a published fact.
    pub(super) fn see_fact(&mut self, n: usize, fact: &Fact) {
        self.tell(|| Seen::Learnt { node: n, fact: fact.clone() });
        match fact {
            Fact::PeersChanged(peers) => {
                if peers.values().any(|peer| peer.state == PeerState::Dead) {
                    self.coverage.sometimes(Situation::PeerDead);
                }
                let at = self.now();
                self.journal.line(at, || {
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
                    self.see_leaves(n, *shard);
                }
            }
            Fact::CopiesChanged { shard, copies } => self.follow_copies(n, *shard, copies),
            Fact::DirectoryJudged(trust) => self.follow_directory(n, *trust),
            Fact::ClusterSpeaks(version) => self.see_conclusion(n, *version),
            Fact::ClocksCompared(clocks) => self.correct_clock_of(n, clocks),
            Fact::RingAdopted(record) => {
                let result = one_record_per_version::check(&mut self.truth.rings, record);
                self.judge(Invariant::OneRecordAStep, result);
                let founders = &self.truth.record;
                let has_moved = |entry: &RosterEntry| {
                    founders.entry(&entry.member.node).is_some_and(|founder| founder.member != entry.member)
                };
                if record.roster.iter().any(has_moved) {
                    self.coverage.sometimes(Situation::SeatTaken);
                }
                if record.roster.iter().any(|entry| entry.state == MemberState::Away) {
                    self.coverage.sometimes(Situation::Replaced);
                }
                if record.roster.iter().any(|entry| founders.entry(&entry.member.node).is_none()) {
                    self.coverage.sometimes(Situation::NodeJoined);
                }
                self.nodes[n].step = record.step;
                if record.step > self.truth.rows.step {
                    self.follow_rows(record);
                }
            }
            Fact::PeerSpeaks { .. }
            | Fact::TablesChanged { .. }
            | Fact::RootsChanged { .. }
            | Fact::HintsChanged { .. }
            | Fact::ForgettingWaits(_)
            | Fact::LossAccepted(_)
            | Fact::RoomChanged(_)
            | Fact::LogGrown { .. }
            | Fact::PeerSeen { .. } => {}
        }
    }

    /// Observes the first adoption of a new ring record, which may change replica sets.
    fn follow_rows(&mut self, record: &Arc<Record>) {
        let result = voters_can_vote::check(&self.truth.rows, record, &self.nodes);
        self.judge(Invariant::VotersCanVote, result);
        let at = self.now();
        if !record.moves.is_empty() {
            self.coverage.sometimes(Situation::CopyMoves);
        }
        self.journal.line(at, || self.truth.in_short(record));
        for slot in self.truth.follow(record) {
            self.coverage.sometimes(Situation::CopyMoved);
            self.journal.line(at, || format!("key {slot} is on nodes {:?}", self.truth.slots[slot].nodes));
            let result = moves_keep_acked_writes::check(&self.truth, slot);
            self.judge(Invariant::NewReplicasKnow, result);
            self.truth.rest_on_row(slot);
        }
    }

    /// Observes a message that an actor sends.
    pub(super) fn see_send(&mut self, n: usize, actor: usize, envelope: &Envelope) {
        if std::mem::take(&mut self.repairing)
            && let Body::Replicate(ReplicaRequest::StoreState { place, key, .. }) = &envelope.body
        {
            self.cover_repair(place.keyspace, key);
        }
        self.see_copy_said(n, envelope);
        if actor == COORDINATOR {
            self.see_coordinator(n, envelope);
        }
        if envelope.op.generation == STRAY_LIFE {
            self.judge(Invariant::StraysAreRefused, misrouting_is_refused::check(envelope));
        }
        if self.nodes[n].cells[actor].disk_failed && envelope.from.role == Role::Replica {
            let result = failed_disks_stop_shards::check_said(envelope);
            self.judge(Invariant::FailedDisksStopShards, result);
        }
        if let Body::Refused(Refusal::DiskFull) = envelope.body {
            self.coverage.sometimes(Situation::RefusedShort);
        }
        if let Body::Replicated(ReplicaReply::State { .. }) = envelope.body
            && !self.nodes[n].disk.takes_writes()
        {
            self.coverage.sometimes(Situation::ReadWhenFull);
        }
        self.see_old_said(n, envelope);
        if actor != MEMBERSHIP || envelope.to.role != Role::Membership {
            return;
        }
        let result = ring_versions_grow::check(self.nodes[n].step_said, envelope.step);
        self.judge(Invariant::StepsGrow, result);
        self.nodes[n].step_said = envelope.step;
        let rumours: &[Rumour] = match &envelope.body {
            Body::Gossip(
                Gossip::Probe { rumours, .. }
                | Gossip::ProbeAck { rumours, .. }
                | Gossip::ProbeFor { rumours, .. }
                | Gossip::ProbeForAck { rumours, .. }
                | Gossip::PushPull { rumours }
                | Gossip::PushPullReply { rumours },
            ) => rumours,
            _ => &[],
        };
        let me = self.nodes[n].id();
        if let Some(own) = rumours.iter().find(|rumour| rumour.node == me) {
            let (before, boot) = (self.nodes[n].said, self.nodes[n].boot);
            let now = Said { boot, incarnation: own.incarnation };
            if before.boot == boot && now.incarnation > before.incarnation {
                self.coverage.sometimes(Situation::Refuted);
            }
            let result = incarnations_grow::check(before, now);
            self.judge(Invariant::IncarnationsGrow, result);
            self.nodes[n].said = now;
        }
    }

    fn cover_repair(&mut self, keyspace: KeyspaceId, key: &Key) {
        let slots = &self.truth.slots;
        let Some(slot) = slots.iter().position(|slot| slot.keyspace == keyspace && slot.key == *key) else {
            return;
        };
        if slots[slot].strict {
            self.coverage.sometimes(Situation::StrictRepair);
        }
        let writes = |client: &Client| {
            client
                .current
                .as_ref()
                .is_some_and(|operation| operation.write.is_some() && operation.wish.slot == slot)
        };
        if self.clients.iter().any(writes) {
            self.coverage.sometimes(Situation::RepairRacesWrite);
        }
    }

    /// Observes a metric event.
    pub(super) fn see_count(&mut self, count: &Count) {
        match count {
            Count::RetryKnown => self.coverage.sometimes(Situation::RetryKnown),
            Count::ReadRepair => {
                self.coverage.sometimes(Situation::ReadRepair);
                self.repairing = true;
            }
            _ => {}
        }
    }
}
