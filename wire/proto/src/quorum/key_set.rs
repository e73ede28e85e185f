//! Sets of keys that are known only by their hashes, as the keys of a hole are.
//!
//! Encoding, in messages and in the status slot: an optional byte string with the hashes in ascending order,
//! 8 bytes each, big endian. It is absent for the set of all keys.

use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number of hashes up to which sets are joined. It keeps a request smaller than its page.
pub const KEY_HASHES_MAX: usize = 2048;

type EncodedHash = [u8; size_of::<u64>()];

/// All keys of some span, or those whose stored form has one of the listed 64-bit hashes. Clones share the
/// list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Option<Bytes>")]
pub struct KeySet(Option<Bytes>);

impl KeySet {
    /// Every key. It also stands for keys that are unknown.
    pub fn all() -> KeySet {
        KeySet(None)
    }

    /// No key.
    pub fn none() -> KeySet {
        KeySet(Some(Bytes::new()))
    }

    /// Whether the set has every key.
    pub fn is_all(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the set has no key.
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_some_and(Bytes::is_empty)
    }

    fn list(&self) -> &[EncodedHash] {
        let bytes: &[u8] = self.0.as_deref().unwrap_or_default();
        bytes.as_chunks().0
    }

    /// The listed hashes, in ascending order. The set of all keys lists none.
    pub fn hashes(&self) -> impl Iterator<Item = u64> + '_ {
        self.list().iter().map(|hash| u64::from_be_bytes(*hash))
    }

    /// The number of listed hashes.
    pub fn listed(&self) -> usize {
        self.list().len()
    }

    /// The size of the list.
    pub fn payload_bytes(&self) -> usize {
        size_of_val(self.list())
    }

    /// Whether the set has the key with this hash.
    pub fn contains(&self, hash: u64) -> bool {
        self.is_all() || self.list().binary_search(&hash.to_be_bytes()).is_ok()
    }

    /// Whether `other` has every key of this set.
    pub fn is_subset(&self, other: &KeySet) -> bool {
        other.is_all() || (!self.is_all() && self.hashes().all(|hash| other.contains(hash)))
    }

    /// The listed keys that satisfy a condition. The set of all keys stays as it is.
    #[must_use]
    pub fn filtered(&self, mut is_kept: impl FnMut(u64) -> bool) -> KeySet {
        if self.is_all() { KeySet::all() } else { self.hashes().filter(|hash| is_kept(*hash)).collect() }
    }

    /// The keys of both sets.
    #[must_use]
    pub fn intersection(&self, other: &KeySet) -> KeySet {
        if self.is_all() { other.clone() } else { self.filtered(|hash| other.contains(hash)) }
    }

    /// The keys that `other` lacks. No list can be taken out of the set of all keys.
    #[must_use]
    pub fn without(&self, other: &KeySet) -> KeySet {
        if other.is_all() { KeySet::none() } else { self.filtered(|hash| !other.contains(hash)) }
    }

    /// The keys of either set, or all keys if those are more than [`KEY_HASHES_MAX`].
    #[must_use]
    pub fn union(&self, other: &KeySet) -> KeySet {
        let both: KeySet = self.hashes().chain(other.hashes()).collect();
        if self.is_all() || other.is_all() || both.listed() > KEY_HASHES_MAX { KeySet::all() } else { both }
    }
}

impl FromIterator<u64> for KeySet {
    fn from_iter<I: IntoIterator<Item = u64>>(hashes: I) -> KeySet {
        let mut hashes: Vec<u64> = hashes.into_iter().collect();
        hashes.sort_unstable();
        hashes.dedup();
        let list: Vec<u8> = hashes.into_iter().flat_map(u64::to_be_bytes).collect();
        KeySet(Some(Bytes::from(list)))
    }
}

impl TryFrom<Option<Bytes>> for KeySet {
    type Error = &'static str;

    fn try_from(list: Option<Bytes>) -> Result<KeySet, &'static str> {
        let bytes = list.as_ref().map_or(0, Bytes::len);
        let keys = KeySet(list);
        let is_valid = keys.payload_bytes() == bytes && keys.list().is_sorted_by(|one, next| one < next);
        if is_valid { Ok(keys) } else { Err("the key hashes are truncated or out of order") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_that_cannot_be_listed_has_all_keys() {
        let few = KeySet::from_iter([300, 1, 300]);
        let many = KeySet::from_iter((2..).take(KEY_HASHES_MAX));
        assert_eq!(few.intersection(&many), KeySet::from_iter([300]));
        assert_eq!(few.without(&many), KeySet::from_iter([1]));
        assert_eq!(many.union(&many), many);
        assert!(few.union(&many).is_all());
        assert!(KeySet::all().without(&few).is_all());
        assert!(few.is_subset(&KeySet::all()) && !KeySet::all().is_subset(&few));
    }

    #[test]
    fn a_truncated_or_unordered_list_is_refused() {
        let decode = |list: &[u8]| KeySet::try_from(Some(Bytes::copy_from_slice(list)));
        assert_eq!(decode(&[0; 8]), Ok(KeySet::from_iter([0])));
        assert!(decode(&[0; 9]).is_err());
        assert!(decode(&[0; 16]).is_err());
    }
}
