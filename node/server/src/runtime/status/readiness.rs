//! The reasons that `/ready` gives for incomplete replicas and a missing cluster, each with a remedy.

use crate::runtime::facts::Facts;
use crate::runtime::monitors::quarantine;
use crate::runtime::monitors::stalled_rebuild::StalledRebuild;
use anser_machine::SpaceLevel;
use std::path::PathBuf;

/// Checks that every local replica serves. Until then, stopping another node could remove a partition's last
/// serving replica.
pub(super) fn check_replicas(facts: &Facts, quarantined: &[PathBuf]) -> Result<(), String> {
    let (serving, joining, alone) = facts.copies();
    let all = serving + joining;
    if joining > alone {
        let progress = format!("rebuilding {} of {all} replicas from other nodes", joining - alone);
        return Err(match StalledRebuild::of(facts) {
            _ if facts.space.level != SpaceLevel::Enough => progress + &low_space_reason(quarantined),
            Some(awaited) => format!(
                "{progress}, and some are stalled: {}; start the members that are down; if all are up, see \
                 `anser cluster accept-loss`",
                awaited.describe()
            ),
            None => progress,
        });
    }
    if alone > 0 {
        return Err(format!(
            "{alone} partitions have no other replica to rebuild from; restore the data directory that held them"
        ));
    }
    let lost_with_log: usize = facts.copies.values().map(|copies| copies.lost_with_log.len()).sum();
    if lost_with_log > 0 {
        return Err(format!(
            "the commit log has lost writes to unknown keys, so {lost_with_log} partitions must be rebuilt; if too \
             few other replicas are intact, run `anser cluster accept-loss`"
        ));
    }
    let (partitions, keyspaces) = facts.gone();
    if partitions > 0 {
        return Err(format!(
            "this node lost the only replica of {partitions} partitions in {keyspaces} keyspaces; run `anser cluster accept-loss` \
             to continue without them"
        ));
    }
    Ok(())
}

/// The explanation for a rebuild that is blocked by low disk space.
fn low_space_reason(quarantined: &[PathBuf]) -> String {
    let advice = quarantine::space_advice(quarantined);
    format!("; there is not enough disk space for them; free or add some{advice}")
}

/// The reason why a node without a ring record does not serve. `clustered_peer` is a peer in a cluster.
pub(super) fn unknown_cluster(quarantined: &[PathBuf], clustered_peer: Option<&str>) -> String {
    let waits = "it is waiting to learn its cluster from the seeds ([cluster] seeds)";

    if let Some(peer) = clustered_peer {
        // A member would have received the ring record immediately, unless it must wait for a voter.
        format!(
            "this node is not a member of the cluster of {peer}; if it is new, add it with `anser join`; \
             members are identified by key, so if it was a member, start it with its original key, and start the \
             members that are down"
        )
    } else if !quarantined.is_empty() {
        quarantine::no_cluster_reason(quarantined)
    } else {
        format!(
            "this node has not joined a cluster; create one with `anser init` or join one with `anser join`; if it was a member, its data directory is empty and {waits}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::{DiskSpace, ReplicaSummary};
    use anser_model::merkle::TreeId;
    use anser_model::{KeyspaceId, NodeId, PartitionId};
    use std::time::Instant;

    #[test]
    fn node_with_a_quarantined_directory_is_told_to_salvage_before_init() {
        assert!(
            unknown_cluster(&[], None)
                .starts_with("this node has not joined a cluster; create one with `anser init` or join one")
        );
        let reason = unknown_cluster(&["/d/data.aside-1".into(), "/d/data.aside-2".into()], None);
        assert!(reason.contains("as /d/data.aside-1, /d/data.aside-2;"), "{reason}");
        assert!(reason.contains("`anser store salvage`, run `anser init --ignore-quarantine`"), "{reason}");
        assert!(unknown_cluster(&[], Some("n2")).contains("the cluster of n2"));
    }

    #[test]
    fn node_is_ready_once_every_replica_serves() {
        let ready = |facts: &Facts| check_replicas(facts, &[]);
        let of = |joining: &[u16], alone, waiting| {
            let joining = joining.iter().map(|partition| PartitionId(*partition)).collect();
            let awaited = (waiting > 0).then_some((NodeId([7; 16]), waiting)).into_iter().collect();
            let copies =
                ReplicaSummary { serving: 9, joining, alone, waiting, awaited, ..ReplicaSummary::default() };
            let waiting_since = (waiting > 0).then(Instant::now);
            Facts { copies: [(0, copies.into())].into(), waiting_since, ..Facts::default() }
        };
        assert_eq!(ready(&of(&[], 0, 0)), Ok(()));
        let rebuilt = "rebuilding 1 of 10 replicas from other nodes";
        assert_eq!(ready(&of(&[3], 0, 0)), Err(rebuilt.to_owned()));
        let waits = ready(&of(&[3], 0, 1)).unwrap_err();
        assert!(waits.contains("stalled") && waits.contains("07070707 (appears to be down)"), "{waits}");
        assert!(
            ready(&Facts {
                space: DiskSpace { level: SpaceLevel::Low, free_bytes: 0, writable_bytes: 0 },
                ..of(&[3], 0, 1)
            })
            .unwrap_err()
            .ends_with("disk space for them; free or add some")
        );
        assert!(ready(&of(&[3], 1, 0)).unwrap_err().contains("restore the data directory"));
        let tree = |partition| TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(2) };
        let copies =
            ReplicaSummary { serving: 9, gone: [tree(3), tree(4)].into(), ..ReplicaSummary::default() };
        let lost = ready(&Facts { copies: [(0, copies.into())].into(), ..Facts::default() }).unwrap_err();
        assert!(
            lost.starts_with("this node lost the only replica of 2 partitions in 1 keyspaces")
                && lost.contains("accept-loss"),
            "{lost}"
        );
    }

    #[test]
    fn a_lost_log_makes_a_node_unready_but_a_hole_in_a_sole_replica_does_not() {
        let ready = |copies: ReplicaSummary| {
            check_replicas(&Facts { copies: [(0, copies.into())].into(), ..Facts::default() }, &[])
        };
        let tree = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(2) };
        assert_eq!(
            ready(ReplicaSummary { damaged_sole_replicas: [tree].into(), ..ReplicaSummary::default() }),
            Ok(())
        );
        let lost =
            ready(ReplicaSummary { lost_with_log: [tree.partition].into(), ..ReplicaSummary::default() });
        assert!(lost.unwrap_err().contains("accept-loss"));
    }

    #[test]
    fn low_space_reason_lists_quarantined_directories() {
        assert_eq!(low_space_reason(&[]), "; there is not enough disk space for them; free or add some");
        assert!(low_space_reason(&["/d/data.aside-1".into()]).ends_with("then delete them: /d/data.aside-1"));
    }
}
