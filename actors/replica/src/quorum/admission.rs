//! Admission checks: a request's epoch, sender, placement and GC generation.
//!
//! An operation on a key is admitted if:
//!
//! 1. Its sender is a member, and names the key's *epoch*: the last ring version that changed the key's
//!    replica set or quorum rules. `StaleStep` means that the sender's ring record is older, and `FutureStep`
//!    that this node's is.
//! 2. This shard is responsible for the key, as a replica or as a fallback node. A *lost* replica awaits its
//!    rebuild, and is not *intact*.
//! 3. The operation does not depend on a key in a *hole*, which corruption has made unreadable.
//! 4. Its GC generation is not older than the shard's.
//!
//! A put arrives as `Mint` at one replica, and as `Store` at the others. A get arrives as `Read`.
//!
//! Invariant (I-14): no replica acknowledges or returns data at another epoch. The GC generation keeps a
//! delayed message from resurrecting erased keys. A ring change that leaves a key's epoch unchanged causes no
//! refusal.

use super::hints::Hints;
use super::operation::{KeyAction, KeyOperation};
use super::peer_reads::PeerReads;
use crate::requester::Requester;
use crate::shard::Shard;
use crate::shard::assignment::ShardAssignment;
use anser_model::merkle::TreeId;
use anser_model::ring::KeyPosition;
use anser_model::state::Supersedes;
use anser_model::{GcGeneration, KeyspaceId, PartitionId, RingVersion};
use anser_proto::consensus::register::{RegisterAction, RegisterRequest};
use anser_proto::replicate::KeyLocation;
use anser_proto::{Refusal, Role, Tick};
use core::cmp::Ordering;

/// Checks an operation on a key. A lost replica accepts replicated writes only, and so does a hole.
///
/// Returns the key's position in its partition, so that the lookup need not hash the key again.
pub(crate) fn admit_operation(
    shard: &Shard,
    hints: &Hints,
    operation: &KeyOperation,
) -> Result<KeyPosition, Refusal> {
    // `DiskFailed` would leave every unread put in doubt, for as long as the shard stays stopped.
    if matches!(operation.action, KeyAction::MintRemote { .. }) && shard.serving().is_err() {
        return Err(Refusal::NotServing);
    }
    let ring = shard.serving()?;
    let KeyLocation { partition, keyspace, gc_generation } = operation.place;
    let tree = TreeId { partition, keyspace };
    if hints.is_dropping(tree) {
        // A write accepted now would be dropped too.
        return Err(Refusal::NotServing);
    }
    check_sender(&operation.requester, ring.epoch(keyspace, partition), ring)?;
    let is_intact = || shard.status.serves_tree(tree);
    let is_fallback = || shard.config.owns(partition) && ring.accepts_hints(keyspace, partition);
    let is_local = || operation.requester.from.node == shard.node();
    let is_responsible = match &operation.action {
        KeyAction::Mint(_) | KeyAction::Adopt(_) | KeyAction::Update(_)
            if !is_local() || ring.is_linearizable(keyspace) =>
        {
            return Err(Refusal::NotAllowed);
        }
        KeyAction::MintRemote { write, .. }
            if write.seen != Supersedes::Ordered
                || operation.requester.from.role != Role::Coordinator
                || ring.is_linearizable(keyspace) =>
        {
            return Err(Refusal::NotAllowed);
        }
        // A fallback node can neither complete a read quorum nor serve a rebuild.
        KeyAction::MintRemote { .. } | KeyAction::Adopt(_) => {
            ring.is_current_replica(keyspace, partition) && is_intact()
        }
        KeyAction::Register(request) => takes_part(shard, ring, &operation.requester, request)?,
        KeyAction::Mint(_) | KeyAction::Update(_) => {
            (is_intact() && ring.is_current_replica(keyspace, partition)) || is_fallback()
        }
        KeyAction::Read(_) if !is_intact() && ring.accepts_writes(keyspace, partition) && !is_fallback() => {
            // `Lost` would make two empty disks stop every sloppy read of their common partitions.
            return Err(Refusal::NotServing);
        }
        KeyAction::Read(_) | KeyAction::Store(_) => ring.accepts_writes(keyspace, partition) || is_fallback(),
        KeyAction::Erase(_) | KeyAction::Trim(_) => ring.accepts_writes(keyspace, partition),
    };
    let (hashed_partition, position) = ring.position_of(keyspace, &operation.key);
    // A key stored under the wrong partition would never be found again.
    if !is_responsible || hashed_partition != partition {
        return Err(Refusal::NotServing);
    }
    check_holes(shard, ring, operation)?;
    check_gc_generation(shard, gc_generation)?;
    Ok(position)
}

