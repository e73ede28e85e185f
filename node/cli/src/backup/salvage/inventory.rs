//! The keyspaces and the commit records of a salvaged directory.
//!
//! A keyspace that the ring record does not define is named after its ID, and its keys tell its mode.

use crate::backup::format::BackupHeader;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use crate::failure::Failure;
use anser_client::linearizable::Mode;
use anser_model::ring::{Keyspace, QuorumKind};
use anser_model::types::operation::TransactionId;
use anser_model::{KeyspaceId, KeyspaceName, NodeId, PartitionId};
use anser_node::offline::SavedStatus;
use anser_storage::store::salvage::SalvagedEntry;
use std::collections::{BTreeMap, BTreeSet};

/// Most commit records that are kept. The keys of further transactions are reported as undecided.
const COMMITS_MAX: usize = 1 << 22;
/// The cluster's name and ID, without a ring record.
const UNKNOWN: &str = "unknown";

/// What must be known of a directory before its first key is written.
pub(super) struct Inventory {
    node: Option<NodeId>,
    status: SavedStatus,
    /// The keyspaces, in the order of the header.
    pub keyspaces: BTreeMap<KeyspaceId, SavedKeyspace>,
    /// The names of those whose definitions are guessed.
    guessed: Vec<String>,
    pub commits: BTreeSet<TransactionId>,
}

impl Inventory {
    pub fn new(node: Option<NodeId>, status: SavedStatus) -> Inventory {
        let mut keyspaces = BTreeMap::new();
        if let Some(record) = &status.record {
            for keyspace in &record.keyspaces {
                let mode =
                    if record.is_linearizable(keyspace.id) { Mode::Linearizable } else { Mode::Available };
                let is_grouped = record.is_grouped(keyspace.id);
                let feed_ms = record.feed_retention_ms(keyspace.id);
                let options = record.options_of(keyspace.id);
                keyspaces.insert(
                    keyspace.id,
                    SavedKeyspace { is_grouped, feed_ms, options, ..SavedKeyspace::new(keyspace, mode) },
                );
            }
        }
        Inventory { node, status, keyspaces, guessed: Vec::new(), commits: BTreeSet::new() }
    }

    /// Takes the next key of the first pass.
    pub fn observe(&mut self, entry: &SalvagedEntry) -> Result<(), Failure> {
        let (Some((_, id, _)), Some(state)) = (entry.key.parts(), &entry.state) else { return Ok(()) };
        if let Some(proposal) = state.register().and_then(|register| register.accepted())
            && self.commits.len() < COMMITS_MAX
        {
            self.commits.extend(proposal.records().iter().map(|record| record.id));
        }
        // An ID that the record has assigned, but no longer lists, is that of a dropped keyspace.
        let is_assigned = self.status.record.as_ref().is_some_and(|record| id <= record.last_keyspace);
        if is_assigned || state.is_empty() || self.keyspaces.contains_key(&id) {
            return Ok(());
        }
        let mut keyspace = Keyspace::first();
        if id != keyspace.id {
            keyspace.name = KeyspaceName::new(format!("salvaged-{}", id.0)).map_err(Failure::bug)?;
        }
        let mut mode = Mode::Available;
        if state.register().is_some() {
            mode = Mode::Linearizable;
            keyspace.quorum = QuorumKind::Strict;
        }
        self.guessed.push(keyspace.name.to_string());
        self.keyspaces.insert(id, SavedKeyspace::new(&keyspace, mode));
        Ok(())
    }

    pub fn header(&self, started_at_ms: u64) -> BackupHeader {
        let record = self.status.record.as_ref();
        BackupHeader {
            started_at_ms,
            cluster_name: record.map_or_else(|| UNKNOWN.to_owned(), |record| record.cluster_name.clone()),
            cluster_id: record.map_or_else(|| UNKNOWN.to_owned(), |record| record.cluster.to_string()),
            part: BackupPart::ALL,
            keyspaces: self.keyspaces.values().cloned().collect(),
            access: record.map(|record| record.access.clone()).unwrap_or_default(),
            base: None,
        }
    }

    /// The names of the other members; of all members if the owner is unknown.
    pub fn other_members(&self) -> Vec<String> {
        let roster = self.status.record.iter().flat_map(|record| &record.roster);
        roster
            .filter(|entry| Some(entry.member.node) != self.node)
            .map(|entry| entry.name.to_string())
            .collect()
    }

    /// Whether the node is known to have had no complete replica: only hints, a part of a move, or damage.
    pub fn is_partial(&self, partition: PartitionId, keyspace: KeyspaceId) -> bool {
        let is_replica = || {
            let record = self.status.record.as_ref()?;
            let node = self.node?;
            let mut replicas =
                record.placement.replicas(&record.keyspace_by_id(keyspace)?.replicas, partition);
            Some(replicas.any(|member| member.node == node))
        };
        self.status.incomplete.contains(&partition) || is_replica() == Some(false)
    }

    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.status.record.is_none() {
            problems
                .push("no ring record is readable, so the backup has no grants or revocations".to_owned());
        }
        if !self.guessed.is_empty() {
            problems.push(format!(
                "the definitions of these keyspaces are lost, so they have default properties and no groups: {}",
                self.guessed.join(", ")
            ));
        }
        if !self.status.incomplete.is_empty() {
            let count = self.status.incomplete.len();
            problems.push(format!(
                "{count} partitions were waiting for a rebuild or a repair, and may lack keys"
            ));
        }
        problems
    }
}
