//! Requests to replicas: minting, storing and reading for coordinators, and paged reads for repair and
//! rebuild.
//!
//! A key state is encoded once, by the minting replica, and travels as those bytes (see
//! [`anser_model::KeyState`]). The complete state is sent, not just the new version, because a replica that
//! missed a write would otherwise keep the versions that it superseded. Every write therefore also repairs
//! its key.

use crate::consensus::register::{RegisterReply, RegisterRequest};
use crate::feed::changes::{ChangeListing, ListChanges, LookUpChanges, PollShard, ShardChanges};
use crate::queries::pin::{PinReply, PinRequest};
use crate::queries::range::{ListRange, ListingWithResume, RangeListing};
use crate::queries::scan::{KeyListing, ListKeys};
use crate::queries::watch::{Arm, Follow, JournalExcerpt};
pub use crate::quorum::key_location::KeyLocation;
pub use crate::quorum::key_set::{KEY_HASHES_MAX, KeySet};
use crate::quorum::sync::KeyRange;
use crate::types::update::{AdoptMint, Applied, ApplyCommands};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::state::{Write, body_bytes};
use anser_model::{Context, GcGeneration, Hlc, Key, KeyspaceId, PartitionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request to a replica, from a coordinator or another replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Mints a version. Sent only to a replica on the coordinator's own node. Replies: `Minted` immediately,
    /// or once durable if the state has cells (I-45); then `Durable` or `InMemory`.
    MintVersion {
        /// The key's location.
        place: KeyLocation,
        /// The key to write.
        key: Key,
        /// The write to mint.
        write: Box<Write>,
    },
    /// Merges a state into the replica's and stores the result. Reply: `Durable`, `InMemory` or `Hidden`.
    StoreState {
        /// The key's location.
        place: KeyLocation,
        /// The key to update.
        key: Key,
        /// The encoded state.
        state: Bytes,
    },
    /// Reads a key's state. Reply: `State` or `Digest`, once that state is durable on this replica, or
    /// immediately with durability `interval`.
    ReadState {
        /// The key's location.
        place: KeyLocation,
        /// The key to read.
        key: Key,
        /// Whether to return the state or its digest.
        want: ReadMode,
    },
    /// Reads the next page of a partition, in key order. Sent only by a replica that is being rebuilt. Reply:
    /// `Page`, once its states are durable on this replica.
    ReadPage {
        /// The partition. The pages cover all its keyspaces.
        partition: PartitionId,
        /// The partition's GC generation on the requester.
        gc_generation: GcGeneration,
        /// The last key of the previous page; `None` for the first page.
        after: Option<PageKey>,
    },
    /// Reads the hashes of the children of some Merkle tree nodes. Reply: `Nodes`.
    ReadNodes {
        /// The tree's partition.
        partition: PartitionId,
        /// The partition's GC generation on the requester.
        gc_generation: GcGeneration,
        /// The tree's keyspace.
        keyspace: KeyspaceId,
        /// The level of the nodes. The root is at level 0.
        level: u8,
        /// The indices of the nodes on that level; at most [`NODES_MAX`].
        nodes: Vec<u32>,
    },
    /// Reads the states in a key range that the requester lacks. Reply: `Range`, once its states are durable
    /// on this replica.
    ReadRange {
        /// The partition.
        partition: PartitionId,
        /// The partition's GC generation on the requester.
        gc_generation: GcGeneration,
        /// The keys to read.
        range: Box<KeyRange>,
        /// The low 64 bits of the requester's [fingerprints](anser_model::merkle::Fingerprint) in the range,
        /// in key order. States that match one are omitted. At most [`FINGERPRINTS_MAX`].
        except: Vec<u64>,
    },
    /// Purges a deleted or expired key for tombstone GC, unless the replica has a version that is not in
    /// `state`. All replicas are known to hold that state. Reply: `Durable`.
    PurgeState {
        /// The key's location.
        place: KeyLocation,
        /// The key to purge.
        key: Key,
        /// The encoded state. Its values may be empty.
        state: Bytes,
    },
    /// Lists keys for a quorum scan. Reply: `Keys`, once its states are durable on this replica.
    ListKeys(Box<ListKeys>),
    /// A step of consensus on a key of a linearizable keyspace. Reply: `Register`.
    Register(Box<RegisterRequest>),
    /// Executes a batch of updates. Sent only to a replica on the coordinator's own node. Reply: `Applied`.
    ApplyCommands(Box<ApplyCommands>),
    /// Like `ListKeys`, in a grouped keyspace. Reply: `Listed` or `ListedWithResume`.
    ListRange(Box<ListRange>),
    /// Registers a waiter for a watch. Replies: `Armed`, and later at most one `Changed`.
    Arm(Box<Arm>),
    /// Like `ReadPage`, for the part of a partition that the requester has lost to corruption. Reply: `Page`
    /// or `PartialPage`.
    ReadSpan {
        /// The partition's GC generation on the requester.
        gc_generation: GcGeneration,
        /// The keys that remain to be read.
        span: Box<KeySpan>,
    },
    /// Takes, reads or ends a pin of a snapshot. Reply: `Pin` or `Listed`.
    Pin(Box<PinRequest>),
    /// Like `Arm`, for a range. Replies: `Journal`, and later at most one `Changed`.
    Follow(Box<Follow>),
    /// Like `ReadSpan`, from protocol 6. Sent by a replica with a hole. Reply: `HolePage`.
    ReadHole(Box<ReadHole>),
    /// Like `MintVersion`, for the first attempt of a `Set` from another node's coordinator. It is never sent
    /// twice.
    MintRemote {
        /// The key's location.
        place: KeyLocation,
        /// The key to write.
        key: Key,
        /// The write to mint, which must be [ordered](anser_model::state::Supersedes::Ordered).
        write: Box<Write>,
        /// Whether the coordinator has not read this replica. If the key then has cells, or a timestamp that
        /// is not older, nothing is minted, and the reply is `Stamp`.
        is_unread: bool,
    },
    /// Merges the state of a remote mint. Sent only to a replica on the coordinator's own node. Replies: as
    /// to `MintVersion`.
    AdoptMint(Box<AdoptMint>),
    /// A coordinator's poll for a change feed. Reply: `Polled`.
    PollShard(Box<PollShard>),
    /// Like `ListRange`, for a change feed. Reply: `Changes`, or `Pin` if the pin has ended.
    ListChanges(Box<ListChanges>),
    /// Reads single keys for a change feed. Reply: as to `ListChanges`.
    LookUpChanges(Box<LookUpChanges>),
    /// Removes entries from a key's context, for tombstone GC. Reply: `Durable`.
    TrimContext {
        /// The key's location.
        place: KeyLocation,
        /// The key to trim.
        key: Key,
        /// The entries to remove. No copy of a version that they cover is left.
        extinct: Context,
    },
}

