//! The quorum scan: a client asks a coordinator for a page of keys, and the coordinator asks the replicas.
//!
//! Keys are ordered by partition, then by [position](anser_model::ring::KeyPosition). A page never separates
//! keys with the same position, so a position is all that is needed to continue.

use crate::quorum::shown_version::ShownVersion;
use alloc::vec::Vec;
use anser_model::types::operation::{Collection, Entry, Kind, Summary};
use anser_model::{GcGeneration, Key, KeyspaceId, KeyspaceName, Level, NodeId, PartitionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The size of an encoded state above which [`KeySelection::defers_large`] applies.
pub const LARGE_STATE_BYTES: usize = 256 << 10;

/// The keys that a page may contain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySelection {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The partition.
    pub partition: PartitionId,
    /// The position at which the page starts.
    pub first: u32,
    /// The last position that the page may reach.
    pub last: u32,
    /// Selects the keys that start with these bytes.
    pub prefix: Bytes,
    /// Whether values are wanted. If not, replicas send states with empty values.
    pub has_values: bool,
    /// Whether the page ends before a state over [`LARGE_STATE_BYTES`], even if that leaves it at `first`.
    /// This bounds the memory of a client that prefetches pages.
    pub defers_large: bool,
}

/// A client's request for one page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The keyspace's name, by which grants are checked. It must have the ID in `keys`: a keyspace that was
    /// dropped and created again has another key order.
    pub keyspace: KeyspaceName,
    /// The keys to read.
    pub keys: KeySelection,
    /// The consistency level; `None` for the keyspace's default for reads. A linearizable keyspace ignores
    /// it and `all_reachable`, and reads a majority.
    pub level: Option<Level>,
    /// Whether to read every reachable intact replica, instead of only as many as the level requires.
    pub all_reachable: bool,
    /// Whether keys are returned with their types: as [`KeyContent::Kind`] instead of `Omitted`, and
    /// collections as [`KeyContent::Collection`] instead of their rendering.
    pub is_typed: bool,
}

/// A page that met its consistency level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanReply {
    /// The keys that have a value, in order. May be empty although more keys follow.
    pub entries: Vec<ScannedKey>,
    /// The position at which the next page starts; `None` if this page reached [`KeySelection::last`].
    pub next: Option<u32>,
    /// With [`ScanRequest::all_reachable`], the replicas that were not read.
    pub unread: Vec<NodeId>,
}

/// One key of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScannedKey {
    /// The key's position in its partition.
    pub position: u32,
    /// The key.
    pub key: Key,
    /// The key's content.
    pub content: KeyContent,
}

/// The content of a scanned key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyContent {
    /// The request asked for no values.
    Omitted,
    /// The key's value, or several siblings. In a linearizable keyspace, the one version's dot has the
    /// revision, as in the reply to a get.
    Values(Vec<ShownVersion>),
    /// The key's type, for a typed request without values.
    Kind(Kind),
    /// A map, set, sorted set or list as commands see it, for a typed request with values. Strings and
    /// counters are `Values`.
    Collection(Entry),
    /// Like `Collection`, for a key that was created concurrently with several types.
    Clash {
        /// The collection that commands see.
        entry: Entry,
        /// The collections that it hides.
        collections: Vec<Collection>,
        /// The strings that it hides.
        strings: Vec<ShownVersion>,
    },
    /// Like `Collection`, for one that is too large for a reply. Needs [`crate::Capability::Pages`].
    Large(Summary),
}

/// A coordinator's request for one replica's part of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKeys {
    /// The keys to list.
    pub keys: KeySelection,
    /// The GC generation in which all replicas of the page are read.
    pub gc_generation: GcGeneration,
    /// The keys whose states are sent with their fingerprints.
    pub states: WantedStates,
}

/// The states that a replica includes in a [`KeyListing`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantedStates {
    /// Only fingerprints are wanted.
    None,
    /// All states except those with these sorted fingerprints, which the coordinator already has.
    Except(Vec<KeyFingerprint>),
}

/// Identifies a key and its live versions. Sorts by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyFingerprint {
    /// The key's position in its partition.
    pub position: u32,
    /// The low 64 bits of the key's [fingerprint](anser_model::merkle::Fingerprint).
    pub hash: u64,
}

/// One replica's part of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyListing {
    /// Every selected key before `next`, in order, including deleted and expired ones.
    pub entries: Vec<ListedKey>,
    /// The first position that is not listed; `None` if the listing reached [`KeySelection::last`].
    pub next: Option<u32>,
    /// The replica's [ballot owner](anser_model::state::register::Ballot::owner), which changes when it loses
    /// data.
    pub owner: u64,
}

/// One key of a [`KeyListing`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedKey {
    /// The key's position and fingerprint.
    pub fingerprint: KeyFingerprint,
    /// The key and its encoded state, if they were wanted.
    pub state: Option<(Key, Bytes)>,
}

impl ScanReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.entries.iter().map(ScannedKey::payload_bytes).sum()
    }
}

impl ScannedKey {
    /// The approximate payload size.
    pub fn payload_bytes(&self) -> usize {
        size_of::<u32>() + self.key.as_bytes().len() + self.content.payload_bytes()
    }
}

impl KeyContent {
    /// The approximate payload size.
    pub fn payload_bytes(&self) -> usize {
        match self {
            KeyContent::Omitted | KeyContent::Kind(_) | KeyContent::Large(_) => 0,
            KeyContent::Collection(entry) => entry.value.payload_bytes(),
            KeyContent::Values(versions) => versions_bytes(versions),
            KeyContent::Clash { entry, collections, strings } => {
                let hidden_bytes: usize = collections.iter().map(Collection::payload_bytes).sum();
                entry.value.payload_bytes() + hidden_bytes + versions_bytes(strings)
            }
        }
    }
}

fn versions_bytes(versions: &[ShownVersion]) -> usize {
    versions.iter().map(|version| size_of::<ShownVersion>() + version.value.len()).sum()
}

impl ListKeys {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.keys.prefix.len() + self.states.payload_bytes()
    }
}

impl WantedStates {
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            WantedStates::None => 0,
            WantedStates::Except(known) => size_of_val(known.as_slice()),
        }
    }
}

impl KeyListing {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let states = self.entries.iter().filter_map(|entry| entry.state.as_ref());
        let state_bytes: usize = states.map(|(key, state)| key.as_bytes().len() + state.len()).sum();
        self.entries.len() * size_of::<KeyFingerprint>() + state_bytes
    }
}
