//! Merkle tree deltas: maps a store key to its tree and fingerprint, and encodes an SSTable's changes to the
//! leaves.
//!
//! Invariant: the deltas are part of an SSTable's metadata, so they exist exactly as long as the SSTable.
//!
//! Deliberately absent: storage of the trees themselves ([`anser_model::merkle`]), which are sums of deltas.
//! Stored as keys, they would cost a read and a write per update; saved periodically, they would drift from
//! the data.
//!
//! Encoding (LEB128 unless noted): the number of trees; for each tree in order, its partition, keyspace,
//! depth (1 byte) and number of leaves; for each leaf, its index (as the difference from the previous one),
//! hash (16 bytes) and change in key count (zigzag).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::encoding::{ByteReader, put_length, put_varint};
use anser_model::merkle::{Fingerprint, HashSum, MerkleDelta, TreeId, depth_for, keys_max_at};
use anser_model::ring::KeyPosition;
use anser_model::state::BadState;
use anser_model::{KeyState, KeyspaceId, PartitionId};

/// A tree is too coarse once its leaves hold this multiple of their target key count. With this slack, all
/// trees of a group, which grow at the same rate, can be refined by one compaction.
const COARSE_TIMES: u64 = 2;
/// Minimum encoded size of a tree, and of a leaf.
const TREE_BYTES_MIN: usize = 4;
const LEAF_BYTES_MIN: usize = 1 + 16 + 1;

/// The Merkle tree of an encoded store key, and the key's hash position in it. `None` if the key is too
/// short.
pub(crate) fn tree_of(key: &[u8]) -> Option<(TreeId, KeyPosition)> {
    let mut reader = ByteReader::new(key);
    let partition = PartitionId(reader.array().map(u16::from_be_bytes)?);
    let keyspace = KeyspaceId(reader.array().map(u32::from_be_bytes)?);
    let within = KeyPosition(reader.array().map(u32::from_be_bytes)?);
    Some((TreeId { partition, keyspace }, within))
}

/// The prefix shared by all store keys of a tree.
pub(crate) fn prefix_of(tree: TreeId) -> Vec<u8> {
    [&tree.partition.0.to_be_bytes()[..], &tree.keyspace.0.to_be_bytes()].concat()
}

/// The exclusive upper bound of a tree's store keys. No ring has enough partitions for this to overflow.
pub(crate) fn end_of_tree(tree: TreeId) -> Vec<u8> {
    let number = u64::from(tree.partition.0) << u32::BITS | u64::from(tree.keyspace.0);
    let [_, _, next @ ..] = number.saturating_add(1).to_be_bytes();
    next.to_vec()
}

/// The fingerprint of an encoded store key and state.
pub fn fingerprint_of(key: &[u8], state: &[u8]) -> Result<Fingerprint, BadState> {
    Ok(Fingerprint::of(key, &KeyState::decode_without_values(state)?))
}

/// Whether a delta of this depth is too coarse for a tree with this many keys.
pub(crate) fn is_too_coarse(depth: u8, keys: u64) -> bool {
    depth < depth_for(keys / COARSE_TIMES)
}

/// The number of keys above which a tree of this depth should be deepened.
pub(crate) fn keys_at(depth: u8) -> i64 {
    i64::try_from(keys_max_at(depth)).unwrap_or(i64::MAX)
}

/// Converts a sum of key count deltas, which should never be negative.
pub(crate) fn count(keys: i64) -> u64 {
    u64::try_from(keys).unwrap_or(0)
}

/// The deltas of several Merkle trees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MerkleDeltas(BTreeMap<TreeId, MerkleDelta>);

impl MerkleDeltas {
    /// Adds the change of one key. Keys must be in order; `depth` applies only to a tree's first key.
    pub fn push(&mut self, tree: TreeId, depth: u8, within: KeyPosition, by: HashSum) {
        self.0.entry(tree).or_insert_with(|| MerkleDelta::new(depth)).push(within, by);
    }

    /// Adds a delta to that of its tree.
    pub fn add(&mut self, tree: TreeId, delta: MerkleDelta) {
        self.0.entry(tree).and_modify(|sum| *sum = sum.plus(&delta)).or_insert(delta);
    }

    /// The delta of a tree, if it has one.
    pub fn of(&self, tree: TreeId) -> Option<&MerkleDelta> {
        self.0.get(&tree)
    }

