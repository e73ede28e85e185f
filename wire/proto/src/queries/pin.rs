//! The replicas' part of a [snapshot](crate::queries::snapshot): a coordinator has each shard *hold* the
//! changes to some keyspaces and *pin* its data, resumes the shards, and then reads the pins.
//!
//! Every request goes to the shard of its partition. A pin covers all partitions of its shard. Nothing is
//! persisted, so a restart ends a shard's pins.

use crate::queries::range::ListRange;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::{Key, KeyspaceId, PartitionId, RingVersion};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// After this time a shard ends a hold by itself, and discards its pin.
pub const HOLD_US_MAX: u64 = 1_000_000;
/// A pin ends after this time without a renewal.
pub const PIN_LEASE_US: u64 = 60_000_000;

/// Names one pin of one shard. The shard draws it at random for each hold. Not an ID of the backup, since a
/// duplicate of a hold would then pin newer data under the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PinToken(pub [u8; 16]);

/// A request to the shard of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRequest {
    /// Selects the shard. The node need not have a replica of it.
    pub partition: PartitionId,
    /// What the shard must do.
    pub action: PinAction,
}

/// What a shard must do. Each action with a token has the reply [`PinReply::Gone`] if the pin has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PinAction {
    /// Asks for the node's number of shards, so that a coordinator can address each. Reply: `Shards`.
    CountShards,
    /// Queues all changes to these keyspaces, and pins the shard's data. Reply: `Held` or `Declined`.
    Hold(Vec<KeyspaceId>),
    /// Ends the hold. Reply: `Kept` if the hold was unbroken until the first such request.
    Resume(PinToken),
    /// Extends the lease of the pin. Reply: `Kept`.
    Renew(PinToken),
    /// Ends the pin, and its hold if that still lasts. Reply: `Gone`.
    Release(PinToken),
    /// Lists keys as they were pinned, with or without key groups. The GC generation is ignored. Reply:
    /// [`ReplicaReply::Listed`](crate::replicate::ReplicaReply::Listed).
    List(PinToken, Box<ListRange>),
    /// Reads the pinned states of at most [one step](anser_model::types::pages::one_step) of the pages of a
    /// collection. Reply: `States`.
    ReadPages {
        /// The pin.
        token: PinToken,
        /// The keyspace of the collection.
        keyspace: KeyspaceId,
        /// The keys of the pages, all in the request's partition.
        keys: Vec<Key>,
    },
}

/// A shard's reply to a [`PinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PinReply {
    /// The number of shards. Partition `p` belongs to shard `p % shards`.
    Shards(u16),
    /// The shard holds the keyspaces, and has pinned its data.
    Held(Box<PinContents>),
    /// The shard holds and pins nothing.
    Declined(PinObstacle),
    /// The pin is valid.
    Kept,
    /// The pin has ended, or never existed.
    Gone,
    /// The encoded state of each requested key, in order; `None` if the pin lacks the key.
    States(Vec<Option<Bytes>>),
}

/// The contents of a new pin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinContents {
    /// Names the pin.
    pub token: PinToken,
    /// The shard's ring version, which determines the epochs of its replicas.
    pub ring_version: RingVersion,
    /// For each requested keyspace, in order, the sorted partitions whose replicas are intact: complete,
    /// without holes, and allowed to vote.
    pub intact: Vec<Vec<PartitionId>>,
}

/// The reason why a shard takes no pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PinObstacle {
    /// The flush queue is full, or the shard has held its keyspaces too recently. It passes soon.
    Busy,
    /// The shard has its maximum number of pins.
    TooManyPins,
    /// The disk is short of space.
    LowDiskSpace,
}

impl PinAction {
    /// Whether the action must neither wait behind data nor be shed. Writes wait while a cut lasts.
    pub fn is_urgent(&self) -> bool {
        match self {
            PinAction::CountShards | PinAction::Hold(_) | PinAction::Resume(_) | PinAction::Release(_) => {
                true
            }
            // A pin must not end because its shard is overloaded.
            PinAction::Renew(_) => true,
            PinAction::List(..) | PinAction::ReadPages { .. } => false,
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            PinAction::Hold(keyspaces) => size_of_val(keyspaces.as_slice()),
            PinAction::List(_, range) => range.payload_bytes(),
            PinAction::ReadPages { keys, .. } => keys.iter().map(|key| key.as_bytes().len()).sum(),
            PinAction::CountShards | PinAction::Resume(_) | PinAction::Renew(_) | PinAction::Release(_) => 0,
        }
    }
}

impl PinReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            PinReply::Held(held) => held.intact.iter().map(|intact| size_of_val(intact.as_slice())).sum(),
            PinReply::States(states) => states.iter().flatten().map(Bytes::len).sum(),
            PinReply::Shards(_) | PinReply::Declined(_) | PinReply::Kept | PinReply::Gone => 0,
        }
    }
}