/// Refuses the state of a remote mint whose minter may have been rebuilt from this replica since (I-251).
pub(crate) fn admit_adoption(reads: &PeerReads, operation: &KeyOperation) -> Result<(), Refusal> {
    if let KeyAction::Adopt(adopt) = &operation.action
        && reads.may_have_read(adopt.place.partition, Tick(adopt.asked_at_us))
    {
        return Err(Refusal::NotServing);
    }
    Ok(())
}

/// Refuses an operation that depends on the stored state of a key in a hole (I-140).
fn check_holes(shard: &Shard, ring: &ShardAssignment, operation: &KeyOperation) -> Result<(), Refusal> {
    let KeyLocation { partition, keyspace, .. } = operation.place;
    let holes = &shard.status.holes;
    if holes.is_empty() || !holes.lacks_key(partition, &ring.store_key(partition, keyspace, &operation.key)) {
        return Ok(());
    }
    match operation.action {
        KeyAction::Store(_) | KeyAction::Erase(_) | KeyAction::Trim(_) => Ok(()),
        KeyAction::Register(_) => Err(Refusal::Lost),
        KeyAction::Mint(_) | KeyAction::Update(_) => Err(Refusal::NotServing),
        KeyAction::MintRemote { .. } | KeyAction::Adopt(_) => Err(Refusal::NotServing),
        // A sloppy quorum must tell a hole from a shard that is starting or stopping (I-198).
        KeyAction::Read(_) => Err(Refusal::Lost),
    }
}

/// Checks a `Confirm`, which concerns a whole tree. Its GC generation does not matter, since a quorum of one
/// generation remains a quorum. Nor does a hole, which has changed the owner ID.
pub(crate) fn admit_confirm(
    shard: &Shard,
    requester: &Requester,
    request: &RegisterRequest,
) -> Result<(), Refusal> {
    let ring = shard.serving()?;
    check_sender(requester, ring.epoch(request.place.keyspace, request.place.partition), ring)?;
    takes_part(shard, ring, requester, request)?.then_some(()).ok_or(Refusal::NotServing)
}

/// Whether the shard has the role that a step of consensus needs. A fallback node has none.
fn takes_part(
    shard: &Shard,
    ring: &ShardAssignment,
    requester: &Requester,
    request: &RegisterRequest,
) -> Result<bool, Refusal> {
    let KeyLocation { partition, keyspace, .. } = request.place;
    match request.action {
        _ if !ring.is_linearizable(keyspace) => Err(Refusal::NotAllowed),
        // It may have forgotten a promise.
        _ if !shard.status.serves_tree(TreeId { partition, keyspace }) => {
            Err(refusal_of_lost(shard, partition))
        }
        // An incoming replica votes before it is filled, since the current replica set must agree too.
        RegisterAction::Prepare { .. }
        | RegisterAction::Accept { .. }
        | RegisterAction::AcceptFromReserve { .. } => Ok(ring.accepts_writes(keyspace, partition)),
        RegisterAction::Propose { .. } | RegisterAction::Read | RegisterAction::FindWaiters
            if requester.from.node != shard.node() =>
        {
            Err(Refusal::NotAllowed)
        }
        // Rebuilds read only current replicas, so no other may hold a proposal alone.
        RegisterAction::Propose { .. }
        | RegisterAction::Read
        | RegisterAction::Confirm { .. }
        | RegisterAction::FindWaiters => Ok(ring.is_current_replica(keyspace, partition)),
    }
}

