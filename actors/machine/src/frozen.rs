//! What a memtable holds: the form in which it goes to the disk, to be written as tables.

use crate::disk::Lsn;
use crate::entries::Entries;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_model::KeyspaceId;
use anser_model::merkle::{Fingerprint, Tally, TreeId};
use bytes::Bytes;
use core::cmp::Ordering;

/// What is known of a state that another one makes void.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Voided {
    /// What it counted as in its hash tree.
    pub counts: Fingerprint,
    /// How long it was, encoded.
    pub bytes: u32,
}

impl Voided {
    /// There was none.
    pub const NOTHING: Voided = Voided { counts: Fingerprint::NONE, bytes: 0 };

    /// An encoded state, which counts as `counts`.
    pub fn of(state: &[u8], counts: Fingerprint) -> Voided {
        Voided { counts, bytes: u32::try_from(state.len()).unwrap_or(u32::MAX) }
    }
}

/// What a memtable holds for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The key's whole encoded state.
    pub state: Bytes,
    /// The log position that last changed it.
    pub lsn: Lsn,
    /// What the state counts as in its hash tree.
    pub counts: Fingerprint,
    /// What tables, and memtables on their way into one, hold of the key.
    pub replaces: Voided,
}

impl Stored {
    /// What changes in the key's hash tree when this is in a table.
    pub fn change(&self) -> Tally {
        Tally::change(self.replaces.counts, self.counts)
    }
}

/// Words of a key that lie beside it.
const HEAD_WORDS: usize = 4;
const WORD_BYTES: usize = size_of::<u64>();

/// A key in a map, ordered as its bytes are. Its first ones lie beside it, so that comparing two keys seldom follows a
/// pointer: each pointer's memory is a cache line of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Headed {
    /// Big endian, the missing bytes zero.
    head: [u64; HEAD_WORDS],
    bytes: Bytes,
}

impl Headed {
    /// Its bytes.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Its first eight ones, ordered as they are.
    pub(crate) fn first_word(&self) -> u64 {
        self.head[0]
    }
}

impl Ord for Headed {
    fn cmp(&self, other: &Headed) -> Ordering {
        let (own, others) = (&self.bytes, &other.bytes);
        // Of equal heads, one that is all of its key is the beginning of the other.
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

/// How deep hash trees are.
pub type Depths = BTreeMap<TreeId, u8>;

/// A memtable that takes no more writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frozen {
    /// What it holds.
    pub entries: Entries,
    /// How deep the trees are to be whose changes its tables tell; those that are not in it are leaves.
    pub depths: Depths,
    /// Whether its tables are to tell what of them may be forgotten: older builds can't open those.
    pub tells_dead: bool,
    /// Those of its keyspaces whose blocks are not compressed.
    pub plain: PlainKeyspaces,
}

/// Keyspaces whose tables are stored as they are, see [`Compression::Off`](anser_model::ring::Compression::Off).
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
    fn headed_keys_are_ordered_as_their_bytes() {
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
