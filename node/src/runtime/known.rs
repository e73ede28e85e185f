//! The newest facts of the ring and of the peers, as people are told them.

use anser_machine::{Clocks, CopiesSummary, DirectoryTrust, Peers};
use anser_model::ring::Record;
use anser_model::{KeyspaceId, NodeId, PartitionId};
use anser_proto::Version;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// The newest facts.
#[derive(Clone, Default)]
pub(super) struct Known {
    /// The ring record, once there is one.
    pub(super) record: Option<Arc<Record>>,
    /// The peers.
    pub(super) peers: Arc<Peers>,
    /// Which shards serve.
    pub(super) serving: BTreeMap<u32, bool>,
    /// How the shards' copies are.
    pub(super) copies: BTreeMap<u32, Arc<CopiesSummary>>,
    /// Since when copies wait for others that don't give theirs.
    pub(super) waiting_since: Option<Instant>,
    /// What its data folder is worth, once others said so.
    pub(super) directory: Option<DirectoryTrust>,
    /// Whether its disk has too little room for writes, and so for what others hold for it.
    pub(super) lacks_room: bool,
    /// How the members' clocks stand to each other.
    pub(super) clocks: Arc<Clocks>,
    /// Members without whose word deletes are not forgotten.
    pub(super) forgetting_waits: Arc<BTreeSet<NodeId>>,
    /// What all members speak, and what each peer does.
    pub(super) cluster_speaks: Option<Version>,
    pub(super) peers_speak: BTreeMap<NodeId, Version>,
    /// Names of nodes that were met, for those that the ring record doesn't name.
    pub(super) strangers: BTreeMap<NodeId, String>,
    /// One that is in a cluster, while this node knows of none.
    pub(super) founded: Option<String>,
}

impl Known {
    /// The copies of all shards together: how many serve, how many are refilled, how many of those can't be.
    pub(super) fn copies(&self) -> (usize, usize, usize) {
        self.copies.values().fold((0, 0, 0), |(serving, joining, alone), copies| {
            let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
            (serving + count(copies.serving), joining + copies.joining.len(), alone + count(copies.alone))
        })
    }

    /// How many partitions, and of how many keyspaces, are lost that no other node had.
    pub(super) fn gone(&self) -> (usize, usize) {
        let trees = || self.copies.values().flat_map(|copies| &copies.gone);
        let partitions: BTreeSet<PartitionId> = trees().map(|tree| tree.partition).collect();
        let keyspaces: BTreeSet<KeyspaceId> = trees().map(|tree| tree.keyspace).collect();
        (partitions.len(), keyspaces.len())
    }

    /// A peer's name, for people; its id where the ring does not name it.
    pub(super) fn name_of(&self, node: &NodeId) -> String {
        let entry = self.record.as_ref().and_then(|record| record.entry(node));
        let stranger = || self.strangers.get(node).cloned().unwrap_or_else(|| node.short());
        entry.map_or_else(stranger, |entry| entry.name.as_str().to_owned())
    }
}
