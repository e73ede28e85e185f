//! Observes disk requests and their completions, and checks every state that a replica appends.

use super::types::writers;
use super::unflushed::UnflushedLog;
use super::{Observers, View, consensus, contexts, feeds};
use crate::actor::{Actor, SHARDS};
use crate::disk::{FIRST_SHARD, shard_of};
use crate::invariants::{
    dots_are_unique, failed_disks_stop_shards, failed_writes_are_absent, gc_keeps_live_values,
    gc_never_resurrects, hints_are_delivered, minters_know_earlier_dots, mints_supersede_their_context,
    short_id, superseded_ids_need_context, supersession_is_acyclic, synced_log_is_recovered,
};
use crate::kernel::true_wall_ms;
use crate::oracle::{Appended, Mint};
use crate::recorder::{Invariant, Situation, TraceEvent};
use anser_machine::{CompactionInputs, DiskRequest, Feedback, Lsn};
use anser_model::KeyState;
use anser_model::merkle::TreeId;
use anser_storage::record::{self, LossRecord};
use std::collections::BTreeSet;

impl Observers {
    /// Observes a disk request.
    pub fn observe_request(&mut self, view: &mut View<'_>, n: usize, actor: usize, request: &DiskRequest) {
        view.recorder.trace(|| TraceEvent::DiskRequested { node: n, actor, request: request.clone() });
        if let DiskRequest::Compaction { inputs: CompactionInputs::Relocation { .. }, .. } = request {
            view.recorder.sometimes(Situation::ValuesRelocated);
        }
        if let DiskRequest::Compaction { inputs: CompactionInputs::Partitions { others, .. }, .. } = request {
            view.recorder.sometimes_if(Situation::PartitionMerged, *others > 0);
        }
        if let DiskRequest::DropTrees { trees, .. } = request {
            observe_dropped(view, n, actor - FIRST_SHARD, trees);
            writers::observe_drop(view.oracle, n, trees);
        }
        let DiskRequest::Append(log_record) = request else { return };
        let record = record::decode(&log_record.bytes).expect("a shard appends records");
        let shard = actor - FIRST_SHARD;
        self.queues.observe_log(
            view,
            n,
            shard,
            log_record.lsn,
            record.key.as_bytes().len() + record.state.len(),
        );
        if view.profile.has_calls() {
            self.queues.note_state(record.key.as_bytes().len() + record.state.len());
        }
        if view.profile.has_collections {
            self.paged_keys.observe_append(n, &record.key, &record.state);
        }
        let Some(slot) = view.oracle.slot_of(record.key.as_bytes()) else { return };
        view.recorder.sometimes_if(Situation::LargeValue, record.state.len() > 60_000);
        self.queues.note_state(record.state.len());
        let node = &view.nodes[n];
        let mine = |dot: &anser_model::Dot| node.minted(shard, dot);
        let number = u32::try_from(shard).expect("few shards");
        let Appended { before, after, mints } =
            view.oracle.append(n, number, log_record.lsn, slot, &record.state, &mine);
        if view.profile.has_feeds {
            feeds::log_append(view, n, slot, log_record.lsn, &after);
        }
        if view.oracle.slots[slot].is_register {
            return self.consensus.observe_register(view, n, slot, &before, &after);
        }
        if view.oracle.slots[slot].is_typed {
            self.typed_keys.observe_append(view, n, slot, log_record.lsn, &before, &after);
        }
        if *after == KeyState::default() && *before != *after {
            observe_gc(view, n, slot, &before);
        } else {
            contexts::observe_append(view, n, slot, &before, &after, &mints);
            view.recorder.verify(
                Invariant::SupersededIdsNeedContext,
                superseded_ids_need_context::check(view.oracle, &before, &after),
            );
        }
        if view.profile.has_gc {
            view.recorder
                .verify(Invariant::GcNeverResurrects, gc_never_resurrects::check(view.oracle, &after));
        }
        let merged = mints.is_empty() && before.watermark() < after.watermark();
        if merged && before.live().iter().any(|(rid, _)| after.live().iter().all(|(other, _)| other != rid)) {
            view.recorder.sometimes(Situation::MissedSuperseded);
        }
        mints.into_iter().for_each(|mint| observe_mint(view, n, slot, &before, &mint));
    }

