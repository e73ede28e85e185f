//! The history of the paged collections: the decided state of each of their keys and pages, and an unpaged
//! twin of every proposal.
//!
//! These keys have no slots, since pages come and go. Other profiles check their consensus.

use anser_model::state::register::{ProposalId, Register};
use anser_model::types::operation::{Entry, Kind, Reply, Revision};
use anser_model::{Key, KeyspaceId, RequestId};
use std::collections::{BTreeMap, BTreeSet};

/// The keys of the collections, with their types. In a grouped keyspace, two share a group.
pub(crate) const COLLECTIONS: [(&str, Kind); 3] =
    [("{paged}jobs", Kind::List), ("{paged}scores", Kind::SortedSet), ("paged-users", Kind::Map)];

/// The result of a proposal's requests on a register that is never paged.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnpagedTwin {
    /// Empty for a stream, which has a model of its own.
    pub register: Register,
    /// The writes of the proposal and its ancestors, each with the index of its replies in `checked`.
    pub applied: Vec<(RequestId, usize)>,
}

#[derive(Debug)]
pub(crate) struct Collections {
    pub keyspace: KeyspaceId,
    /// The keys of [`COLLECTIONS`], or those of the streams.
    pub keys: Vec<Key>,
    /// The newest state of each collection or page that a coordinator knows to be decided.
    pub decided: BTreeMap<Key, Register>,
    /// The pages that some replica has stored, decided or not.
    pub written: BTreeSet<Key>,
    pub twins: BTreeMap<(Key, ProposalId), UnpagedTwin>,
    /// The unpaged values of a revision. Rival proposals may have the same one.
    pub values: BTreeMap<(Key, Revision), Vec<Entry>>,
    /// The replies of each request that were checked in a proposal.
    pub checked: BTreeMap<RequestId, Vec<Vec<Reply>>>,
    /// The greatest revision of each key that a client has seen.
    pub seen: BTreeMap<Key, Revision>,
}

impl Collections {
    pub fn new(keyspace: KeyspaceId, keys: Vec<Key>) -> Collections {
        Collections {
            keyspace,
            keys,
            decided: BTreeMap::new(),
            written: BTreeSet::new(),
            twins: BTreeMap::new(),
            values: BTreeMap::new(),
            checked: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }

    /// The key of one of [`COLLECTIONS`].
    pub fn key(index: usize) -> Key {
        Key::new(COLLECTIONS[index].0).expect("a short key")
    }

    /// The replies of a write, if the newest decided state of its key includes it.
    pub fn decided_replies(&self, key: Key, rid: RequestId) -> Option<&[Reply]> {
        let decided = self.decided.get(&key)?.accepted_id();
        let twin = self.twins.get(&(key, decided))?;
        let (_, index) = twin.applied.iter().find(|(applied, _)| *applied == rid)?;
        Some(self.checked[&rid][*index].as_slice())
    }
}
