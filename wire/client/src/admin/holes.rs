//! Finds the members that refuse damaged keys. Anti-entropy misses them, since the Merkle tree of a hole
//! still includes the lost keys.

use crate::client::Client;
use anser_model::{KeyspaceId, KeyspaceName, NodeId};
use anser_proto::client::ClusterReply;
use anser_proto::damage::{DamageReport, HoleState};
use std::collections::BTreeSet;

/// The result of [`Client::open_holes`]. It may change in any release.
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct OpenHoles {
    /// The members that have open holes.
    pub members: BTreeSet<NodeId>,
    /// Whether a hole waits for a node, for disk space or for an operator.
    pub is_stuck: bool,
}

impl OpenHoles {
    fn add(&mut self, node: NodeId, report: &DamageReport, is_selected: impl Fn(KeyspaceId) -> bool) {
        // A truncated report may have omitted the selected keyspace.
        for entry in report.holes.iter().filter(|entry| report.is_truncated || is_selected(entry.keyspace)) {
            self.members.insert(node);
            self.is_stuck |= entry.wait.state != HoleState::Filling;
        }
    }
}

impl Client {
    /// The holes that the members report in one keyspace, or in all. It may change in any release.
    #[doc(hidden)]
    pub async fn open_holes(&self, cluster: &ClusterReply, keyspace: Option<&KeyspaceName>) -> OpenHoles {
        let mut holes = OpenHoles::default();
        if let Some(reports) = self.damage(cluster).await {
            let ring = if keyspace.is_some() { self.ring().await.ok() } else { None };
            for (node, report) in &reports {
                holes.add(*node, report, |id| {
                    ring.as_ref().is_none_or(|ring| ring.keyspace_name(id) == keyspace)
                });
            }
        }
        holes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_proto::damage::{DamageCause, HoleWait, KeyspaceDamage};

    #[test]
    fn holes_count_unless_they_are_known_to_be_in_other_keyspaces() {
        let table = [
            (1, false, HoleState::Filling, (1, false)),
            (1, false, HoleState::WaitsForNodes, (1, true)),
            (2, false, HoleState::WaitsForNodes, (0, false)),
            (2, true, HoleState::WaitsForNodes, (1, true)),
        ];
        for (id, is_truncated, state, expected) in table {
            let wait = HoleWait { state, ..HoleWait::default() };
            let keyspace = KeyspaceId(id);
            let entry = KeyspaceDamage { keyspace, cause: DamageCause::Table, keys: 1, ranges: 0, wait };
            let report = DamageReport { holes: vec![entry], is_truncated, quarantined: Vec::new() };
            let mut holes = OpenHoles::default();
            holes.add(NodeId([1; 16]), &report, |id| id == KeyspaceId(1));
            assert_eq!((holes.members.len(), holes.is_stuck), expected);
        }
    }
}
