//! One record of the ring chain: everything that all nodes must agree on, at one step.
//!
//! Keeps: a record at hand follows its own rules (the module `rules`), wherever it came from. Epochs are steps: that of a partition's
//! row, or of a keyspace, is the step that changed it last. So a message has one number to say by which record it was sent, and
//! copies need not have heard of a record that changed nothing for it.

mod formats;
mod moves;
mod rules;

pub use moves::{Move, Progress};
pub(super) use rules::{CHANGES_MAX, KEYSPACES_MAX};

use super::access::AccessList;
use super::change::ChangeId;
use crate::id::{ClusterId, KeyspaceId, Member, NodeId, PartitionId, RingVersion};
use crate::key::{Key, KeyspaceName};
use crate::ring::Within;
use crate::ring::catalogue::{Compression, Keyspace, Replicas};
use crate::ring::placement::{Placement, PlacementError};
use crate::ring::roster::RosterEntry;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// One decided record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's name, as its certificates say it.
    pub cluster_name: String,
    /// Its place in the chain; the genesis is 1.
    pub step: RingVersion,
    /// Hash of the record before; zeros at the genesis.
    pub prev: [u8; 32],
    /// The step that last changed members or keyspaces.
    pub since: RingVersion,
    /// The members, sorted.
    pub roster: Vec<RosterEntry>,
    /// Who decides the next record.
    pub voters: Vec<Member>,
    /// Nodes that may never come back.
    pub forgotten: Vec<NodeId>,
    /// How many partitions: a power of two.
    pub partitions: u16,
    /// Seed of the hash from keys to partitions.
    pub seed: u64,
    /// Who holds a copy of what. Nodes agree on this table, not on the code that made it.
    pub placement: Placement,
    /// Who shall, if that is not the same.
    pub goal: Option<Placement>,
    /// Copies that are on their way there, by partition; one at a time of each row.
    pub moves: Vec<Move>,
    /// The keyspaces, sorted by id.
    pub keyspaces: Vec<Keyspace>,
    /// The highest id that a keyspace ever had.
    pub last_keyspace: KeyspaceId,
    /// The latest changes that operators asked for, the oldest first: a retry is the same change.
    pub changes: Vec<ChangeId>,
    /// Keys of the context tokens' MACs, the newest first; never empty.
    pub mac_keys: Vec<[u8; 32]>,
    /// Revocations and grants. The derived encoding is format 2, which lacks this field; format 3 appends it.
    #[serde(skip)]
    pub access: AccessList,
}

/// Bytes that are no record, or a record that breaks its own rules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
    /// Of a format version that this build doesn't know.
    #[error("a ring record of format {0}, which this build doesn't know")]
    UnknownFormat(u8),
    /// Not decodable.
    #[error("a malformed ring record")]
    Malformed,
    /// Decodable, but against a rule.
    #[error("a ring record that {0}")]
    Rule(&'static str),
    /// No placement could be made.
    #[error(transparent)]
    Placement(#[from] PlacementError),
}

/// What a cluster is created from.
#[derive(Clone, Debug)]
pub struct Founding {
    /// Its id, drawn at random.
    pub cluster: ClusterId,
    /// Its name.
    pub cluster_name: String,
    /// Its first members.
    pub roster: Vec<RosterEntry>,
    /// A power of two.
    pub partitions: u16,
    /// Drawn at random.
    pub seed: u64,
    /// Drawn at random.
    pub mac_key: [u8; 32],
}

impl Record {
    /// The first record: its placement computed, the keyspace `default` (id 1, 3 replicas a data centre) in it. All
    /// founding members vote.
    pub fn genesis(founding: Founding) -> Result<Record, BadRecord> {
        let mut roster = founding.roster;
        roster.sort_by_key(|entry| entry.member);
        let keyspace = Keyspace::first();
        let profiles = [keyspace.replicas.clone()];
        let record = Record {
            cluster: founding.cluster,
            cluster_name: founding.cluster_name,
            step: RingVersion(1),
            prev: [0; 32],
            since: RingVersion(1),
            voters: roster.iter().map(|entry| entry.member).collect(),
            forgotten: Vec::new(),
            partitions: founding.partitions,
            seed: founding.seed,
            placement: Placement::compute(RingVersion(1), founding.partitions, &profiles, &roster, None)?,
            goal: None,
            moves: Vec::new(),
            last_keyspace: keyspace.id,
            keyspaces: alloc::vec![keyspace],
            changes: Vec::new(),
            mac_keys: alloc::vec![founding.mac_key],
            access: AccessList::default(),
            roster,
        };
        record.check()?;
        Ok(record)
    }

    /// Hash of the encoded record: what the next one's `prev` says.
    pub fn hash(&self) -> [u8; 32] {
        *blake3::hash(&self.encode()).as_bytes()
    }

    /// The partition of a key.
    pub fn partition_of(&self, keyspace: KeyspaceId, key: &Key) -> PartitionId {
        self.place_of(keyspace, key).0
    }

    /// The partition of a key, and where it is within that.
    pub fn place_of(&self, keyspace: KeyspaceId, key: &Key) -> (PartitionId, Within) {
        super::place_of(self.seed, self.partitions, keyspace, key)
    }

    /// A keyspace by its name.
    pub fn keyspace(&self, name: &KeyspaceName) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == *name)
    }

    /// A keyspace by its id.
    pub fn keyspace_by_id(&self, id: KeyspaceId) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.id == id)
    }

    /// The keyspaces whose tables are not compressed.
    pub fn plain_keyspaces(&self) -> BTreeSet<KeyspaceId> {
        let plain = self.keyspaces.iter().filter(|keyspace| keyspace.compression == Compression::Off);
        plain.map(|keyspace| keyspace.id).collect()
    }

    /// The epoch of a keyspace's keys in a partition: the last step that changed who holds them, or what a quorum of them is. None
    /// for an unknown keyspace.
    pub fn epoch(&self, keyspace: KeyspaceId, partition: PartitionId) -> Option<RingVersion> {
        let keyspace = self.keyspace_by_id(keyspace)?;
        Some(self.placement.epoch(&keyspace.replicas, partition)?.max(keyspace.since))
    }

    /// The latest epoch of the keys that a row is for.
    pub fn epoch_of_row(&self, profile: &Replicas, partition: PartitionId) -> RingVersion {
        let keyspaces = self.keyspaces.iter().filter(|keyspace| keyspace.replicas == *profile);
        keyspaces.filter_map(|keyspace| self.epoch(keyspace.id, partition)).max().unwrap_or_default()
    }

    /// The epoch of a partition's rows, whatever the keyspace.
    pub fn epoch_of_rows(&self, partition: PartitionId) -> RingVersion {
        let profiles = self.keyspaces.iter().map(|keyspace| &keyspace.replicas);
        profiles.filter_map(|profile| self.placement.epoch(profile, partition)).max().unwrap_or_default()
    }

    /// The roster's entry of a node.
    pub fn entry(&self, node: &NodeId) -> Option<&RosterEntry> {
        let at = self.roster.binary_search_by(|entry| entry.member.node.cmp(node)).ok()?;
        self.roster.get(at)
    }
}

#[cfg(test)]
mod tests;