    /// Observes a disk completion.
    pub fn observe_feedback(&mut self, view: &mut View<'_>, n: usize, actor: usize, feedback: &Feedback) {
        view.recorder.trace(|| TraceEvent::DiskCompleted { node: n, actor, feedback: feedback.clone() });
        writers::observe_typed_feedback(view, n, actor, feedback);
        match feedback {
            Feedback::Durable { through } => {
                view.oracle.stores[n].synced(shard_of(actor), *through);
                consensus::count_own_votes(view, n);
            }
            Feedback::RecoveredLog { records, next } => {
                // The oracle has learnt of the lost records at the start.
                for log_record in records.iter().filter(|record| LossRecord::decode(&record.bytes).is_none())
                {
                    let record = record::decode(&log_record.bytes).expect("a recovered record decodes");
                    if let Some(slot) = view.oracle.slot_of(record.key.as_bytes()) {
                        view.oracle.recover(n, log_record.lsn, slot, &record.state);
                    }
                    view.recorder.sometimes(Situation::ReplayedLog);
                }
                if let Some(next) = next {
                    self.observe_recovered(view, n, actor - FIRST_SHARD, *next);
                }
            }
            Feedback::Flushed { through, .. } => {
                // An SSTable may be synced before the log is.
                let shard = shard_of(actor);
                view.oracle.stores[n].synced(shard, *through);
                self.queues.unflushed(n, shard as usize).written(*through);
                consensus::count_own_votes(view, n);
                view.recorder.sometimes(Situation::Flushed);
            }
            Feedback::Fetched { blocks, .. } if blocks.len() > 1 => {
                view.recorder.sometimes(Situation::RunFetched);
            }
            Feedback::Fetched { .. } => view.recorder.sometimes(Situation::BlockFetched),
            Feedback::TableGone { .. } => view.recorder.sometimes(Situation::TableGone),
            Feedback::TablesReplaced { added, .. } => {
                let pruned = added.iter().any(|table| table.pruned > table.age);
                view.recorder.sometimes(if pruned { Situation::TablePruned } else { Situation::Compacted });
            }
            Feedback::FetchFailed { .. } | Feedback::GroupCorrupt { .. } | Feedback::DiskFailed => {
                view.recorder.sometimes_if(Situation::CorruptionDetected, view.nodes[n].disk.was_corrupted());
            }
            Feedback::BlockUnreadable { .. } | Feedback::GroupUnreadable { .. } => {
                view.recorder.sometimes(Situation::ReadRefused);
            }
            Feedback::Scrubbed { is_damaged } => {
                view.recorder.sometimes_if(Situation::DamageScrubbed, *is_damaged)
            }
            Feedback::TreesDropped { .. } => {
                view.oracle.stores[n].dropped(shard_of(actor));
            }
            Feedback::RecoveredTables { .. }
            | Feedback::GroupRepaired { .. }
            | Feedback::Wiped { .. }
            | Feedback::KeyHashes { .. }
            | Feedback::Saved { .. }
            | Feedback::Loaded { .. }
            | Feedback::Compacted { .. }
            | Feedback::FormatUpgraded(_)
            | Feedback::ReadOnly => {}
        }
    }

    /// Observes the end of a shard's recovery. Its log continues at `next`.
    fn observe_recovered(&mut self, view: &mut View<'_>, n: usize, shard: usize, next: Lsn) {
        let number = u32::try_from(shard).expect("few shards");
        let flushed = view.nodes[n].disk.flushed(number);
        *self.queues.unflushed(n, shard) = UnflushedLog::default();
        view.oracle.stores[n].recovered_to(number, next);
        view.oracle.stores[n].found_in_tables(number, flushed);
        // One loss record may stand for the whole end of the log.
        let may_be_shorter =
            view.oracle.holes[n].log_losses.get(&number).is_some_and(|loss| loss.has_unknown_keys);
        for slot in 0..view.oracle.slots.len() {
            if view.oracle.slots[slot].shard(SHARDS) == shard {
                let synced = if may_be_shorter { None } else { view.oracle.stores[n].position(slot) };
                let result = synced_log_is_recovered::check(next, synced);
                view.recorder.verify(Invariant::SyncedLogIsRecovered, result);
                view.oracle.stores[n].reset_memory(slot);
            }
        }
    }
}

