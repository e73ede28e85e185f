//! The memtable's data structures: its entries, its map, and the frozen form that is flushed to SSTables.
//!
//! They live in this crate because a flush request carries a frozen memtable. The active memtable, with its
//! size accounting, is in `anser-storage`.

mod bucket;
mod key;
mod map;
mod prefix_set;

use crate::lsn::{FeedHorizons, Lsn};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_model::KeyspaceId;
use anser_model::merkle::{Fingerprint, HashSum, TreeId};
use bytes::Bytes;
pub use key::MemtableKey;
pub use map::{MemtableIter, MemtableMap};

/// The fingerprint and size of a key state that a newer state supersedes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Superseded {
    /// The state's fingerprint in its Merkle tree.
    pub fingerprint: Fingerprint,
    /// The state's encoded length.
    pub bytes: u32,
}

impl Superseded {
    /// The key had no previous state.
    pub const NOTHING: Superseded = Superseded { fingerprint: Fingerprint::NONE, bytes: 0 };

    /// Describes an encoded state with the given fingerprint.
    pub fn of(state: &[u8], fingerprint: Fingerprint) -> Superseded {
        Superseded::sized(state.len(), fingerprint)
    }

    /// Describes a state with the given encoded length and fingerprint.
    pub fn sized(state_bytes: usize, fingerprint: Fingerprint) -> Superseded {
        Superseded { fingerprint, bytes: u32::try_from(state_bytes).unwrap_or(u32::MAX) }
    }
}

/// A memtable's entry for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemtableEntry {
    /// The key's complete encoded state.
    pub state: Bytes,
    /// The LSN of the last change.
    pub lsn: Lsn,
    /// The state's fingerprint in its Merkle tree.
    pub fingerprint: Fingerprint,
    /// The key's state in SSTables and frozen memtables, which this entry supersedes.
    pub replaces: Superseded,
}

impl MemtableEntry {
    /// The Merkle tree delta that flushing this entry adds to the SSTables.
    pub fn change(&self) -> HashSum {
        HashSum::change(self.replaces.fingerprint, self.fingerprint)
    }
}

/// The depth of each Merkle tree.
pub type Depths = BTreeMap<TreeId, u8>;

/// Decides which states a flush writes to a value table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Separation {
    /// A state whose encoded values take at most this many bytes stays in the SSTable.
    pub inline_bytes_max: usize,
    /// So do the larger states, if they total less than this.
    pub table_bytes_min: usize,
}

impl Default for Separation {
    /// Not lower: at 1 kB, the second read makes gets slower, and puts gain nothing.
    fn default() -> Separation {
        Separation { inline_bytes_max: 4 << 10, table_bytes_min: 1 << 20 }
    }
}

/// The density of an SSTable's block index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableIndexes {
    /// The blocks have their usual size.
    #[default]
    Dense,
    /// The blocks are four times as large.
    Sparse,
}

/// An immutable memtable that awaits its flush.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FrozenMemtable {
    /// The keys and their states.
    pub entries: MemtableMap,
    /// The depth at which the SSTables record each Merkle tree's deltas; 0 for trees not listed.
    pub depths: Depths,
    /// The indexes that the SSTables get.
    pub indexes: TableIndexes,
    /// Keyspaces whose blocks are not compressed.
    pub plain: UncompressedKeyspaces,
    /// Selects the states that go to a value table.
    pub separation: Separation,
    /// The keyspaces whose entries keep their LSNs.
    pub feeds: FeedHorizons,
}

impl FrozenMemtable {
    /// The LSN that an entry of a keyspace gets in its SSTable.
    pub fn stored_lsn(&self, keyspace: KeyspaceId, entry: &MemtableEntry) -> Lsn {
        if self.feeds.contains_key(&keyspace) { entry.lsn } else { Lsn::NONE }
    }
}

/// Keyspaces whose blocks are stored uncompressed; see
/// [`Compression::Off`](anser_model::ring::Compression::Off).
pub type UncompressedKeyspaces = Arc<BTreeSet<KeyspaceId>>;

impl FromIterator<(MemtableKey, MemtableEntry)> for FrozenMemtable {
    fn from_iter<I: IntoIterator<Item = (MemtableKey, MemtableEntry)>>(entries: I) -> FrozenMemtable {
        FrozenMemtable { entries: entries.into_iter().collect(), ..FrozenMemtable::default() }
    }
}