/// A request for the next page of the keys that a replica has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadHole {
    /// The partition's GC generation on the requester.
    pub gc_generation: GcGeneration,
    /// The part of the hole that remains to be read.
    pub span: KeySpan,
    /// The wanted keys of that span.
    pub keys: KeySet,
    /// Whether an operator has accepted their loss. The replica then sends everything that it can read of
    /// them, even if it is lost itself or hides the entries.
    pub is_loss_accepted: bool,
}

/// One page of the keys that a [`ReadHole`] asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolePage {
    /// The keys and their states, in order. After an accepted loss, a key may have several.
    pub entries: Vec<PageEntry>,
    /// The key after which the next page starts; `None` if this is the last.
    pub more: Option<PageKey>,
    /// The wanted keys that may lie in the replica's own holes. It is no source for those that it omits.
    pub lacking: KeySet,
}

/// Consecutive keys of a partition, in any of its keyspaces.
///
/// The bounds are compared with the keys in their stored form: partition, keyspace and hash position, all big
/// endian, followed by the key. They need not be keys themselves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeySpan {
    /// The partition.
    pub partition: PartitionId,
    /// The inclusive lower bound.
    pub from: Bytes,
    /// The exclusive upper bound.
    pub to: Bytes,
}

/// A key with its keyspace. A partition is ordered by keyspace, then key hash, then key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageKey {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The key.
    pub key: Key,
}