    /// Iterates over the deltas in tree order.
    pub fn iter(&self) -> impl Iterator<Item = (TreeId, &MerkleDelta)> {
        self.0.iter().map(|(tree, delta)| (*tree, delta))
    }

    /// The approximate memory usage.
    pub fn bytes(&self) -> usize {
        let bytes = |delta: &MerkleDelta| size_of::<(TreeId, MerkleDelta)>() + size_of_val(delta.leaves());
        self.0.values().map(bytes).sum()
    }

    /// Keeps only the deltas for which `wanted` returns true.
    pub fn retain(&mut self, mut wanted: impl FnMut(TreeId, &MerkleDelta) -> bool) {
        self.0.retain(|tree, delta| wanted(*tree, delta));
    }

    /// Removes and returns the deltas of the trees before `end`, or all deltas if `end` is `None`.
    pub fn take_before(&mut self, end: Option<TreeId>) -> MerkleDeltas {
        let rest = end.map(|end| self.0.split_off(&end)).unwrap_or_default();
        MerkleDeltas(core::mem::replace(&mut self.0, rest))
    }

    /// Encodes the deltas, omitting empty ones.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let changed = || self.iter().filter(|(_, delta)| !delta.leaves().is_empty());
        put_length(&mut out, changed().count());
        for (tree, delta) in changed() {
            put_varint(&mut out, u64::from(tree.partition.0));
            put_varint(&mut out, u64::from(tree.keyspace.0));
            out.push(delta.depth());
            put_length(&mut out, delta.leaves().len());
            let mut before = 0;
            for (leaf, tally) in delta.leaves() {
                put_varint(&mut out, u64::from(leaf.saturating_sub(before)));
                out.extend_from_slice(&tally.hash.to_le_bytes());
                put_varint(&mut out, zigzag(tally.keys));
                before = *leaf;
            }
        }
        out
    }

    /// Decodes deltas, in memory bounded by the size of the input.
    pub(crate) fn decode(bytes: &[u8]) -> Option<MerkleDeltas> {
        let mut reader = ByteReader::new(bytes);
        let trees = reader.varint()?;
        if trees > u64::try_from(bytes.len() / TREE_BYTES_MIN).ok()? {
            return None;
        }
        let mut leaves = MerkleDeltas::default();
        for _ in 0..trees {
            let partition = PartitionId(u16::try_from(reader.varint()?).ok()?);
            let keyspace = KeyspaceId(u32::try_from(reader.varint()?).ok()?);
            let tree = TreeId { partition, keyspace };
            let delta = decode_delta(&mut reader)?;
            let in_order = leaves.0.last_key_value().is_none_or(|(last, _)| *last < tree);
            if !in_order || delta.leaves().is_empty() {
                return None;
            }
            leaves.0.insert(tree, delta);
        }
        reader.rest().is_empty().then_some(leaves)
    }
}

fn decode_delta(reader: &mut ByteReader<'_>) -> Option<MerkleDelta> {
    let depth = reader.byte()?;
    let count = usize::try_from(reader.varint()?).ok()?;
    if count > reader.rest().len() / LEAF_BYTES_MIN {
        return None;
    }
    let mut leaves = Vec::with_capacity(count);
    let mut leaf = 0_u32;
    for _ in 0..count {
        leaf = leaf.checked_add(u32::try_from(reader.varint()?).ok()?)?;
        let hash = u128::from_le_bytes(reader.array()?);
        leaves.push((leaf, HashSum { hash, keys: unzigzag(reader.varint()?) }));
    }
    MerkleDelta::from_parts(depth, leaves)
}

