//! The replicas' part of a change feed: a coordinator polls shards, lists their changed entries, and looks
//! up single keys.
//!
//! An entry is *changed* if its LSN is above the request's [checkpoint](crate::checkpoint), or if its replica
//! is new. All requests are idempotent.

use crate::checkpoint::Checkpoint;
use crate::queries::pin::PinToken;
use crate::queries::range::{Boundary, KeyBounds};
use crate::queries::scan::{KeyFingerprint, ListKeys, WantedStates};
use alloc::vec::Vec;
use anser_model::{GcGeneration, Key, KeyspaceId, PartitionId, RingVersion};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Most keys that a replica looks up for one request.
pub const LOOKUP_KEYS_MAX: usize = 256;

/// Asks a shard which of its replicas have changed. The request has no epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PollShard {
    /// Selects the shard. The node need not have a replica of it.
    pub partition: PartitionId,
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The consumer's checkpoint. That of another shard counts as none.
    pub checkpoint: Option<Checkpoint>,
}

/// A shard's answer to a poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardChanges {
    /// The node's number of shards. Partition `p` belongs to shard `p % shards`.
    pub shards: u16,
    /// The shard's present checkpoint.
    pub checkpoint: Checkpoint,
    /// The current, intact replicas, by partition. Joining and lost replicas, and those with holes, are
    /// omitted.
    pub replicas: Vec<PolledReplica>,
}

/// One replica in the answer to a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolledReplica {
    /// The partition.
    pub partition: PartitionId,
    /// Its epoch on the shard.
    pub epoch: RingVersion,
    /// Whether the replica is continuous with the request's checkpoint.
    pub is_continuous: bool,
    /// Whether the replica is new, or has a changed entry.
    pub is_named: bool,
}

/// Asks for one replica's part of a page of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListChanges {
    /// The positions to list, and the states to send.
    pub list: ListKeys,
    /// The key bounds, which must be ascending. Without them, the listing ends only between positions.
    pub bounds: Option<KeyBounds>,
    /// The consumer's checkpoint for the replica's shard.
    pub checkpoint: Option<Checkpoint>,
    /// Whether unchanged entries are listed too.
    pub is_full: bool,
    /// The pin to read, which must be younger than the checkpoint. The epoch and the GC generation are then
    /// ignored.
    pub pin: Option<PinToken>,
}

/// Asks for the entries of some keys, changed or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookUpChanges {
    /// The partition of all keys.
    pub partition: PartitionId,
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The GC generation in which all replicas of the page are read.
    pub gc_generation: GcGeneration,
    /// The keys, in any order. The reply covers at least the first, and at most [`LOOKUP_KEYS_MAX`].
    pub keys: Vec<Key>,
    /// The states to send.
    pub states: WantedStates,
    /// See [`ListChanges::checkpoint`].
    pub checkpoint: Option<Checkpoint>,
    /// See [`ListChanges::pin`].
    pub pin: Option<PinToken>,
}

/// The reply to a listing or a lookup. All of it describes one moment, and is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeListing {
    /// For a listing, the selected entries before `next`, in order; possibly none. For a lookup, one entry
    /// for each of the first keys, as many as fit a page.
    pub entries: Vec<ChangeEntry>,
    /// The end of a listing; `None` if no requested key is left, and for a lookup.
    pub next: Option<Boundary>,
    /// See [`KeyListing::owner`](crate::queries::scan::KeyListing::owner).
    pub owner: u64,
    /// Whether the replica is continuous with the request's checkpoint.
    pub is_continuous: bool,
}

/// One key of a [`ChangeListing`]. A purge marker and an absent key have the empty state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeEntry {
    /// The key's position and fingerprint.
    pub fingerprint: KeyFingerprint,
    /// The key.
    pub key: Key,
    /// The encoded state, if it was wanted. A state without versions is always sent, since its hash is 0 for
    /// every key.
    pub state: Option<Bytes>,
    /// Whether the entry is changed. An absent key is not.
    pub is_changed: bool,
}

impl ListChanges {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let bounds_bytes = |bounds: &KeyBounds| bounds.from.len() + bounds.to.as_ref().map_or(0, Bytes::len);
        self.list.payload_bytes() + self.bounds.as_ref().map_or(0, bounds_bytes)
    }
}

impl LookUpChanges {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.states.payload_bytes() + self.keys.iter().map(|key| key.as_bytes().len()).sum::<usize>()
    }
}

impl ChangeListing {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let entry_bytes = |ChangeEntry { key, state, .. }: &ChangeEntry| {
            size_of::<KeyFingerprint>() + key.as_bytes().len() + state.as_ref().map_or(0, Bytes::len)
        };
        let next_bytes = self.next.as_ref().map_or(0, |next| next.key.len());
        next_bytes + self.entries.iter().map(entry_bytes).sum::<usize>()
    }
}