/// Checks a mint. `before` is the replica's previous state of the key.
fn observe_mint(view: &mut View<'_>, n: usize, slot: usize, before: &KeyState, mint: &Mint) {
    view.recorder.verify(Invariant::DotsAreUnique, dots_are_unique::check(view.oracle, mint));
    let result = mints_supersede_their_context::check(view.oracle, mint);
    view.recorder.verify(Invariant::MintsSupersedeTheirContext, result);
    view.recorder
        .verify(Invariant::MintersKnowEarlierDots, minters_know_earlier_dots::check(view.oracle, mint));
    let result = failed_writes_are_absent::check(view.oracle, mint.write);
    view.recorder.verify(Invariant::FailedWritesAreAbsent, result);
    view.recorder.verify(Invariant::SupersessionIsAcyclic, supersession_is_acyclic::check(view.oracle, mint));
    view.recorder.sometimes_if(Situation::FallbackMint, !view.oracle.slots[slot].nodes.contains(&n));
    if view.oracle.writes[mint.write].dots.len() > 1 {
        view.recorder.sometimes(Situation::MintedTwice);
        let successors = |live: &(anser_model::RequestId, _)| view.oracle.is_successor(&live.0, mint.write);
        view.recorder.sometimes_if(Situation::ForgottenRetry, before.live().iter().any(successors));
    }
    let rid = view.oracle.writes[mint.write].rid;
    view.recorder.log(|| {
        format!("node {n} mints {} of write {} (key {slot}, number {})", mint.dot, short_id(&rid), mint.write)
    });
}

/// Observes a shard dropping Merkle trees. These are hints, since operators never drop a keyspace under
/// test.
fn observe_dropped(view: &mut View<'_>, n: usize, shard: usize, trees: &BTreeSet<TreeId>) {
    view.recorder.log(|| format!("node {n} drops {trees:?}"));
    let lacking = view.oracle.drop_hints(n, u32::try_from(shard).expect("few shards"), trees);
    view.recorder.verify(Invariant::HintsAreDelivered, hints_are_delivered::check(lacking));
    if trees.iter().any(|tree| view.oracle.initial.keyspace_by_id(tree.keyspace).is_some()) {
        view.recorder.sometimes(Situation::HintsDropped);
    }
}

/// Observes tombstone GC erasing a key whose last state was `dead`.
fn observe_gc(view: &mut View<'_>, n: usize, slot: usize, dead: &KeyState) {
    let true_ms = true_wall_ms(view.recorder.now());
    // Only typed keys have expiry times, which a clock that is ahead reaches early.
    let result = gc_keeps_live_values::check(n, dead, view.oracle.types.clocks.latest_until(true_ms));
    view.recorder.verify(Invariant::GcKeepsLiveValues, result);
    let superseded = view.oracle.collect_key(n, slot, dead);
    view.recorder.verify(Invariant::GcNeverResurrects, gc_never_resurrects::check_all(view.oracle, slot));
    view.recorder.sometimes(Situation::TombstoneCollected);
    view.recorder.log(|| format!("node {n} collects key {slot}, which had superseded {superseded:?}"));
}

/// Checks an actor after a step that it took knowing that its disk has failed.
pub(crate) fn observe_disk_failed(view: &mut View<'_>, n: usize, actor: usize) {
    let node = &view.nodes[n];
    if let Some(Actor::Replica(_)) = &node.hosts[actor].actor {
        let shard = shard_of(actor);
        let result = failed_disks_stop_shards::check_report(node.serving.get(&shard).copied());
        view.recorder.verify(Invariant::FailedDisksStopShards, result);
    }
}
