//! The memtable's data structures: its entries, its map, and the frozen form that is flushed to SSTables.
//!
//! They live in this crate because a flush request carries a frozen memtable. The active memtable, with its
//! size accounting, is in `anser-storage`.

mod key;
mod map;
mod prefix_set;

use crate::disk::Lsn;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_model::KeyspaceId;
use anser_model::merkle::{Fingerprint, Tally, TreeId};
use bytes::Bytes;
pub use key::MemtableKey;
pub use map::{MemtableIter, MemtableMap};

/// The fingerprint and size of a key state that a newer state supersedes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Voided {
    /// The state's fingerprint in its Merkle tree.
    pub counts: Fingerprint,
    /// The state's encoded length.
    pub bytes: u32,
}

impl Voided {
    /// The key had no previous state.
    pub const NOTHING: Voided = Voided { counts: Fingerprint::NONE, bytes: 0 };

    /// Describes an encoded state with the given fingerprint.
    pub fn of(state: &[u8], counts: Fingerprint) -> Voided {
        Voided { counts, bytes: u32::try_from(state.len()).unwrap_or(u32::MAX) }
    }
}

/// A memtable's entry for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The key's complete encoded state.
    pub state: Bytes,
    /// The LSN of the last change.
    pub lsn: Lsn,
    /// The state's fingerprint in its Merkle tree.
    pub counts: Fingerprint,
    /// The key's state in SSTables and frozen memtables, which this entry supersedes.
    pub replaces: Voided,
}

impl Stored {
    /// The Merkle tree delta that flushing this entry adds to the SSTables.
    pub fn change(&self) -> Tally {
        Tally::change(self.replaces.counts, self.counts)
    }
}

/// The depth of each Merkle tree.
pub type Depths = BTreeMap<TreeId, u8>;

/// An immutable memtable that awaits its flush.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frozen {
    /// The keys and their states.
    pub entries: MemtableMap,
    /// The depth at which the SSTables record each Merkle tree's deltas; 0 for trees not listed.
    pub depths: Depths,
    /// Whether the SSTables get a tombstone index, which releases of protocol 1 cannot read.
    pub indexes_tombstones: bool,
    /// Keyspaces whose blocks are not compressed.
    pub plain: PlainKeyspaces,
}

/// Keyspaces whose blocks are stored uncompressed; see
/// [`Compression::Off`](anser_model::ring::Compression::Off).
pub type PlainKeyspaces = Arc<BTreeSet<KeyspaceId>>;

impl FromIterator<(MemtableKey, Stored)> for Frozen {
    fn from_iter<I: IntoIterator<Item = (MemtableKey, Stored)>>(entries: I) -> Frozen {
        Frozen { entries: entries.into_iter().collect(), ..Frozen::default() }
    }
}
