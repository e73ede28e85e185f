//! The memtable's key type, which keeps its first bytes inline for fast comparisons.

use bytes::Bytes;
use core::cmp::Ordering;

/// Number of 64-bit words of a key that are stored inline.
const HEAD_WORDS: usize = 4;
const WORD_BYTES: usize = size_of::<u64>();

/// A key that sorts by its bytes. Its first 32 bytes are also stored inline, so that most comparisons avoid
/// the cache miss of following a pointer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemtableKey {
    /// Big endian, padded with zeros.
    head: [u64; HEAD_WORDS],
    bytes: Bytes,
}

impl MemtableKey {
    /// The complete key.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The first eight bytes, as a number with the same order.
    pub fn prefix(&self) -> u64 {
        self.head[0]
    }
}

impl Ord for MemtableKey {
    fn cmp(&self, other: &MemtableKey) -> Ordering {
        let ours = &self.bytes;
        let theirs = &other.bytes;
        // If the heads are equal and one key fits in its head, that key is a prefix of the other.
        let is_prefix = ours.len().min(theirs.len()) <= HEAD_WORDS * WORD_BYTES;
        self.head
            .cmp(&other.head)
            .then_with(|| if is_prefix { ours.len().cmp(&theirs.len()) } else { ours.cmp(theirs) })
    }
}

impl PartialOrd for MemtableKey {
    fn partial_cmp(&self, other: &MemtableKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<Bytes> for MemtableKey {
    fn from(bytes: Bytes) -> MemtableKey {
        let mut padded = [[0; WORD_BYTES]; HEAD_WORDS];
        let length = bytes.len().min(HEAD_WORDS * WORD_BYTES);
        let (start, _) = padded.as_flattened_mut().split_at_mut(length);
        start.copy_from_slice(bytes.split_at(length).0);
        let head = padded.map(u64::from_be_bytes);
        MemtableKey { head, bytes }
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
                let memtable_key = |key: &Vec<u8>| MemtableKey::from(Bytes::from(key.clone()));
                assert_eq!(memtable_key(a).cmp(&memtable_key(b)), a.cmp(b), "{a:?} {b:?}");
            }
        }
    }
}