/// Checks a coordinator's request to list keys. Unlike a read of one key, it is never served from hints.
pub(crate) fn admit_listing(
    shard: &Shard,
    requester: &Requester,
    keyspace: KeyspaceId,
    gc_generation: GcGeneration,
) -> Result<(), Refusal> {
    let ring = shard.serving()?;
    let partition = requester.partition;
    check_sender(requester, ring.epoch(keyspace, partition), ring)?;
    if !shard.status.serves_tree(TreeId { partition, keyspace }) || !ring.accepts_writes(keyspace, partition)
    {
        return Err(Refusal::NotServing);
    }
    check_gc_generation(shard, gc_generation)
}

/// Checks that the data a replica wants to read, of one keyspace or of all, is not lost. Hints never are.
pub(crate) fn check_intact(
    shard: &Shard,
    requester: &Requester,
    keyspace: Option<KeyspaceId>,
) -> Result<(), Refusal> {
    let ring = shard.serving()?;
    let partition = requester.partition;
    let is_intact = match keyspace {
        Some(keyspace) => {
            ring.is_hinted(keyspace, partition) || shard.status.serves_tree(TreeId { partition, keyspace })
        }
        // Lost sole replicas do not matter here: no other node rebuilds their keyspaces.
        None => !ring.holds(partition) || shard.status.serves(partition),
    };
    if is_intact { Ok(()) } else { Err(refusal_of_lost(shard, partition)) }
}

/// The refusal of a replica that is not intact. A rebuild must tell a lost source from one that is starting
/// or stopping.
fn refusal_of_lost(shard: &Shard, partition: PartitionId) -> Refusal {
    if shard.status.serves(partition) { Refusal::NotServing } else { Refusal::Lost }
}

/// Checks a replica's request to read one keyspace of a partition, or all. Hints and joining replicas can
/// be read too, to hand off what they store. No rebuild or move takes them for a source, since its epoch is
/// this one.
pub(crate) fn admit_transfer(
    shard: &Shard,
    requester: &Requester,
    keyspace: Option<KeyspaceId>,
    gc_generation: GcGeneration,
) -> Result<(), Refusal> {
    let ring = shard.serving()?;
    let partition = requester.partition;
    let epoch = match keyspace {
        Some(keyspace) => ring.epoch(keyspace, partition),
        None => Some(ring.partition_epoch(partition)),
    };
    check_sender(requester, epoch, ring)?;
    if requester.from.role != Role::Replica {
        return Err(Refusal::NotAllowed);
    }
    check_gc_generation(shard, gc_generation)
}

/// Checks that the sender is a member and uses the data's `epoch`, which is `None` for an unknown keyspace.
fn check_sender(
    requester: &Requester,
    epoch: Option<RingVersion>,
    ring: &ShardAssignment,
) -> Result<(), Refusal> {
    let own = ring.ring_version();
    match epoch.map(|epoch| requester.ring_version.cmp(&epoch)) {
        Some(Ordering::Less) => Err(Refusal::StaleStep(own)),
        Some(Ordering::Greater) => Err(Refusal::FutureStep(own)),
        None if requester.ring_version > own => Err(Refusal::FutureStep(own)),
        None => Err(Refusal::NotServing),
        Some(Ordering::Equal) if ring.is_member(&requester.from.node) => Ok(()),
        Some(Ordering::Equal) => Err(Refusal::NotAllowed),
    }
}

/// Refuses an older GC generation. The shard has already adopted a newer one.
fn check_gc_generation(shard: &Shard, requested: GcGeneration) -> Result<(), Refusal> {
    let own = shard.status.fence().ok_or(Refusal::NotServing)?.gc_generation;
    if requested < own { Err(Refusal::StaleGcGeneration(own)) } else { Ok(()) }
}
