//! Each replica's incrementally maintained Merkle tree equals the tree computed from its keys, across
//! flushes, compactions, crashes and data loss. Replicas with equal live versions have equal roots,
//! regardless of their history.

use anser_model::merkle::{Fingerprint, HashSum, MerkleTree};
use anser_model::ring::KeyPosition;

/// Compares a replica's maintained tree with one computed from `keys`.
pub(crate) fn check(
    kept: Option<&MerkleTree>,
    keys: impl Iterator<Item = (KeyPosition, Fingerprint)>,
) -> Result<(), String> {
    let mut summed_up = MerkleTree::new(kept.map_or(0, MerkleTree::depth));
    keys.for_each(|(within, counts)| summed_up.change(within, HashSum::of(counts)));
    let nothing = MerkleTree::new(0);
    let kept = kept.unwrap_or(&nothing);
    match kept.diff(&summed_up).first() {
        None if kept.root() == summed_up.root() => Ok(()),
        None => Err("the root is not the sum of the leaves".to_owned()),
        Some(leaf) => Err(format!(
            "leaf {leaf} at depth {} is {:x?}, but its keys sum to {:x?}",
            kept.depth(),
            kept.node(kept.depth(), *leaf),
            summed_up.node(kept.depth(), *leaf)
        )),
    }
}

/// Checks the roots of replicas that hold equal live versions.
pub(crate) fn check_roots(roots: &[(usize, HashSum)]) -> Result<(), String> {
    match roots.windows(2).find(|pair| pair[0].1 != pair[1].1) {
        None => Ok(()),
        Some(pair) => Err(format!("two nodes have equal live versions but different roots: {pair:x?}")),
    }
}
