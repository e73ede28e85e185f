//! The conversation of coordinators with replicas: mint, store, read; and of a copy that is being refilled with the others.
//!
//! A key's state travels as the encoded bytes of [`anser_model::KeyState`]: it is encoded once, where it is minted. It travels
//! whole, not as the new version alone, since a copy that missed a write would keep what that one settled. So each write heals its
//! key's copies.

use crate::sync::KeyRange;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::state::Write;
use anser_model::{GcGeneration, Key, KeyspaceId, PartitionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Where a key is, and the round its operation began in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The key's keyspace.
    pub keyspace: KeyspaceId,
    /// The key's partition.
    pub partition: PartitionId,
    /// The partition's round, as the sender's node had it when the operation began.
    pub gc_generation: GcGeneration,
}

/// What a coordinator, or another copy, asks of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Mint a version. Only to a copy on the coordinator's own node: it never leaves that. Two answers: `Minted` at once, then
    /// `Durable` or `Held`.
    MintVersion {
        /// Where.
        place: Place,
        /// Which key.
        key: Key,
        /// What to write.
        write: Box<Write>,
    },
    /// Merge a state in and make it durable. Answer: `Durable` or `Held`.
    StoreState {
        /// Where.
        place: Place,
        /// Which key.
        key: Key,
        /// The encoded state.
        state: Bytes,
    },
    /// Read the key's state. Answer: `State` or `Digest`, once what it shows is durable at this copy; at once in a
    /// keyspace of durability `interval`.
    ReadState {
        /// Where.
        place: Place,
        /// Which key.
        key: Key,
        /// All of it, or only its digest.
        want: Want,
    },
    /// Read a part of a partition, in order. Of a copy only that is being refilled. Answer: `Page`, once what it shows is
    /// durable at this copy.
    ReadPage {
        /// Which partition, of all keyspaces.
        partition: PartitionId,
        /// Its round, as the asking copy has it.
        gc_generation: GcGeneration,
        /// Where the part before it ended; none for the first one.
        after: Option<PagePlace>,
    },
    /// The hashes below some nodes of a hash tree. Answer: `Nodes`. Since version 2, as all that follows.
    ReadNodes {
        /// The tree's partition.
        partition: PartitionId,
        /// Its round, as the asking copy has it.
        gc_generation: GcGeneration,
        /// The tree's keyspace.
        keyspace: KeyspaceId,
        /// Their level; the root's is 0.
        level: u8,
        /// Their numbers on it; at most [`NODES_MAX`].
        nodes: Vec<u32>,
    },
    /// What a range has beside some states. Answer: `Range`, once what it shows is durable at this copy.
    ReadRange {
        /// The partition.
        partition: PartitionId,
        /// Its round, as the asking copy has it.
        gc_generation: GcGeneration,
        /// Which keys.
        range: KeyRange,
        /// 64 bits of what each key counts as that the asking copy has there ([`anser_model::merkle::Fingerprint`]), in order: such
        /// states are left out. At most [`PRINTS_MAX`].
        except: Vec<u64>,
    },
    /// Forget a deleted key, if the copy has nothing beside this state of it, which all replicas hold. Answer: `Durable`.
    ForgetState {
        /// Where.
        place: Place,
        /// Which key.
        key: Key,
        /// The encoded state. Its values may be empty.
        state: Bytes,
    },
}

/// A place in a partition's order: by keyspace, then the key's hash, then key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PagePlace {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The key.
    pub key: Key,
}

/// A key of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageEntry {
    /// Which key.
    pub place: PagePlace,
    /// Its encoded state.
    pub state: Bytes,
}

/// How much of a state is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Want {
    /// The whole state.
    Full,
    /// The hash of its sorted live dots.
    Digest,
}

/// Most nodes of a hash tree that are asked about at once.
pub const NODES_MAX: usize = 256;
/// Most states that a request leaves out.
pub const PRINTS_MAX: usize = 1024;
/// Most operations that one message acknowledges: whoever hears it handles all of them in one step.
pub const DURABLE_ALL_MAX: usize = 256;