/// Zigzag encoding: maps numbers of small magnitude to small unsigned numbers.
fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::merkle::LEAF_KEYS_MAX;
    use proptest::prelude::*;

    fn tree(partition: u16, keyspace: u32) -> TreeId {
        TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(keyspace) }
    }

    #[test]
    fn deltas_match_golden_bytes() {
        let mut leaves = MerkleDeltas::default();
        leaves.push(tree(1, 2), 1, KeyPosition(0x3000_0000), HashSum { hash: 5, keys: 1 });
        leaves.push(tree(1, 2), 1, KeyPosition(0xf000_0000), HashSum { hash: 6, keys: -2 });
        leaves.push(tree(1, 300), 0, KeyPosition(9), HashSum { hash: 7, keys: 0 });
        leaves.push(tree(2, 1), 0, KeyPosition(9), HashSum::default());
        let mut expected = b"\x02\x01\x02\x01\x02\x03\x05".to_vec();
        expected.extend([0; 15]);
        expected.extend(b"\x02\x0c\x06");
        expected.extend([0; 15]);
        expected.extend(b"\x03\x01\xac\x02\x00\x01\x00\x07");
        expected.extend([0; 16]);
        assert_eq!(leaves.encode(), expected);
    }

    #[test]
    fn tree_is_a_key_range() {
        let key = b"\x00\x01\x00\x00\x00\x02\x03\x04\x05\x06k";
        assert_eq!(tree_of(key), Some((tree(1, 2), KeyPosition(0x0304_0506))));
        assert_eq!(prefix_of(tree(1, 2)), key[..6]);
        assert_eq!(tree_of(&key[..9]), None);
    }

    #[test]
    fn tree_is_too_coarse_above_twice_the_target_key_count() {
        assert!(!is_too_coarse(0, 2 * LEAF_KEYS_MAX + 1));
        assert!(is_too_coarse(0, 2 * LEAF_KEYS_MAX + 2));
        assert!(!is_too_coarse(1, 32 * LEAF_KEYS_MAX));
        assert_eq!([keys_at(0), keys_at(1), keys_at(6)], [64, 1024, 1024 << 24]);
    }

    #[test]
    fn take_before_splits_at_a_tree() {
        let mut leaves = MerkleDeltas::default();
        for keyspace in 0..4 {
            leaves.push(tree(1, keyspace), 0, KeyPosition(0), HashSum { hash: 1, keys: 1 });
        }
        let trees =
            |leaves: &MerkleDeltas| leaves.iter().map(|(tree, _)| tree.keyspace.0).collect::<Vec<_>>();
        assert_eq!(trees(&leaves.take_before(Some(tree(1, 2)))), [0, 1]);
        assert_eq!(trees(&leaves.take_before(None)), [2, 3]);
        assert_eq!(leaves, MerkleDeltas::default());
    }

    #[test]
    fn memory_usage_counts_trees_and_leaves() {
        let bytes = |trees: u32, leaves: u32| {
            let mut all = MerkleDeltas::default();
            for (keyspace, leaf) in (0..trees).flat_map(|tree| (0..leaves).map(move |leaf| (tree, leaf))) {
                all.push(tree(1, keyspace), 2, KeyPosition(leaf << 24), HashSum { hash: 1, keys: 1 });
            }
            all.bytes()
        };
        assert_eq!((bytes(0, 0), bytes(3, 5)), (0, 3 * bytes(1, 5)));
        let of_leaf = (bytes(1, 9) - bytes(1, 1)) / 8;
        // An index, a hash and a key count.
        assert!((4 + 16 + 8..=64).contains(&of_leaf), "{of_leaf}");
        assert!(bytes(1, 1) > of_leaf, "per-tree overhead");
    }

    fn any_leaves() -> impl Strategy<Value = MerkleDeltas> {
        let change = any::<(u32, u128, i64)>();
        let delta = (0..=6_u8, prop::collection::btree_map(any::<u32>(), change, 1..9));
        prop::collection::btree_map((0..4_u16, 0..300_u32), delta, 0..5).prop_map(|trees| {
            let mut leaves = MerkleDeltas::default();
            for ((partition, keyspace), (depth, changes)) in trees {
                for (within, (_, hash, keys)) in changes {
                    leaves.push(
                        tree(partition, keyspace),
                        depth,
                        KeyPosition(within),
                        HashSum { hash, keys },
                    );
                }
            }
            leaves
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn deltas_round_trip(leaves in any_leaves(), cut in any::<prop::sample::Index>()) {
            let bytes = leaves.encode();
            let back = MerkleDeltas::decode(&bytes).unwrap();
            prop_assert_eq!(back.encode(), bytes.clone());
            for (tree, delta) in leaves.iter().filter(|(_, delta)| !delta.leaves().is_empty()) {
                prop_assert_eq!(back.of(tree), Some(delta));
            }
            prop_assert_eq!(MerkleDeltas::decode(&bytes[..cut.index(bytes.len())]), None);
        }

        #[test]
        fn arbitrary_bytes_decode_or_fail(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(leaves) = MerkleDeltas::decode(&bytes) {
                prop_assert_eq!(MerkleDeltas::decode(&leaves.encode()), Some(leaves));
            }
        }
    }
}
