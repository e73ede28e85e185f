//! Data loss and rebuilds: updates the oracle from the state that the shards publish.

use super::View;
use crate::actor::SHARDS;
use crate::invariants::{losses_have_a_cause, rebuilding_replicas_are_silent, rebuilds_keep_acked_writes};
use crate::recorder::{Invariant, Situation};
use anser_machine::ReplicaSummary;
use anser_model::PartitionId;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope, Role};

/// Follows a shard's summary of its lost and rebuilding partitions.
pub(crate) fn follow_summary(view: &mut View<'_>, n: usize, shard: u32, summary: &ReplicaSummary) {
    for &partition in &summary.joining {
        // The node may hold the partition only in a keyspace that is not under test.
        if view.oracle.holds(n, partition) && !view.oracle.lost[n].contains(&partition) {
            observe_loss(view, n, partition);
        }
    }
    let of_shard = |partition: &PartitionId| u32::from(partition.0) % SHARDS == shard;
    let rebuilt: Vec<PartitionId> =
        view.oracle.lost[n].difference(&summary.joining).copied().filter(of_shard).collect();
    for partition in rebuilt {
        observe_rebuilt(view, n, partition);
    }
}

fn observe_loss(view: &mut View<'_>, n: usize, partition: PartitionId) {
    view.recorder.log(|| format!("node {n} lost partition {}", partition.0));
    if view.profile.is_unattended || view.profile.has_log_damage() {
        let result = losses_have_a_cause::check_partition(view.oracle, n, partition);
        view.recorder.verify(Invariant::LossesHaveACause, result);
    }
    view.oracle.mark_lost(n, partition);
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
