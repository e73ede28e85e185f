//! Shows that a cluster has been rolled back, after which it gives the IDs of vanished keyspaces to new ones.
//!
//! Invariant (I-590): a writer that sees a rollback starts a generation, and no keyspace of that one or a
//! later one takes a point or a definition from before it.

use anser_model::ring::{CHANGES_MAX, ChangeId};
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
    last_change: Option<ChangeId>,
    /// All keyspaces of the cluster.
    names: Vec<(KeyspaceId, NameHash)>,
}

/// The present state of a cluster, as far as it can show a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RingHistory {
    ring_version: u64,
    /// The random IDs of the last requested changes, oldest first.
    changes: Vec<ChangeId>,
    names: Vec<(KeyspaceId, NameHash)>,
    /// Whether the writer has been in contact with the cluster since it last saw its state. A rollback stops
    /// all nodes.
    pub follows_contact: bool,
}

type NameHash = [u8; 8];

impl RingHistory {
    /// `secret` is not stored, so that no one can guess a name from its hash.
    pub fn new(
        ring_version: u64,
        changes: &[ChangeId],
        keyspaces: &[(KeyspaceId, KeyspaceName)],
        secret: u64,
    ) -> RingHistory {
        let key = blake3::hash(&secret.to_le_bytes());
        let hash = |name: &KeyspaceName| {
            let hash = blake3::keyed_hash(key.as_bytes(), name.as_str().as_bytes());
            hash.as_bytes().first_chunk().copied().unwrap_or_default()
        };
        let names = keyspaces.iter().map(|(id, name)| (*id, hash(name))).collect();
        RingHistory { ring_version, changes: changes.to_vec(), names, follows_contact: false }
    }
}

impl Ancestry {
    /// The ancestry of the first generation after a rollback.
    pub fn starting_at(first_generation: u64) -> Ancestry {
        Ancestry { first_generation, ..Ancestry::default() }
    }

    /// Whether a rollback has led to the `present` state, or may have.
    pub fn is_undone_in(&self, present: &RingHistory) -> bool {
        let Some(later_versions) = present.ring_version.checked_sub(self.ring_version) else { return true };
        // Each change raises the version, and the ring remembers only the last ones.
        let may_be_forgotten = present.changes.len() >= CHANGES_MAX && later_versions >= CHANGES_MAX as u64;
        let lacks_change = self.last_change.is_some_and(|change| !present.changes.contains(&change));
        let is_reused =
            |(id, name): &(KeyspaceId, NameHash)| match self.names.iter().find(|(known, _)| known == id) {
                Some((_, earlier)) => earlier != name,
                None => Some(*id) <= self.highest_id,
            };
        (lacks_change && !(may_be_forgotten && present.follows_contact))
            || present.names.iter().any(is_reused)
    }

    /// Whether a rollback has given the ID of an `earlier` keyspace to one of another name.
    pub fn has_reused(&self, earlier: &Ancestry, id: KeyspaceId) -> bool {
        let name_in = |ancestry: &Ancestry| ancestry.names.iter().find(|(known, _)| *known == id).copied();
        name_in(self).zip(name_in(earlier)).is_some_and(|(name, earlier)| name != earlier)
    }

    /// Adopts a state that follows this one.
    pub fn advance(&mut self, present: &RingHistory) {
        self.ring_version = present.ring_version;
        self.highest_id = self.highest_id.max(present.names.iter().map(|(id, _)| *id).max());
        self.last_change = present.changes.last().copied();
        self.names.clone_from(&present.names);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(version: u64, changes: impl IntoIterator<Item = u64>, keyspaces: &[(u32, &str)]) -> RingHistory {
        let named = |(id, name): &(u32, &str)| (KeyspaceId(*id), KeyspaceName::new(*name).unwrap());
        let changes: Vec<ChangeId> = changes.into_iter().map(ChangeId).collect();
        let history =
            RingHistory::new(version, &changes, &keyspaces.iter().map(named).collect::<Vec<_>>(), 1);
        RingHistory { follows_contact: true, ..history }
    }

    #[test]
    fn only_a_lower_version_a_missing_change_or_a_reused_id_shows_a_rollback() {
        let mut past = Ancestry::default();
        past.advance(&ring(4, [1, 2], &[(1, "secret"), (2, "dropped")]));
        past.advance(&ring(5, [1, 2, 3], &[(1, "secret")]));
        let many = || 100..100 + CHANGES_MAX as u64;
        let unobserved = |history| RingHistory { follows_contact: false, ..history };
        for (case, present, expected) in [
            ("unchanged", ring(5, [1, 2, 3], &[(1, "secret")]), false),
            ("created again", ring(7, [1, 2, 3, 4, 5], &[(3, "secret")]), false),
            ("many changes", ring(69, many(), &[(1, "secret")]), false),
            ("few unobserved changes", unobserved(ring(7, [1, 2, 3, 4, 5], &[(1, "secret")])), false),
            ("many unobserved changes", unobserved(ring(69, many(), &[(1, "secret")])), true),
            ("lower version", ring(4, [1, 2, 3], &[(1, "secret")]), true),
            ("same changes made again", ring(5, [7, 8, 9], &[(1, "secret")]), true),
            ("many automatic changes", ring(500, [1, 2], &[(1, "secret")]), true),
            ("too few versions to forget a change", ring(68, many(), &[(1, "secret")]), true),
            ("other name", ring(69, many(), &[(1, "public")]), true),
            ("ID of a dropped keyspace", ring(69, many(), &[(1, "secret"), (2, "dropped")]), true),
        ] {
            assert_eq!(past.is_undone_in(&present), expected, "{case}");
            assert!(!Ancestry::default().is_undone_in(&present), "{case}");
        }
    }
}