/// One key and its state in a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageEntry {
    /// The key and its keyspace.
    pub place: PageKey,
    /// The encoded state.
    pub state: Bytes,
}

/// The form in which a read returns a key state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadMode {
    /// The complete state.
    Full,
    /// Only the [digest](anser_model::KeyState::digest).
    Digest,
    /// Only the newest timestamp. The reply is `Stamp`, which does not wait for durability.
    Stamp,
}

/// Maximum number of Merkle tree nodes in one request.
pub const NODES_MAX: usize = 256;
/// Maximum number of fingerprints in one request.
pub const FINGERPRINTS_MAX: usize = 1024;
/// Maximum number of operations that one message acknowledges, since the receiver handles them all in one
/// step.
pub const DURABLE_ALL_MAX: usize = 256;

/// A replica's reply. A request that is not executed gets a [`crate::Refusal`] instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaReply {
    /// The version was minted in memory, now or by an earlier attempt. This is not an acknowledgement:
    /// `Durable` or `InMemory` follows.
    Minted {
        /// The key's complete encoded state, to be replicated.
        state: Bytes,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// The minted or stored state is durable.
    Durable,
    /// The key's state, which is empty for an unknown key.
    State {
        /// The encoded state.
        state: Bytes,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// The digest of the key's state.
    Digest {
        /// See [`anser_model::KeyState::digest`].
        digest: u64,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// One page of a partition.
    Page {
        /// The keys and their states, in order.
        entries: Vec<PageEntry>,
        /// Whether more keys follow.
        more: bool,
    },
    /// The minted or stored state is in memory, and not yet synced. Sent, and counted as an acknowledgement,
    /// only with durability `interval`.
    InMemory,
    /// `Durable` for several operations of one actor generation. The envelope names one of these operations,
    /// and its replica.
    DurableAll {
        /// The operations' sequence numbers; at most [`DURABLE_ALL_MAX`].
        seqs: Vec<u64>,
    },
    /// The hashes of the children of Merkle tree nodes.
    Nodes {
        /// The low 64 bits of each child's hash, [`anser_model::merkle::FAN_OUT`] per node, in order. Empty
        /// if the nodes are leaves on this replica.
        children: Vec<u64>,
    },
    /// One page of a key range.
    Range {
        /// The keys and their states, in order, without those that the requester already has.
        entries: Vec<PageEntry>,
        /// The key after which the range continues; `None` if it is complete.
        more: Option<Key>,
    },
    /// A replica's part of a page of a quorum scan.
    Keys(KeyListing),
    /// The reply to a step of consensus.
    Register(RegisterReply),
    /// The result of a batch of updates.
    Applied(Box<Applied>),
    /// The facts that a blind put needs in order to replace the key's state.
    Stamp {
        /// See [`anser_model::KeyState::newest`].
        newest: Hlc,
        /// Whether the state has cells.
        has_cells: bool,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// A replica's part of a page of a grouped keyspace.
    Listed(Box<RangeListing>),
    /// The waiter is registered.
    Armed,
    /// A key that the waiter selects has changed. The waiter is removed.
    Changed,
    /// Instead of `Page` or `Range`, if the replica has lost some keys of the page to corruption. It has the
    /// other keys, but the requester must not count the replica as read.
    PartialPage {
        /// The keys outside the replica's holes and their states, in order.
        entries: Vec<PageEntry>,
        /// The key after which the next page starts; `None` if this is the last.
        more: Option<PageKey>,
    },
    /// The reply to a request about a pin.
    Pin(PinReply),
    /// Like `Armed`, with the keys that have changed.
    Journal(Box<JournalExcerpt>),
    /// One page of the keys of the requester's hole.
    HolePage(Box<HolePage>),
    /// A shard's checkpoint and changed replicas.
    Polled(Box<ShardChanges>),
    /// A replica's part of a page of a change feed.
    Changes(Box<ChangeListing>),
    /// Instead of `Durable`, from protocol 7: the key has a timestamp from a wrong clock, which the stored
    /// state's minter has missed. That timestamp may hide the minted write.
    Hidden,
    /// Instead of `Listed`, from protocol 7: the page of a range query starts with dead keys.
    ListedWithResume(Box<ListingWithResume>),
}

impl PageKey {
    /// The approximate payload size.
    fn bytes(&self) -> usize {
        size_of::<KeyspaceId>() + self.key.as_bytes().len()
    }
}

impl ReplicaRequest {
    /// The partition that the request refers to.
    pub fn partition(&self) -> PartitionId {
        match self {
            ReplicaRequest::MintVersion { place, .. }
            | ReplicaRequest::MintRemote { place, .. }
            | ReplicaRequest::StoreState { place, .. }
            | ReplicaRequest::PurgeState { place, .. }
            | ReplicaRequest::TrimContext { place, .. }
            | ReplicaRequest::ReadState { place, .. } => place.partition,
            ReplicaRequest::ReadPage { partition, .. }
            | ReplicaRequest::ReadNodes { partition, .. }
            | ReplicaRequest::ReadRange { partition, .. } => *partition,
            ReplicaRequest::ListKeys(request) => request.keys.partition,
            ReplicaRequest::ListRange(request) => request.list.keys.partition,
            ReplicaRequest::Arm(request) => request.partition,
            ReplicaRequest::Follow(request) => request.arm.partition,
            ReplicaRequest::ReadSpan { span, .. } => span.partition,
            ReplicaRequest::ReadHole(request) => request.span.partition,
            ReplicaRequest::Pin(request) => request.partition,
            ReplicaRequest::PollShard(request) => request.partition,
            ReplicaRequest::ListChanges(request) => request.list.keys.partition,
            ReplicaRequest::LookUpChanges(request) => request.partition,
            ReplicaRequest::Register(request) => request.place.partition,
            ReplicaRequest::ApplyCommands(request) => request.place.partition,
            ReplicaRequest::AdoptMint(request) => request.place.partition,
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ReplicaRequest::MintVersion { key, write, .. }
            | ReplicaRequest::MintRemote { key, write, .. } => key.as_bytes().len() + body_bytes(&write.body),
            ReplicaRequest::StoreState { key, state, .. } | ReplicaRequest::PurgeState { key, state, .. } => {
                key.as_bytes().len() + state.len()
            }
            ReplicaRequest::TrimContext { key, extinct, .. } => {
                key.as_bytes().len() + size_of_val(extinct.entries())
            }
            ReplicaRequest::ReadState { key, .. } => key.as_bytes().len(),
            ReplicaRequest::ReadPage { after, .. } => after.as_ref().map_or(0, PageKey::bytes),
            ReplicaRequest::ListKeys(request) => request.payload_bytes(),
            ReplicaRequest::ListRange(request) => request.payload_bytes(),
            ReplicaRequest::Arm(request) => request.selection.payload_bytes(),
            ReplicaRequest::Follow(request) => request.arm.selection.payload_bytes(),
            ReplicaRequest::ReadSpan { span, .. } => span.from.len() + span.to.len(),
            ReplicaRequest::ReadHole(request) => {
                request.span.from.len() + request.span.to.len() + request.keys.payload_bytes()
            }
            ReplicaRequest::Pin(request) => request.action.payload_bytes(),
            ReplicaRequest::PollShard(_) => 0,
            ReplicaRequest::ListChanges(request) => request.payload_bytes(),
            ReplicaRequest::LookUpChanges(request) => request.payload_bytes(),
            ReplicaRequest::Register(request) => request.payload_bytes(),
            ReplicaRequest::ApplyCommands(request) => request.payload_bytes(),
            ReplicaRequest::AdoptMint(request) => request.key.as_bytes().len() + request.state.len(),
            ReplicaRequest::ReadNodes { nodes, .. } => size_of_val(nodes.as_slice()),
            ReplicaRequest::ReadRange { range, except, .. } => range.bytes() + size_of_val(except.as_slice()),
        }
    }
}

impl ReplicaReply {
    /// The entries, if this is a page of a transfer.
    pub fn page_entries(&self) -> Option<&[PageEntry]> {
        match self {
            ReplicaReply::Page { entries, .. }
            | ReplicaReply::PartialPage { entries, .. }
            | ReplicaReply::Range { entries, .. } => Some(entries.as_slice()),
            ReplicaReply::HolePage(page) => Some(page.entries.as_slice()),
            _ => None,
        }
    }

    /// Whether `Durable` or `InMemory` follows this reply.
    pub(crate) fn precedes_durable(&self) -> bool {
        match self {
            ReplicaReply::Minted { .. } => true,
            ReplicaReply::Register(reply) => reply.precedes_durable(),
            ReplicaReply::Durable
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::InMemory
            | ReplicaReply::Hidden
            | ReplicaReply::State { .. }
            | ReplicaReply::Digest { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::PartialPage { .. }
            | ReplicaReply::HolePage(_)
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Keys(_)
            | ReplicaReply::Listed(_)
            | ReplicaReply::ListedWithResume(_)
            | ReplicaReply::Armed
            | ReplicaReply::Journal(_)
            | ReplicaReply::Changed
            | ReplicaReply::Applied(_)
            | ReplicaReply::Pin(_)
            | ReplicaReply::Polled(_)
            | ReplicaReply::Changes(_)
            | ReplicaReply::Stamp { .. }
            | ReplicaReply::Range { .. } => false,
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ReplicaReply::Minted { state, .. } | ReplicaReply::State { state, .. } => state.len(),
            ReplicaReply::Durable
            | ReplicaReply::InMemory
            | ReplicaReply::Hidden
            | ReplicaReply::Digest { .. }
            | ReplicaReply::Armed
            | ReplicaReply::Changed
            | ReplicaReply::Stamp { .. } => 0,
            ReplicaReply::Applied(applied) => applied.payload_bytes(),
            ReplicaReply::DurableAll { seqs } => size_of_val(seqs.as_slice()),
            ReplicaReply::Keys(listing) => listing.payload_bytes(),
            ReplicaReply::Listed(listing) => listing.payload_bytes(),
            ReplicaReply::ListedWithResume(listing) => listing.payload_bytes(),
            ReplicaReply::Journal(excerpt) => excerpt.payload_bytes(),
            ReplicaReply::Register(reply) => reply.payload_bytes(),
            ReplicaReply::Pin(reply) => reply.payload_bytes(),
            ReplicaReply::Polled(polled) => size_of_val(polled.replicas.as_slice()),
            ReplicaReply::Changes(listing) => listing.payload_bytes(),
            ReplicaReply::Nodes { children } => size_of_val(children.as_slice()),
            ReplicaReply::Page { entries, .. }
            | ReplicaReply::PartialPage { entries, .. }
            | ReplicaReply::Range { entries, .. } => entries_bytes(entries),
            ReplicaReply::HolePage(page) => entries_bytes(&page.entries) + page.lacking.payload_bytes(),
        }
    }
}

fn entries_bytes(entries: &[PageEntry]) -> usize {
    entries.iter().map(|entry| entry.place.bytes() + entry.state.len()).sum()
}
