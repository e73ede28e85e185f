//! Whether a copy may handle a request: fences by epoch and round, placement, and who asks.
//!
//! Keeps I-14 (no copy acknowledges or shows data at another epoch) and, with the rounds, that nothing of a forgotten past comes
//! back. A record that changed nothing for the data refuses nothing. A plain decision: nothing is done here.

use crate::request::operation::{Asker, Operation, Task};
use crate::shard::assignment::Holdings;
use crate::shard::fence::Fence;
use anser_model::{GcGeneration, KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_proto::{Refusal, Role};
use core::cmp::Ordering;

/// Decides on one request at the copy of `me`, which serves or is being refilled; or, where it is none of the key's, takes something for
/// those who are (`for_others`) or not.
pub(crate) fn admit(
    operation: &Operation,
    me: &NodeId,
    holdings: &Holdings,
    (serves, for_others): (bool, bool),
    fence: Option<Fence>,
) -> Result<(), Refusal> {
    let (asker, place) = (&operation.asker, &operation.place);
    check_asker(asker, holdings.epoch(place.keyspace, place.partition), holdings)?;
    let stands_in = || for_others && holdings.stands_in(place.keyspace, place.partition);
    let held = match &operation.task {
        Task::Mint(_) if asker.from.node != *me => return Err(Refusal::NotAllowed),
        Task::Mint(_) => (serves && holdings.answers_reads(place.keyspace, place.partition)) || stands_in(),
        Task::Read(_) => (serves && holdings.takes_writes(place.keyspace, place.partition)) || stands_in(),
        Task::Store(_) => holdings.takes_writes(place.keyspace, place.partition) || stands_in(),
        Task::Forget(_) => holdings.takes_writes(place.keyspace, place.partition),
    };
    // Another partition than the key's own: a bug, or worse. Such a copy would never be found again.
    if !held || holdings.partition_of(place.keyspace, &operation.key) != place.partition {
        return Err(Refusal::NotServing);
    }
    check_round(place.gc_generation, fence)
}

/// Decides on what another copy of a partition wants to see, at one that serves: of one keyspace or, to be refilled, of all. What is held
/// for others is theirs to see too (`for_others`, once all members know of that).
pub(crate) fn admit_reader(
    asker: &Asker,
    (partition, keyspace, for_others): (PartitionId, Option<KeyspaceId>, bool),
    gc_generation: GcGeneration,
    holdings: &Holdings,
    fence: Option<Fence>,
) -> Result<(), Refusal> {
    let epoch = match keyspace {
        Some(keyspace) => holdings.epoch(keyspace, partition),
        None => Some(holdings.epoch_of_rows(partition)),
    };
    check_asker(asker, epoch, holdings)?;
    if asker.from.role != Role::Replica {
        return Err(Refusal::NotAllowed);
    }
    let holds = match keyspace {
        Some(keyspace) => {
            holdings.answers_reads(keyspace, partition)
                || (for_others && holdings.is_for_others(keyspace, partition))
                // One that comes here compares what it has with others'.
                || (asker.from == asker.to && holdings.takes_writes(keyspace, partition))
        }
        None => for_others || holdings.holds(partition),
    };
    if !holds {
        return Err(Refusal::NotServing);
    }
    check_round(gc_generation, fence)
}

/// Whether somebody asks at the data's own epoch; none for a keyspace that this copy knows nothing of.
fn check_asker(asker: &Asker, epoch: Option<RingVersion>, holdings: &Holdings) -> Result<(), Refusal> {
    let own = holdings.step();
    match epoch.map(|epoch| asker.step.cmp(&epoch)) {
        Some(Ordering::Less) => Err(Refusal::StaleStep(own)),
        Some(Ordering::Greater) => Err(Refusal::FutureStep(own)),
        None if asker.step > own => Err(Refusal::FutureStep(own)),
        None => Err(Refusal::NotServing),
        Some(Ordering::Equal) if holdings.is_member(&asker.from.node) => Ok(()),
        Some(Ordering::Equal) => Err(Refusal::NotAllowed),
    }
}

/// Whether somebody asks in this shard's round at least. (It has followed a later one by now.)
fn check_round(asked: GcGeneration, fence: Option<Fence>) -> Result<(), Refusal> {
    match fence {
        None => Err(Refusal::NotServing),
        Some(fence) if asked < fence.gc_generation => Err(Refusal::StaleGcGeneration(fence.gc_generation)),
        Some(_) => Ok(()),
    }
}
