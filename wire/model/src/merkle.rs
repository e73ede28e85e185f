//! Merkle trees for anti-entropy. A replica has one [`MerkleTree`] per partition and keyspace.
//!
//! A leaf covers a range of key positions ([`KeyPosition`](crate::ring::KeyPosition)). Its hash is the sum
//! ([`HashSum`]) of the [`Fingerprint`]s of its keys, and an inner node's hash is the sum of its leaves. Sums
//! form a commutative group, so:
//!
//! - a write updates its leaf without reading the other keys;
//! - changes can be accumulated in a [`MerkleDelta`] before they are applied;
//! - trees of different depths can be compared down to the smaller depth.
//!
//! Hashing the children instead would need the whole leaf on every write, and would fix the depth. An
//! attacker who chooses the summands can make sums collide, but fingerprints cover dots, which nodes assign,
//! not clients.
//!
//! Invariant: equal sets of live versions give equal hashes at every tree node, in any order of arrival.
//! Deliberately absent: the storage of trees, and the protocol that compares them.

mod delta;
mod tree;

#[cfg(test)]
mod tests;

use crate::id::{KeyspaceId, PartitionId};
use crate::state::{HashInput, KeyState, Outline};
use core::ops::{Add, AddAssign, Neg, Sub};
pub use delta::MerkleDelta;
pub use tree::MerkleTree;
use xxhash_rust::xxh3::xxh3_128;

/// The format version of a fingerprint's input, hashed with it.
const VERSION: u8 = 1;
/// The base-2 logarithm of the fan-out.
const FAN_OUT_BITS: u32 = 4;
/// The fan-out: the number of children of an inner node.
pub const FAN_OUT: usize = 1 << FAN_OUT_BITS;
/// Maximum number of levels below the root, which gives 16,777,216 leaves.
pub const DEPTH_MAX: u8 = 6;
/// The average number of keys per leaf above which a small tree should be deeper.
pub const LEAF_KEYS_MAX: u64 = 64;
/// From this depth on, a leaf holds [`DEEP_LEAF_KEYS_MAX`] keys instead. The trees of a large node would
/// otherwise take more memory than its indexes.
const DEEP: u8 = 3;
const DEEP_LEAF_KEYS_MAX: u64 = 1024;

/// Identifies a Merkle tree by partition and keyspace. Sorts in the same order as stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeId {
    /// The partition.
    pub partition: PartitionId,
    /// The keyspace.
    pub keyspace: KeyspaceId,
}

/// The appropriate depth for a tree over `keys` keys.
pub fn depth_for(keys: u64) -> u8 {
    (0..DEPTH_MAX).find(|depth| keys <= keys_max_at(*depth)).unwrap_or(DEPTH_MAX)
}

/// The number of keys above which a tree of this depth should be deeper.
pub fn keys_max_at(depth: u8) -> u64 {
    let leaf_keys_max = if depth < DEEP { LEAF_KEYS_MAX } else { DEEP_LEAF_KEYS_MAX };
    leaf_keys_max * leaves_at(depth) as u64
}

/// The low 64 bits of a hash, which replicas exchange. Part of the protocol, so it must never change.
pub fn short(hash: u128) -> u64 {
    u64::try_from(hash & u128::from(u64::MAX)).unwrap_or_default()
}

/// The number of leaves in a tree of this depth.
pub(crate) fn leaves_at(depth: u8) -> usize {
    1 << (FAN_OUT_BITS * u32::from(depth.min(DEPTH_MAX)))
}

/// The hash of a key and its live versions. It is stored in the commit log and in SSTables, so its definition
/// must never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub u128);

impl Fingerprint {
    /// The fingerprint of a key without live versions or cells, which counts as absent. Readers cannot tell
    /// the two apart, and a replica that still has a version superseded by this key's context differs anyway.
    pub const NONE: Fingerprint = Fingerprint(0);

    /// xxh3-128 over the format version, the sorted live dots with their tombstone flags, and the stored key.
    ///
    /// Values, contexts, timestamps and superseded request IDs are excluded: replicas may differ in that
    /// history. A register contributes its promise and proposal ID instead of dots, so that a promise is
    /// repaired even without a proposal. Cells count whole, with their context and the watermark's timestamp.
    pub fn of(store_key: &[u8], state: &KeyState) -> Fingerprint {
        if state.is_empty() {
            return Fingerprint::NONE;
        }
        Fingerprint::of_input(state.hash_input(VERSION), store_key)
    }

    /// Like [`Fingerprint::of`], for a state that is not decoded.
    pub fn of_outline(store_key: &[u8], outline: &Outline<'_>) -> Fingerprint {
        Fingerprint::of_input(HashInput::from_slice(&outline.hash_input(VERSION)), store_key)
    }

    #[inline]
    fn of_input(mut bytes: HashInput, store_key: &[u8]) -> Fingerprint {
        // The dots have a fixed size, so appending the key is unambiguous.
        bytes.extend_from_slice(store_key);
        Fingerprint(xxh3_128(&bytes))
    }
}

/// The fingerprint sum and count of a set of keys, or a change to them.
///
/// Packed because a node keeps millions: with a leaf index, one takes 28 bytes instead of 48.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C, packed(4))]
pub struct HashSum {
    /// The wrapping sum of the fingerprints.
    pub hash: u128,
    /// The number of keys; negative in a change that removes keys.
    pub keys: i64,
}

impl HashSum {
    /// The contribution of one key.
    pub fn of(fingerprint: Fingerprint) -> HashSum {
        HashSum { hash: fingerprint.0, keys: i64::from(fingerprint != Fingerprint::NONE) }
    }

    /// The change when a key's fingerprint goes from `old` to `new`.
    pub fn change(old: Fingerprint, new: Fingerprint) -> HashSum {
        HashSum::of(new) - HashSum::of(old)
    }

    /// Whether this is the sum of no keys, or no change.
    pub fn is_zero(&self) -> bool {
        *self == HashSum::default()
    }
}

impl Add for HashSum {
    type Output = HashSum;

    fn add(self, other: HashSum) -> HashSum {
        HashSum { hash: self.hash.wrapping_add(other.hash), keys: self.keys.wrapping_add(other.keys) }
    }
}

impl AddAssign for HashSum {
    fn add_assign(&mut self, other: HashSum) {
        *self = *self + other;
    }
}

impl Neg for HashSum {
    type Output = HashSum;

    fn neg(self) -> HashSum {
        HashSum { hash: self.hash.wrapping_neg(), keys: self.keys.wrapping_neg() }
    }
}

impl Sub for HashSum {
    type Output = HashSum;

    fn sub(self, other: HashSum) -> HashSum {
        self + -other
    }
}

impl core::iter::Sum for HashSum {
    fn sum<I: Iterator<Item = HashSum>>(tallies: I) -> HashSum {
        tallies.fold(HashSum::default(), HashSum::add)
    }
}

/// The leaf that covers a key position in a tree of this depth.
pub(crate) fn leaf_of(position: crate::ring::KeyPosition, depth: u8) -> u32 {
    let bits = FAN_OUT_BITS * u32::from(depth.min(DEPTH_MAX));
    position.0.checked_shr(u32::BITS - bits).unwrap_or(0)
}

/// The ancestor at level `coarser` of a leaf at level `depth`.
pub(crate) fn coarser_leaf(leaf: u32, depth: u8, coarser: u8) -> u32 {
    leaf >> (FAN_OUT_BITS * u32::from(depth.saturating_sub(coarser)))
}
