//! The memtable's data structures: its entries, its map, and the frozen form that is flushed to SSTables.
//!
//! They live in this crate because a flush request carries a frozen memtable. The active memtable, with its
//! size accounting, is in `anser-storage`.

use crate::disk::Lsn;
use crate::entries::Entries;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_model::KeyspaceId;
use anser_model::merkle::{Fingerprint, Tally, TreeId};
use bytes::Bytes;
use core::cmp::Ordering;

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

/// Number of 64-bit words of a key that are stored inline.
const HEAD_WORDS: usize = 4;
const WORD_BYTES: usize = size_of::<u64>();

/// A key that sorts by its bytes. Its first 32 bytes are also stored inline, so that most comparisons avoid
/// the cache miss of following a pointer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Headed {
    /// Big endian, padded with zeros.
    head: [u64; HEAD_WORDS],
    bytes: Bytes,
}

impl Headed {
    /// The complete key.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The first eight bytes, as a number with the same order.
    pub(crate) fn first_word(&self) -> u64 {
        self.head[0]
    }
}

impl Ord for Headed {
    fn cmp(&self, other: &Headed) -> Ordering {
        let (own, others) = (&self.bytes, &other.bytes);
        // If the heads are equal and one key fits in its head, that key is a prefix of the other.
        let is_told = own.len().min(others.len()) <= HEAD_WORDS * WORD_BYTES;
        self.head
            .cmp(&other.head)
            .then_with(|| if is_told { own.len().cmp(&others.len()) } else { own.cmp(others) })
    }
}

impl PartialOrd for Headed {
    fn partial_cmp(&self, other: &Headed) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<Bytes> for Headed {
    fn from(bytes: Bytes) -> Headed {
        let (words, rest) = bytes.as_chunks::<WORD_BYTES>();
        let mut last = [0; WORD_BYTES];
        last.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
        let mut head = [0; HEAD_WORDS];
        for (to, from) in head.iter_mut().zip(words.iter().chain([&last])) {
            *to = u64::from_be_bytes(*from);
        }
        Headed { head, bytes }
    }
}

/// The depth of each Merkle tree.
pub type Depths = BTreeMap<TreeId, u8>;

/// An immutable memtable that awaits its flush.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frozen {
    /// The keys and their states.
    pub entries: Entries,
    /// The depth at which the SSTables record each Merkle tree's deltas; 0 for trees not listed.
    pub depths: Depths,
    /// Whether the SSTables get a tombstone index, which releases of protocol 1 cannot read.
    pub tells_dead: bool,
    /// Keyspaces whose blocks are not compressed.
    pub plain: PlainKeyspaces,
}

/// Keyspaces whose blocks are stored uncompressed; see
/// [`Compression::Off`](anser_model::ring::Compression::Off).
pub type PlainKeyspaces = Arc<BTreeSet<KeyspaceId>>;

impl FromIterator<(Headed, Stored)> for Frozen {
    fn from_iter<I: IntoIterator<Item = (Headed, Stored)>>(entries: I) -> Frozen {
        Frozen { entries: entries.into_iter().collect(), ..Frozen::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_by_their_bytes() {
        let long = [7; HEAD_WORDS * WORD_BYTES];
        let longer = |last: &[u8]| [&long[..], last].concat();
        let keys =
            [vec![], vec![0], vec![0, 0], vec![0, 1], vec![1], b"ab".to_vec(), b"b".to_vec(), vec![255]];
        let mut keys = keys.to_vec();
        keys.extend([long[1..].to_vec(), longer(&[]), longer(&[0]), longer(&[1]), longer(&[1, 0])]);
        for a in &keys {
            for b in &keys {
                let headed = |key: &Vec<u8>| Headed::from(Bytes::from(key.clone()));
                assert_eq!(headed(a).cmp(&headed(b)), a.cmp(b), "{a:?} {b:?}");
            }
        }
    }
}
