//! Shows that a cluster has been rolled back, after which it gives the IDs of vanished keyspaces to new ones.
//!
//! Invariant (I-590): a writer that sees a rollback starts a generation, and no keyspace of that one or a
//! later one takes a point or a definition from before it.

use anser_model::{KeyspaceId, KeyspaceName};
use serde::{Deserialize, Serialize};

/// What a generation knows of the cluster's past. The default knows nothing, and so shows no rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestry {
    /// The first generation after the last rollback; 0 if there was none.
    pub first_generation: u64,
    ring_version: u64,
    /// The highest ID since then, which may be that of a dropped keyspace.
    highest_id: Option<KeyspaceId>,
    /// The hash of the empty name. The hashes of two keys cannot be compared.
    key_check: NameHash,
    /// All keyspaces of the cluster.
    names: Vec<(KeyspaceId, NameHash)>,
}

type NameHash = [u8; 8];

impl Ancestry {
    /// The present state of a cluster. `key` is not stored, so that no one can guess a name from its hash.
    /// Without a key, all names have the same hash.
    pub fn of_ring(
        ring_version: u64,
        keyspaces: &[(KeyspaceId, KeyspaceName)],
        key: Option<&[u8]>,
    ) -> Ancestry {
        let key = key.map(blake3::hash);
        let hash = |name: &str| {
            let Some(key) = key else { return NameHash::default() };
            let hash = blake3::keyed_hash(key.as_bytes(), name.as_bytes());
            hash.as_bytes().first_chunk().copied().unwrap_or_default()
        };
        Ancestry {
            first_generation: 0,
            ring_version,
            highest_id: keyspaces.iter().map(|(id, _)| *id).max(),
            key_check: hash(""),
            names: keyspaces.iter().map(|(id, name)| (*id, hash(name.as_str()))).collect(),
        }
    }

    /// The ancestry of the first generation after a rollback.
    pub fn starting_at(first_generation: u64) -> Ancestry {
        Ancestry { first_generation, ..Ancestry::default() }
    }

    /// Whether only a rollback can have led to the `present` state.
    pub fn is_undone_in(&self, present: &Ancestry) -> bool {
        let is_reused =
            |(id, name): &(KeyspaceId, NameHash)| match self.names.iter().find(|(known, _)| known == id) {
                Some((_, earlier)) => self.key_check == present.key_check && earlier != name,
                None => Some(*id) <= self.highest_id,
            };
        present.ring_version < self.ring_version || present.names.iter().any(is_reused)
    }

    /// Adopts a state that follows this one.
    pub fn advance(&mut self, present: &Ancestry) {
        *self = Ancestry {
            first_generation: self.first_generation,
            highest_id: self.highest_id.max(present.highest_id),
            ..present.clone()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(version: u64, keyspaces: &[(u32, &str)], key: &str) -> Ancestry {
        let named = |(id, name): &(u32, &str)| (KeyspaceId(*id), KeyspaceName::new(*name).unwrap());
        let key = (!key.is_empty()).then_some(key.as_bytes());
        Ancestry::of_ring(version, &keyspaces.iter().map(named).collect::<Vec<_>>(), key)
    }

    #[test]
    fn only_a_lower_version_or_a_reused_id_shows_a_rollback() {
        let mut past = ring(4, &[(1, "secret"), (2, "dropped")], "ca");
        past.advance(&ring(5, &[(1, "secret")], "ca"));
        for (case, present, expected) in [
            ("unchanged", ring(5, &[(1, "secret")], "ca"), false),
            ("created again", ring(7, &[(3, "secret")], "ca"), false),
            ("other key", ring(5, &[(1, "secret")], "new ca"), false),
            ("no key", ring(5, &[(1, "secret")], ""), false),
            ("lower version", ring(4, &[(1, "secret")], "ca"), true),
            ("other name", ring(5, &[(1, "public")], "ca"), true),
            ("ID of a dropped keyspace", ring(9, &[(1, "secret"), (2, "dropped")], "ca"), true),
        ] {
            assert_eq!(past.is_undone_in(&present), expected, "{case}");
            assert!(!Ancestry::default().is_undone_in(&present), "{case}");
        }
    }
}
