//! The ring record: all metadata that the nodes must agree on, at one ring version.
//!
//! An epoch is the last ring version that changed a replica set or a keyspace's quorum rules, or that
//! excluded a member. A request therefore needs only one number to identify the topology that it assumes, and
//! a replica can serve it without knowing about records that did not affect the key.
//!
//! Invariant: every record, whether computed or decoded, has passed [`Record::check`].

mod formats;
mod moves;
mod validation;

pub use moves::{Move, MoveProgress};
pub use validation::CHANGES_MAX;
pub(super) use validation::KEYSPACES_MAX;

use super::access::AccessList;
use super::events::ClusterEvent;
use super::join_policy::JoinPolicy;
use super::maintenance::MaintenanceWindow;
use super::options::KeyspaceOptions;
use super::standings::Confirmations;
use crate::group::leading_group;
use crate::id::{ClusterId, KeyspaceId, Member, NodeId, PartitionId, RingVersion};
use crate::key::{Key, KeyspaceName};
use crate::name::DcName;
use crate::ring::KeyPosition;
use crate::ring::catalogue::{Compression, Keyspace, Replicas};
use crate::ring::placement::{Placement, PlacementError};
use crate::ring::roster::RosterEntry;
use crate::types::pages::page_partition;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The cluster metadata at one ring version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The cluster's name, as it appears in certificates.
    pub cluster_name: String,
    /// The ring version. The first record, called the *genesis*, has version 1.
    pub ring_version: RingVersion,
    /// The hash of the previous record; all zeros in the genesis.
    pub prev: [u8; 32],
    /// The ring version that last changed members or keyspaces.
    pub since: RingVersion,
    /// The members, sorted by node ID.
    pub roster: Vec<RosterEntry>,
    /// The members that decide the next record, sorted.
    pub voters: Vec<Member>,
    /// The permanently removed nodes, sorted.
    pub removed: Vec<NodeId>,
    /// The number of partitions, a power of two.
    pub partitions: u16,
    /// The seed of the key hash.
    pub seed: u64,
    /// The current replica sets.
    pub placement: Placement,
    /// The target placement, while rebalancing is in progress.
    pub target: Option<Placement>,
    /// The moves in flight, sorted by partition; at most one per replica set.
    pub moves: Vec<Move>,
    /// The keyspaces, sorted by ID.
    pub keyspaces: Vec<Keyspace>,
    /// The highest keyspace ID ever assigned.
    pub last_keyspace: KeyspaceId,
    /// The IDs of the most recent changes, oldest first, which make retries idempotent.
    pub changes: Vec<ChangeId>,
    /// The MAC keys for context tokens, newest first. Never empty.
    pub mac_keys: Vec<[u8; 32]>,
    /// Revocations and grants. The derived encoding is format 2, which lacks this field; format 3 appends it.
    #[serde(skip)]
    pub access: AccessList,
    /// The IDs of the linearizable keyspaces. Format 4 appends them to the fields of format 3.
    #[serde(skip)]
    pub linearizable: BTreeSet<KeyspaceId>,
    /// The IDs of the [grouped](crate::group) keyspaces. Format 5 appends them to the fields of format 4.
    #[serde(skip)]
    pub grouped: BTreeSet<KeyspaceId>,
    /// When members were replaced, as Unix time in milliseconds. A member that was replaced before protocol 5
    /// may have no time. Format 6 appends them to the fields of format 5.
    #[serde(skip)]
    pub replaced_at_ms: BTreeMap<NodeId, u64>,
    /// The data centres that nodes may join by themselves. Format 7 appends them to the fields of format 6.
    #[serde(skip)]
    pub join_policies: BTreeMap<DcName, JoinPolicy>,
    /// The excluded members, and those that have yet to confirm that. Format 8 appends them to the fields of
    /// format 7.
    #[serde(skip)]
    pub confirmations: Confirmations,
    /// The latest changes of the cluster, oldest first. Format 9 appends them to the fields of format 8.
    #[serde(skip)]
    pub events: Vec<ClusterEvent>,
    /// The window in which no member is replaced or removed automatically. It follows the events in format 9.
    #[serde(skip)]
    pub maintenance: Option<MaintenanceWindow>,
    /// The keyspaces with a change feed, and its retention in milliseconds. Format 10 appends them to the
    /// fields of format 9.
    #[serde(skip)]
    pub feeds: BTreeMap<KeyspaceId, u64>,
    /// The options of the keyspaces that have any besides the defaults. Format 11 appends them to the fields
    /// of format 10.
    #[serde(skip)]
    pub options: BTreeMap<KeyspaceId, KeyspaceOptions>,
}

