//! Properties of Merkle trees: comparing two trees agrees with comparing their key sets.

use anser_model::merkle::{DEPTH_MAX, Fingerprint, HashSum, MerkleDelta, MerkleTree};
use anser_model::ring::KeyPosition;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// Shallow trees are sufficient, and fast.
const DEPTH: u8 = 3;

/// Maps key positions to fingerprints.
type Keys = BTreeMap<u32, u128>;

fn keys() -> impl Strategy<Value = Keys> {
    // Cluster some keys, so that they share leaves.
    let position = prop_oneof![any::<u32>(), (0..40_u32).prop_map(|low| 0x7777_0000 | low << 12)];
    prop::collection::btree_map(position, 1..u128::MAX, 0..60)
}

fn tally(fingerprint: u128) -> HashSum {
    HashSum::of(Fingerprint(fingerprint))
}

fn tree(depth: u8, keys: impl IntoIterator<Item = (u32, u128)>) -> MerkleTree {
    let mut tree = MerkleTree::new(depth);
    keys.into_iter()
        .for_each(|(position, fingerprint)| tree.change(KeyPosition(position), tally(fingerprint)));
    tree
}

fn leaf(position: u32, depth: u8) -> u32 {
    (u64::from(position) >> (32 - 4 * u32::from(depth))) as u32
}

/// The same tree, reduced to at most `depth`.
fn coarsened(tree: &MerkleTree, depth: u8) -> MerkleTree {
    let mut coarse = MerkleTree::new(depth.min(tree.depth()));
    for (leaf, tally) in (0..).zip(tree.leaves()) {
        coarse.change(*MerkleTree::positions(tree.depth(), leaf).start(), *tally);
    }
    coarse
}

/// The delta from one key set to another.
fn delta(depth: u8, old: &Keys, new: &Keys) -> MerkleDelta {
    let places: BTreeSet<u32> = old.keys().chain(new.keys()).copied().collect();
    let fingerprint = |keys: &Keys, position| {
        keys.get(&position).map_or(Fingerprint::NONE, |fingerprint| Fingerprint(*fingerprint))
    };
    let mut delta = MerkleDelta::new(depth);
    for position in places {
        delta.push(
            KeyPosition(position),
            HashSum::change(fingerprint(old, position), fingerprint(new, position)),
        );
    }
    delta
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn diff_finds_exactly_the_leaves_with_differing_keys(
        all in keys(), only in keys(), other in keys(), depths in (0..=DEPTH, 0..=DEPTH),
    ) {
        let ours: Keys = all.iter().chain(&only).map(|(position, fingerprint)| (*position, *fingerprint)).collect();
        let theirs: Keys = all.iter().chain(&other).map(|(position, fingerprint)| (*position, *fingerprint)).collect();
        let depth = depths.0.min(depths.1);
        let places = ours.keys().chain(theirs.keys());
        let differ = places.filter(|position| ours.get(position) != theirs.get(position));
        let expected: BTreeSet<u32> = differ.map(|position| leaf(*position, depth)).collect();
        let found = tree(depths.0, ours.clone()).diff(&tree(depths.1, theirs.clone()));
        prop_assert_eq!(found, expected.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn tree_is_independent_of_insertion_order(
        (ordered, shuffled) in keys().prop_flat_map(|keys| {
            let keys: Vec<(u32, u128)> = keys.into_iter().collect();
            (Just(keys.clone()), Just(keys).prop_shuffle())
        }),
        passing in keys(), depth in 0..=DEPTH, coarse in 0..=DEPTH_MAX,
    ) {
        let mut one = tree(depth, shuffled);
        // Adding and then removing a key leaves no trace.
        passing.iter().for_each(|(position, fingerprint)| one.change(KeyPosition(*position), tally(*fingerprint)));
        passing.iter().for_each(|(position, fingerprint)| one.change(KeyPosition(*position), -tally(*fingerprint)));
        let other = tree(depth, ordered.iter().copied());
        prop_assert_eq!(&one, &other);
        prop_assert_eq!(one.root().keys, ordered.len() as i64);
        prop_assert_eq!(coarsened(&one, coarse), tree(depth.min(coarse), ordered.iter().copied()));
        prop_assert_eq!(coarsened(&one, coarse).root(), one.root());
        // On every level, a node is the sum of its children.
        for level in 0..depth {
            for index in 0..1_u32 << (4 * level) {
                let children = one.children(level, index);
                prop_assert!(children.iter().all(|(child, tally)| *tally == one.node(level + 1, *child)));
                prop_assert_eq!(children.into_iter().map(|(_, tally)| tally).sum::<HashSum>(), one.node(level, index));
            }
        }
    }

    #[test]
    fn deltas_can_be_summed_before_they_are_applied(
        sets in prop::collection::vec(keys(), 1..4), depths in prop::collection::vec(0..=DEPTH, 4), depth in 0..=DEPTH,
    ) {
        let mut before = Keys::new();
        let mut deltas = Vec::new();
        for (set, depth) in sets.iter().zip(&depths) {
            deltas.push(delta(*depth, &before, set));
            before = set.clone();
        }
        let sum = deltas.iter().skip(1).fold(deltas[0].clone(), |sum, delta| sum.plus(delta));
        let coarsest = deltas.iter().map(MerkleDelta::depth).min().unwrap();
        prop_assert_eq!(&sum, &delta(coarsest, &Keys::new(), &before));
        prop_assert_eq!(sum.coarsened(depth), delta(coarsest.min(depth), &Keys::new(), &before));
        let mut applied = MerkleTree::new(depth);
        let all = deltas.iter().all(|delta| applied.apply(delta));
        if all {
            prop_assert_eq!(&applied, &tree(depth, before.clone()));
        }
        prop_assert_eq!(all, depth <= coarsest);
        prop_assert_eq!(sum.total(), tree(0, before).root());
        prop_assert_eq!(MerkleDelta::from_parts(sum.depth(), sum.leaves().to_vec()), Some(sum));
    }
}
