//! Data loss and rebuilds: updates the oracle from the state that the shards publish.

use super::View;
use crate::actor::SHARDS;
use crate::disk::FIRST_SHARD;
use crate::invariants::{losses_have_a_cause, rebuilding_replicas_are_silent, rebuilds_keep_acked_writes};
use crate::oracle::Loss;
use crate::recorder::{Invariant, Situation};
use anser_machine::ReplicaSummary;
use anser_model::PartitionId;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope, Role};
use anser_storage::{StoreKey, group_of};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The number of saves that a shard has started and completed since its process started.
#[derive(Clone, Copy, Debug, Default)]
struct Saves {
    started: u64,
    done: u64,
}

/// Tracks when losses become durable.
#[derive(Default)]
pub(crate) struct Losses {
    /// The saves of the rebuild state, by node and shard.
    saves: BTreeMap<(usize, usize), Saves>,
}

impl Losses {
    /// Follows a shard's summary of its lost and rebuilding partitions, which replaces `before`. Returns the
    /// number of newly lost partitions.
    pub fn follow_summary(
        &mut self,
        view: &mut View<'_>,
        n: usize,
        shard: u32,
        before: Option<&ReplicaSummary>,
        summary: &ReplicaSummary,
    ) -> usize {
        if before.is_none() {
            undo_losses(view, n, shard, summary);
        }
        for (group, times) in &summary.losses {
            if before.and_then(|before| before.losses.get(group)) < Some(times)
                && let Some(machine) = view.nodes[n].replica(FIRST_SHARD + shard as usize)
            {
                let result = losses_have_a_cause::check_group(n, view.nodes[n].protocol_at_start, *group);
                view.recorder.verify(Invariant::LossesHaveACause, result);
                let left = |key: &Bytes| machine.remembered(&StoreKey::parse(key.clone())?);
                view.oracle.lose_group_hints(n, shard, *group, &left);
            }
        }
        let losses = |summary: &ReplicaSummary, partition: PartitionId| {
            summary.losses.get(&group_of(partition)).copied().unwrap_or(0)
        };
        let mut newly_lost = 0;
        for partition in &summary.joining {
            // The partition belongs to a keyspace that is not under test; in the others the node may be a
            // fallback.
            if !view.oracle.holds(n, *partition) {
                continue;
            }
            let known = before.map_or(0, |before| losses(before, *partition));
            if losses(summary, *partition) > known || !view.oracle.lost[n].contains_key(partition) {
                if view.profile.is_unattended {
                    let result = losses_have_a_cause::check_partition(view.oracle, n, *partition);
                    view.recorder.verify(Invariant::LossesHaveACause, result);
                }
                self.observe_loss(view, n, shard, *partition);
                newly_lost += 1;
            }
        }
        let of_shard = |partition: &PartitionId| u32::from(partition.0) % SHARDS == shard;
        let rebuilt: Vec<PartitionId> = view.oracle.lost[n]
            .keys()
            .copied()
            .filter(|partition| of_shard(partition) && !summary.joining.contains(partition))
            .collect();
        for partition in rebuilt {
            observe_rebuilt(view, n, partition);
        }
        newly_lost
    }

    fn observe_loss(&self, view: &mut View<'_>, n: usize, shard: u32, partition: PartitionId) {
        view.recorder.log(|| format!("node {n} lost partition {}", partition.0));
        view.recorder.sometimes(Situation::GroupLost);
        let saves = self.saves.get(&(n, shard as usize)).copied().unwrap_or_default();
        let saves = if saves.started > saves.done { saves.started } else { 0 };
        let machine = view.nodes[n].replica(FIRST_SHARD + shard as usize).expect("the publishing shard");
        let left = |key: &Bytes| machine.remembered(&StoreKey::parse(key.clone())?);
        let has_read_log = view.nodes[n].serving.get(&shard) == Some(&true);
        view.oracle.lose(n, partition, shard, saves, if has_read_log { Some(&left) } else { None });
    }

    /// Records the start or, if `done`, the completion of a save of a shard's rebuild state.
    pub(super) fn observe_rebuild_save(&mut self, view: &mut View<'_>, n: usize, shard: usize, done: bool) {
        let saves = self.saves.entry((n, shard)).or_default();
        if !done {
            saves.started += 1;
            return;
        }
        saves.done += 1;
        let done = saves.done;
        for (partition, loss) in &mut view.oracle.lost[n] {
            if u32::from(partition.0) % SHARDS == shard as u32 && loss.saves <= done {
                loss.saves = 0;
            }
        }
    }

    /// Forgets the saves of a process that has exited.
    pub(super) fn forget_saves(&mut self, n: usize) {
        self.saves.retain(|(node, _), _| *node != n);
    }
}

/// After a shard restarts, undoes the losses that were not durable. The shard reports the durable ones as
/// still rebuilding.
fn undo_losses(view: &mut View<'_>, n: usize, shard: u32, summary: &ReplicaSummary) {
    let is_undone = |partition: PartitionId, loss: Loss| {
        let of_shard = u32::from(partition.0) % SHARDS == shard;
        of_shard && loss.saves > 0 && !summary.losses.contains_key(&group_of(partition))
    };
    let lost = &view.oracle.lost[n];
    let undone: Vec<PartitionId> = lost
        .iter()
        .filter(|(partition, loss)| is_undone(**partition, **loss))
        .map(|(partition, _)| *partition)
        .collect();
    let flushed = view.nodes[n].disk.flushed(shard);
    for partition in undone {
        view.oracle.undo_loss(n, partition, summary.joining.contains(&partition), flushed);
    }
}

fn observe_rebuilt(view: &mut View<'_>, n: usize, partition: PartitionId) {
    view.recorder.log(|| format!("node {n} rebuilt partition {}", partition.0));
    view.recorder.sometimes(Situation::Rebuilt);
    let unknown = view.oracle.rebuilt(n, partition);
    let result = rebuilds_keep_acked_writes::check(view.oracle, &unknown);
    view.recorder.verify(Invariant::RebuildsKeepAckedWrites, result);
}

/// Checks a message if it comes from a rebuilding replica.
pub(super) fn observe_rebuilding_replica(view: &mut View<'_>, n: usize, envelope: &Envelope) {
    let Ok(partition) = u16::try_from(envelope.from.slot).map(PartitionId) else { return };
    if envelope.from.role == Role::Replica && view.oracle.replies_as_lost(n, partition, envelope.ring_version)
    {
        if envelope.to.role == Role::Coordinator
            && let Body::Replicated(ReplicaReply::Durable | ReplicaReply::DurableAll { .. }) = envelope.body
        {
            view.recorder.sometimes(Situation::WriteAtRebuild);
        }
        // A handoff also reads the keyspaces that are not under test, where the node may be no replica.
        if matches!(envelope.body, Body::Replicated(ReplicaReply::Range { .. }))
            && view.oracle.may_hold_hints(n, partition, envelope.ring_version)
        {
            return;
        }
        let result = rebuilding_replicas_are_silent::check(envelope);
        view.recorder.verify(Invariant::RebuildingReplicasAreSilent, result);
    }
}