/// Why a ring record could not be decoded or created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRingRecord {
    /// The format version is unknown to this build.
    #[error("unsupported ring record format {0}")]
    UnknownFormat(u8),
    /// The bytes cannot be decoded.
    #[error("malformed ring record")]
    Malformed,
    /// The record breaks the rule that the text describes.
    #[error("invalid ring record: it {0}")]
    Rule(&'static str),
    /// No placement could be computed.
    #[error(transparent)]
    Placement(#[from] PlacementError),
}

/// Identifies a change. The requester generates it randomly and keeps it across retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChangeId(pub u64);

impl Record {
    /// The BLAKE3 hash of the encoded record, which the next record stores in `prev`.
    pub fn hash(&self) -> [u8; 32] {
        *blake3::hash(&self.encode()).as_bytes()
    }

    /// The record as clients receive it. A key of zeros replaces the MAC keys, since a record needs at least
    /// one. The sections of format 3 and later are private, or have requests of their own. Without them, the
    /// record encodes in format 1 or 2, which 0.2.0 clients read.
    pub fn redacted(&self) -> Record {
        Record {
            mac_keys: alloc::vec![[0; 32]],
            events: Vec::new(),
            maintenance: None,
            feeds: BTreeMap::new(),
            options: BTreeMap::new(),
            access: AccessList::default(),
            linearizable: BTreeSet::new(),
            grouped: BTreeSet::new(),
            confirmations: Confirmations::default(),
            replaced_at_ms: BTreeMap::new(),
            join_policies: BTreeMap::new(),
            ..self.clone()
        }
    }

    /// The partition of a key.
    pub fn partition_of(&self, keyspace: KeyspaceId, key: &Key) -> PartitionId {
        self.position_of(keyspace, key).0
    }

    /// The partition of a key, and its position within that partition.
    pub fn position_of(&self, keyspace: KeyspaceId, key: &Key) -> (PartitionId, KeyPosition) {
        let group = if self.is_grouped(keyspace) { leading_group(key.as_bytes()) } else { None };
        let hashed = group.unwrap_or(key.as_bytes());
        let (partition, position) =
            super::hash::position_of_bytes(self.seed, self.partitions, keyspace, hashed);
        // A page is in the partition of its collection.
        let named = page_partition(key.as_bytes()).filter(|named| named.0 < self.partitions);
        (named.unwrap_or(partition), position)
    }

    /// Looks up a keyspace by name.
    pub fn keyspace(&self, name: &KeyspaceName) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == *name)
    }

    /// Looks up a keyspace by ID.
    pub fn keyspace_by_id(&self, id: KeyspaceId) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.id == id)
    }

    /// The keyspaces whose SSTables are not compressed.
    pub fn uncompressed_keyspaces(&self) -> BTreeSet<KeyspaceId> {
        let plain = self.keyspaces.iter().filter(|keyspace| keyspace.compression == Compression::Off);
        plain.map(|keyspace| keyspace.id).collect()
    }

    /// The epoch of a keyspace's keys in a partition: the last ring version that changed their replica set,
    /// quorum mode or durability. `None` for an unknown keyspace.
    pub fn epoch(&self, keyspace: KeyspaceId, partition: PartitionId) -> Option<RingVersion> {
        let keyspace = self.keyspace_by_id(keyspace)?;
        Some(self.placement.epoch(&keyspace.replicas, partition)?.max(keyspace.since))
    }

    /// The highest epoch in a partition among the keyspaces that have this replication setting.
    pub fn epoch_of_replica_set(&self, profile: &Replicas, partition: PartitionId) -> RingVersion {
        let keyspaces = self.keyspaces.iter().filter(|keyspace| keyspace.replicas == *profile);
        keyspaces.filter_map(|keyspace| self.epoch(keyspace.id, partition)).max().unwrap_or_default()
    }

    /// The last ring version that changed any of a partition's replica sets.
    pub fn partition_epoch(&self, partition: PartitionId) -> RingVersion {
        let profiles = self.keyspaces.iter().map(|keyspace| &keyspace.replicas);
        profiles.filter_map(|profile| self.placement.epoch(profile, partition)).max().unwrap_or_default()
    }

    /// Whether a node was removed permanently.
    pub fn has_removed(&self, node: &NodeId) -> bool {
        self.removed.binary_search(node).is_ok()
    }

    /// Looks up a member by node ID.
    #[inline]
    pub fn entry(&self, node: &NodeId) -> Option<&RosterEntry> {
        /// Up to this size, comparing every ID is quicker than a binary search.
        const SCANNED_MEMBERS_MAX: usize = 24;
        if self.roster.len() <= SCANNED_MEMBERS_MAX {
            return self.roster.iter().find(|entry| entry.member.node == *node);
        }
        let at = self.roster.binary_search_by(|entry| entry.member.node.cmp(node)).ok()?;
        self.roster.get(at)
    }
}

#[cfg(test)]
mod tests;
