//! Counts the partitions by their number of live replicas, which shows how many more failures they survive.
//!
//! Invariant: a replica on a removed node is never live, and neither is one that is still being transferred.

use crate::id::{NodeId, PartitionId};
use crate::key::KeyspaceName;
use crate::ring::record::Record;
use alloc::vec::Vec;

/// The live replicas of the keyspaces that share one replication setting.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LiveReplicas {
    /// The keyspaces.
    pub keyspaces: Vec<KeyspaceName>,
    /// At index `n`, the number of partitions with `n` live replicas. It ends at the largest replica set.
    pub partitions: Vec<usize>,
    /// The partitions with a replica that is not live.
    pub degraded: usize,
}

impl Record {
    /// The partitions by live replicas, for each replication setting.
    pub fn live_replicas(&self, is_live: impl Fn(&NodeId, PartitionId) -> bool) -> Vec<LiveReplicas> {
        let count = |profile| {
            let keyspaces = self.keyspace_names(profile);
            let mut counts = LiveReplicas { keyspaces, partitions: Vec::new(), degraded: 0 };
            for partition in (0..self.partitions).map(PartitionId) {
                let holders = || self.placement.replicas(profile, partition).map(|member| member.node);
                let held = holders().count();
                let live =
                    holders().filter(|node| self.entry(node).is_some() && is_live(node, partition)).count();
                counts.partitions.resize(counts.partitions.len().max(held + 1), 0);
                if let Some(partitions) = counts.partitions.get_mut(live) {
                    *partitions += 1;
                }
                counts.degraded += usize::from(live < held);
            }
            counts
        };
        self.placement.profiles().map(count).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::ring::MemberChange;
    use crate::ring::samples::{changed, entry, genesis, node, settled};

    #[test]
    fn replicas_on_dead_and_removed_nodes_are_not_live() {
        let record = genesis((1..=4).map(|id| entry(id, "dc1")).collect(), 64);
        let counts = |record: &super::Record, dead: &[u8]| {
            let live = record.live_replicas(|id, _| !dead.iter().any(|dead| node(*dead) == *id)).remove(0);
            (live.partitions, live.degraded)
        };
        assert_eq!(counts(&record, &[]), (vec![0, 0, 0, 64], 0));
        assert_eq!(counts(&record, &[4]), (vec![0, 0, 48, 16], 48));
        assert_eq!(counts(&record, &[3, 4]), (vec![0, 32, 32, 0], 64));
        let removed = changed(&record, 4, MemberChange::RemoveDead);
        assert_eq!(counts(&removed, &[]), (vec![0, 0, 48, 16], 48));
        assert_eq!(counts(&settled(removed, &[]), &[]), (vec![0, 0, 0, 64], 0));
    }
}
