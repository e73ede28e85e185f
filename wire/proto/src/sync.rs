//! The conversation by which copies become equal: syncers compare the hash trees of what their nodes hold, and have their own copies
//! read from the other's what differs. Since version 2.
//!
//! Keeps: syncers see hashes only. States go from replica to replica ([`crate::replicate`]).

use alloc::vec::Vec;
use anser_model::{GcGeneration, Hlc, Key, KeyspaceId, NodeId, PartitionId, RingVersion};
use serde::{Deserialize, Serialize};

/// Most trees that are compared by one message: with more, other partitions wait for the next one.
pub const ROOTS_MAX: usize = 4096;
/// Most trees that a shard is asked to drop at once: it answers nobody meanwhile.
pub const DROPS_MAX: usize = 512;
/// Least interval between two [`SyncReply::PageInTransit`] notices for one page.
pub const PAGE_NOTICE_INTERVAL_MS: u64 = 500;

/// A hash tree: that of a keyspace's keys in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TreeName {
    /// The partition.
    pub partition: PartitionId,
    /// The keyspace.
    pub keyspace: KeyspaceId,
}

/// What is asked of a syncer, or by one of its own node's copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncRequest {
    /// Which of these trees are others at your node? Answer: `Differ`.
    CompareRoots {
        /// Trees that both nodes hold, with 64 bits of each one's root; at most [`ROOTS_MAX`].
        roots: Vec<(TreeName, u64)>,
    },
    /// Read from another node's copy what this one lacks of a tree. A syncer says so to the copies of its own node alone; a hint store
    /// to others' copies, of its own node's. Answer: `CaughtUp`.
    CatchUp {
        /// Which tree.
        tree: TreeName,
        /// Whose copy.
        with: NodeId,
    },
    /// Refuse what is older than this from now on. To a syncer, for all of its node, or to one of its own node's shards. Answer: `Fenced`.
    Fence {
        /// What was read or minted in an earlier round.
        gc_generation: GcGeneration,
        /// Writes first tried at or before it; as far as the node's clock allows.
        floor: Hlc,
    },
    /// Your folder was empty, and another took its place: begin with this, which a member told. Only to a shard of the syncer's own node.
    /// Answer: `Fenced`.
    BeginAnew {
        /// Well above what was told: the lost folder may have heard of more.
        gc_generation: GcGeneration,
        /// Writes first tried at or before it are refused.
        floor: Hlc,
    },
    /// Make sure that all replicas hold what was deleted by then. Only to a shard of the syncer's own node, as what follows. Answer:
    /// `Held`.
    Hold {
        /// By when.
        floor: Hlc,
    },
    /// Have all replicas forget that. Answer: `Forgotten`.
    Forget {
        /// The round that every member is in by now.
        gc_generation: GcGeneration,
    },
    /// Drop what is held for other nodes, which have all of it. Only to a shard of the hint store's own node. Answer: `Dropped`.
    DropHinted {
        /// Which trees, each with the log position that last changed it when they were read; at most [`DROPS_MAX`]. What was changed since
        /// stays.
        trees: Vec<(TreeName, u64)>,
    },
}

/// Its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncReply {
    /// These are others.
    Differ {
        /// A part of those that were named.
        trees: Vec<TreeName>,
    },
    /// All that differed was read, and is durable here.
    CaughtUp {
        /// How many keys this copy lacked, or had less of.
        keys: u64,
        /// Bytes of keys and states that were read for them.
        bytes: u64,
    },
    /// So it is, durably.
    Fenced {
        /// The round.
        gc_generation: GcGeneration,
        /// The floor.
        floor: Hlc,
        /// Another number for each start, rebuild and loss of what is fenced.
        generation: u64,
        /// The step of the ring that it is at.
        since: RingVersion,
    },
    /// All replicas hold them.
    Held {
        /// How many keys.
        keys: u64,
        /// The round that this shard was in then.
        gc_generation: GcGeneration,
    },
    /// They are forgotten.
    Forgotten {
        /// How many keys.
        keys: u64,
    },
    /// What had not changed is gone, durably.
    Dropped,
    /// The page that answers this operation is queued or in flight on a link that makes progress: keep waiting. Sent by the
    /// source's network, with [`crate::Capability::TransferProgress`].
    PageInTransit,
    /// Answers `PageInTransit` if the requester has abandoned the page. The source's network stops sending it.
    PageCancelled,
}

/// A range of a keyspace's keys in a partition, by place: from one key's hash to another's, within it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The first place ([`anser_model::ring::Within`]).
    pub from: u32,
    /// The last one.
    pub to: u32,
    /// Only what comes behind this key, if there is one.
    pub after: Option<Key>,
    /// Only up to this key, if there is one.
    pub until: Option<Key>,
}

impl KeyRange {
    /// About how many bytes it holds.
    pub fn bytes(&self) -> usize {
        let key = |key: &Option<Key>| key.as_ref().map_or(0, |key| key.as_bytes().len());
        size_of::<KeyRange>() + key(&self.after) + key(&self.until)
    }
}

impl SyncRequest {
    /// About how many bytes it holds.
    pub fn payload_bytes(&self) -> usize {
        match self {
            SyncRequest::CompareRoots { roots: trees } | SyncRequest::DropHinted { trees } => {
                size_of_val(trees.as_slice())
            }
            SyncRequest::CatchUp { .. }
            | SyncRequest::Fence { .. }
            | SyncRequest::BeginAnew { .. }
            | SyncRequest::Hold { .. }
            | SyncRequest::Forget { .. } => 0,
        }
    }
}
