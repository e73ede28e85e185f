//! Follows the syncs of the changes of typed keys, and the events that end a writer ID.

use crate::actor::SHARDS;
use crate::disk::shard_of;
use crate::invariants::{metadata_is_bounded, updates_survive};
use crate::observers::View;
use crate::oracle::{ChangeFate, Mark, Oracle, WriterHistory};
use crate::recorder::{Invariant, Situation};
use anser_machine::{DirectoryTrust, Fact, Feedback, Lsn};
use anser_model::PartitionId;
use anser_model::merkle::TreeId;
use std::collections::BTreeSet;

/// Whether a replica actor serves a partition.
fn is_of(actor: usize, partition: PartitionId) -> bool {
    u32::from(partition.0) % SHARDS == shard_of(actor)
}

/// The writers of node `n` in the partitions that satisfy a predicate.
fn writers_in(
    oracle: &mut Oracle,
    n: usize,
    predicate: impl Fn(PartitionId) -> bool,
) -> impl Iterator<Item = &mut WriterHistory> {
    oracle.types.writers.values_mut().filter(move |it| it.node == n && predicate(it.partition))
}

/// Observes a change that node `n` makes under a writer ID.
pub(super) fn observe_writer(view: &mut View<'_>, n: usize, slot: usize, id: u64) {
    let partition = view.oracle.slots[slot].partition();
    let writers = &view.oracle.types.writers;
    if let Some(writer) = writers.get(&id) {
        view.recorder.sometimes_if(Situation::WriterKept, writer.boot != view.nodes[n].boot);
        return view.recorder.verify(Invariant::UpdatesSurvive, updates_survive::check_writer(id, writer));
    }
    let writer = WriterHistory {
        node: n,
        boot: view.nodes[n].boot,
        partition,
        is_durable: false,
        may_be_discarded: false,
        is_dropping: false,
        has_lost_data: false,
    };
    if writers.values().any(|old| (old.node, old.partition) == (n, partition) && old.is_durable) {
        view.recorder.sometimes(Situation::WriterDiscarded);
    }
    view.recorder.verify(Invariant::MetadataIsBounded, metadata_is_bounded::check_writer(&writer, writers));
    view.oracle.types.writers.insert(id, writer);
}

/// Observes a request to drop trees.
pub(crate) fn observe_drop(oracle: &mut Oracle, n: usize, trees: &BTreeSet<TreeId>) {
    for writer in writers_in(oracle, n, |partition| trees.iter().any(|tree| tree.partition == partition)) {
        writer.is_dropping = true;
        writer.may_be_discarded = true;
    }
}

/// Observes a fact, which may report a loss of data.
pub(crate) fn observe_loss_report(oracle: &mut Oracle, n: usize, fact: &Fact) {
    let is_lost = |partition: PartitionId| match fact {
        Fact::ReplicasChanged { copies, .. } => {
            copies.joining.contains(&partition)
                || copies.hole_partitions.contains(&partition)
                || copies.gone.iter().any(|tree| tree.partition == partition)
        }
        Fact::DirectoryChecked(trust) => *trust != DirectoryTrust::Current,
        _ => false,
    };
    writers_in(oracle, n, is_lost).for_each(|writer| writer.may_be_discarded = true);
}

/// Observes the partitions in which node `n` has opened holes. Their writer IDs must end, unless a crash
/// undoes the holes before they are recorded.
pub(crate) fn observe_holes(oracle: &mut Oracle, n: usize, partitions: &BTreeSet<PartitionId>) {
    for writer in writers_in(oracle, n, |partition| partitions.contains(&partition)) {
        writer.is_dropping = true;
        writer.may_be_discarded = true;
    }
}

/// Observes a disk completion.
pub(crate) fn observe_typed_feedback(view: &mut View<'_>, n: usize, actor: usize, feedback: &Feedback) {
    let is_dropped = |partition: PartitionId| match feedback {
        Feedback::TreesDropped { trees } => trees.iter().any(|tree| tree.partition == partition),
        Feedback::GroupRepaired { repair, .. } => {
            is_of(actor, partition) && repair.partitions.contains(&partition)
        }
        _ => false,
    };
    writers_in(view.oracle, n, is_dropped).for_each(|writer| writer.has_lost_data |= writer.is_dropping);
    match feedback {
        Feedback::Durable { through } | Feedback::Flushed { through, .. } => {
            settle(view, n, |partition, lsn| {
                (is_of(actor, partition) && lsn <= *through).then_some(ChangeFate::Durable)
            });
        }
        Feedback::RecoveredLog { next: Some(next), .. } => {
            let fate = |lsn| if lsn < *next { ChangeFate::Durable } else { ChangeFate::Lost };
            settle(view, n, |partition, lsn| is_of(actor, partition).then(|| fate(lsn)));
            writers_in(view.oracle, n, |partition| is_of(actor, partition))
                .for_each(|it| it.is_dropping = false);
        }
        _ => {}
    }
}

/// Records the loss of a node's data directory.
pub(crate) fn lose_writers(view: &mut View<'_>, n: usize) {
    settle(view, n, |_, _| Some(ChangeFate::Lost));
    for writer in writers_in(view.oracle, n, |_| true) {
        writer.may_be_discarded = true;
        writer.has_lost_data = true;
    }
}

/// Decides the fate of node `n`'s unsynced changes, given their partitions and log positions.
fn settle(view: &mut View<'_>, n: usize, fate_of: impl Fn(PartitionId, Lsn) -> Option<ChangeFate>) {
    for (slot, number) in std::mem::take(&mut view.oracle.types.unsynced) {
        let partition = view.oracle.slots[slot].partition();
        let change = &mut view.oracle.types.key_mut(slot).changes[number];
        let (ChangeFate::Unsynced(lsn), Mark::Cells(id), Some(write)) =
            (change.fate, change.mark, change.write)
        else {
            continue;
        };
        let fate = if change.node == n { fate_of(partition, lsn) } else { None };
        let Some(fate) = fate else {
            view.oracle.types.unsynced.push((slot, number));
            continue;
        };
        change.fate = fate;
        if fate == ChangeFate::Lost {
            // The writer's later timestamps cover it, but no replica has to hold it.
            view.oracle.writes[write].collected = true;
            view.recorder.sometimes(Situation::BatchLost);
        } else if let Some(writer) = view.oracle.types.writers.get_mut(&id) {
            writer.is_durable = true;
        }
    }
}
