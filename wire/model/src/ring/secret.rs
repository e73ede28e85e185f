//! The MAC keys of a record as proof of membership: nodes send them to members and operators only.
//!
//! Invariant: secrets are compared in constant time. Deliberately absent: signed records; members trust each
//! other.

use super::Record;
use crate::id::NodeId;
use blake3::Hash;

/// Separates removal proofs from the MACs of context tokens.
const REMOVAL_CONTEXT: &str = "anser removal proof 1";

impl Record {
    /// Whether both records contain the same MAC key. A node that never joined cannot make such a record.
    pub fn shares_secret_with(&self, other: &Record) -> bool {
        self.mac_keys.iter().any(|ours| other.mac_keys.iter().any(|theirs| Hash::from(*ours) == *theirs))
    }

    /// Proof for a removed node that the cluster removed it. `None` if it was not removed.
    pub fn removal_proof(&self, node: &NodeId) -> Option<[u8; 32]> {
        if !self.has_removed(node) {
            return None;
        }
        let key = self.mac_keys.last()?;
        Some(removal_mac(key, node).into())
    }

    /// Whether `proof` is the [`Record::removal_proof`] for `node` from a later record of this cluster.
    pub fn verifies_removal(&self, node: &NodeId, proof: &[u8; 32]) -> bool {
        self.mac_keys.iter().any(|key| removal_mac(key, node) == *proof)
    }
}

fn removal_mac(key: &[u8; 32], node: &NodeId) -> Hash {
    blake3::keyed_hash(&blake3::derive_key(REMOVAL_CONTEXT, key), &node.0)
}
