//! Follows the open holes during a repair. Anti-entropy cannot: the Merkle tree of a hole still includes the
//! lost keys, so it either matches the other replicas, or is retried until the hole is filled.

use anser_client::{Client, ClusterReply, KeyspaceName, Repair};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::damage::{DamageReport, HoleState};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A repair that makes no progress for this long ends, if a hole is stuck.
const STANDSTILL: Duration = Duration::from_secs(10);
/// How long a finished repair waits for the holes that are being filled.
const FILL_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Watches the holes in the keyspaces that are repaired.
pub(super) struct HoleWatch<'a> {
    pub client: &'a Client,
    pub cluster: &'a ClusterReply,
    pub keyspace: Option<&'a KeyspaceName>,
}

#[derive(Debug, Default)]
struct OpenHoles {
    members: BTreeSet<NodeId>,
    is_stuck: bool,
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

impl HoleWatch<'_> {
    /// Returns the members with holes, once the repair stands still beside a stuck hole.
    pub async fn until_blocked(&self, latest: &RefCell<Repair>) -> BTreeSet<NodeId> {
        let progress = || (latest.borrow().left, latest.borrow().repaired);
        loop {
            let before = progress();
            tokio::time::sleep(STANDSTILL).await;
            let holes = self.open_holes().await;
            if holes.is_stuck && progress() == before {
                return holes.members;
            }
        }
    }

    /// Waits while the holes are being filled. Returns the members that still have some.
    pub async fn until_filled(&self) -> BTreeSet<NodeId> {
        let started = Instant::now();
        loop {
            let holes = self.open_holes().await;
            if holes.members.is_empty() || holes.is_stuck || started.elapsed() >= FILL_WAIT {
                return holes.members;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn open_holes(&self) -> OpenHoles {
        let mut holes = OpenHoles::default();
        if let Some(reports) = self.client.damage(self.cluster).await {
            let ring = if self.keyspace.is_some() { self.client.ring().await.ok() } else { None };
            for (node, report) in &reports {
                holes.add(*node, report, |id| {
                    ring.as_ref().is_none_or(|ring| ring.keyspace_name(id) == self.keyspace)
                });
            }
        } else if let Some(risks) = self.client.risks(self.cluster).await {
            // Before protocol 6, members report only their totals over all keyspaces.
            for (node, report) in risks.reports.iter().filter(|(_, report)| report.corruption.holes > 0) {
                holes.members.insert(*node);
                holes.is_stuck |= report.corruption.stuck_partitions > 0;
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