/// What a copy answers. Refusals come as [`crate::Refusal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaReply {
    /// The version was minted (or had been, for a retry) in memory; `Durable` or `Held` follows. Not an acknowledgement.
    Minted {
        /// The key's whole state, to be replicated.
        state: Bytes,
        /// The partition's round at the copy.
        gc_generation: GcGeneration,
    },
    /// What was minted or stored is durable.
    Durable,
    /// The key's state; that of a key never seen is the empty state.
    State {
        /// The encoded state.
        state: Bytes,
        /// The partition's round at the copy.
        gc_generation: GcGeneration,
    },
    /// The state's digest.
    Digest {
        /// As [`anser_model::KeyState::digest`].
        digest: u64,
        /// The partition's round at the copy.
        gc_generation: GcGeneration,
    },
    /// A part of a partition.
    Page {
        /// Its keys, in order.
        entries: Vec<PageEntry>,
        /// Whether the partition has more behind the last of them.
        more: bool,
    },
    /// What was minted or stored is in the copy's memory, and its sync has not ended. It acknowledges in a keyspace of
    /// durability `interval` alone, and nobody says it elsewhere.
    Held,
    /// `Durable`, for several operations of one asker's life; since version 2. The envelope names one of them, and the copy of one.
    DurableAll {
        /// Their numbers, at most [`DURABLE_ALL_MAX`].
        seqs: Vec<u64>,
    },
    /// The hashes below nodes of a tree; since version 2, as what follows.
    Nodes {
        /// 64 bits of each child's hash, [`anser_model::merkle::WAY`] for each node, in order; none if they are leaves here.
        children: Vec<u64>,
    },
    /// What a range has.
    Range {
        /// Its keys, in order, but for those that were left out.
        entries: Vec<PageEntry>,
        /// Behind which key it goes on; none if this was all.
        more: Option<Key>,
    },
}

impl PagePlace {
    /// About how many bytes it holds.
    fn bytes(&self) -> usize {
        size_of::<KeyspaceId>() + self.key.as_bytes().len()
    }
}

impl ReplicaRequest {
    /// The partition that it is about.
    pub fn partition(&self) -> PartitionId {
        match self {
            ReplicaRequest::MintVersion { place, .. }
            | ReplicaRequest::StoreState { place, .. }
            | ReplicaRequest::ForgetState { place, .. }
            | ReplicaRequest::ReadState { place, .. } => place.partition,
            ReplicaRequest::ReadPage { partition, .. }
            | ReplicaRequest::ReadNodes { partition, .. }
            | ReplicaRequest::ReadRange { partition, .. } => *partition,
        }
    }

    /// About how many bytes it holds.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ReplicaRequest::MintVersion { key, write, .. } => {
                key.as_bytes().len() + crate::client::body_bytes(&write.body)
            }
            ReplicaRequest::StoreState { key, state, .. }
            | ReplicaRequest::ForgetState { key, state, .. } => key.as_bytes().len() + state.len(),
            ReplicaRequest::ReadState { key, .. } => key.as_bytes().len(),
            ReplicaRequest::ReadPage { after, .. } => after.as_ref().map_or(0, PagePlace::bytes),
            ReplicaRequest::ReadNodes { nodes, .. } => size_of_val(nodes.as_slice()),
            ReplicaRequest::ReadRange { range, except, .. } => range.bytes() + size_of_val(except.as_slice()),
        }
    }
}

impl ReplicaReply {
    /// About how many bytes it holds.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ReplicaReply::Minted { state, .. } | ReplicaReply::State { state, .. } => state.len(),
            ReplicaReply::Durable | ReplicaReply::Held | ReplicaReply::Digest { .. } => 0,
            ReplicaReply::DurableAll { seqs } => size_of_val(seqs.as_slice()),
            ReplicaReply::Nodes { children } => size_of_val(children.as_slice()),
            ReplicaReply::Page { entries, .. } | ReplicaReply::Range { entries, .. } => {
                entries.iter().map(|entry| entry.place.bytes() + entry.state.len()).sum()
            }
        }
    }
}
