//! Serves a coordinator's requests for the pins of snapshots. [`Shard::hold`] creates a pin, and the modules
//! for scans and [lookups](crate::feed::lookups) read it.
//!
//! Every request may be repeated. No request has an epoch or a GC generation, since a pin does not change.

use crate::quorum::hints::Hints;
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Now, Outbox, PinEnd};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::queries::pin::{PinContents, PinReply, PinToken};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Refusal, Role};

/// Checks that the shard serves, and that the sender is a member's coordinator.
pub(crate) fn admit(shard: &Shard, requester: &Requester) -> Result<(), Refusal> {
    let is_member = shard.serving()?.is_member(&requester.from.node);
    if is_member && requester.from.role == Role::Coordinator { Ok(()) } else { Err(Refusal::NotAllowed) }
}

/// Why a pin cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnreadablePin {
    /// The pin has ended, or the keyspace was dropped.
    Gone,
    Refused(Refusal),
}

impl UnreadablePin {
    pub fn answer(self, shard: &Shard, requester: &Requester, out: &mut Outbox) {
        match self {
            UnreadablePin::Gone => requester.reply(ReplicaReply::Pin(PinReply::Gone), out),
            UnreadablePin::Refused(refusal) => shard.refuse(requester, refusal, out),
        }
    }
}

/// Answers a read that has met corrupt data. That ends its pin, if it has one.
pub(crate) fn fail_read(
    shard: &mut Shard,
    requester: &Requester,
    pin: Option<PinToken>,
    refusal: Refusal,
    out: &mut Outbox,
) {
    let Some(token) = pin else { return shard.refuse(requester, refusal, out) };
    shard.end_pin(token, PinEnd::Corruption, out);
    UnreadablePin::Gone.answer(shard, requester, out);
}

/// Checks that a pin includes a replica. Repeated after every wait.
pub(crate) fn admit_read(shard: &Shard, token: PinToken, tree: TreeId) -> Result<(), UnreadablePin> {
    let ring = shard.serving().map_err(UnreadablePin::Refused)?;
    let trees = shard.pins.trees(token).ok_or(UnreadablePin::Gone)?;
    if !trees.contains(&tree) {
        return Err(UnreadablePin::Refused(Refusal::NotAllowed));
    }
    if ring.has_keyspace(tree.keyspace) { Ok(()) } else { Err(UnreadablePin::Gone) }
}

/// Holds the linearizable ones of some keyspaces, and pins their intact replicas.
pub(crate) fn hold(
    shard: &mut Shard,
    hints: &Hints,
    now: Now,
    requester: &Requester,
    keyspaces: &[KeyspaceId],
    out: &mut Outbox,
) -> Result<PinReply, Refusal> {
    let ring = shard.serving()?;
    let mut held = BTreeSet::new();
    let mut trees = BTreeSet::new();
    let mut intact = Vec::new();
    for &keyspace in keyspaces {
        let mut partitions: Vec<PartitionId> = Vec::new();
        if ring.is_linearizable(keyspace) {
            // Repetitions would make the reply arbitrarily large.
            if !held.insert(keyspace) {
                return Err(Refusal::NotAllowed);
            }
            let replicas = ring.partitions().map(|partition| TreeId { partition, keyspace });
            for tree in replicas.filter(|tree| shard.can_pin(*tree) && !hints.is_dropping(*tree)) {
                partitions.push(tree.partition);
                trees.insert(tree);
            }
        }
        intact.push(partitions);
    }
    let ring_version = ring.ring_version();
    Ok(match shard.hold(now, requester, held, trees, out) {
        Ok(token) => PinReply::Held(Box::new(PinContents { token, ring_version, intact })),
        Err(obstacle) => PinReply::Declined(obstacle),
    })
}
