//! Whether this node reaches a local quorum of replicas, for `/ready?quorum` and Sentinel's discovery.
//!
//! One partition is enough. If more were required, the same few failures would make every node unready.
//!
//! A caller can exempt small data centres. Of two nodes, neither has a quorum without the other, so a load
//! balancer would lose both when one fails, although the survivor still serves the level `one`.

use anser_model::ring::{Record, Replicas};
use anser_model::{NodeId, PartitionId};
use std::collections::BTreeSet;

/// Checks that some partition has a quorum in every keyspace. It passes if the replicas that count are on
/// fewer than `min_nodes` nodes.
pub(super) fn check(
    record: &Record,
    me: NodeId,
    min_nodes: usize,
    is_reachable: impl Fn(&NodeId) -> bool,
) -> Result<(), String> {
    let dc = record.entry(&me).map(|entry| &entry.dc);
    let settings: BTreeSet<&Replicas> = record.keyspaces.iter().map(|keyspace| &keyspace.replicas).collect();
    let is_stored_here = |setting: &Replicas| dc.is_some_and(|dc| setting.in_dc(dc) > 0);
    // A data centre that stores nothing depends on the replicas of the others.
    let is_local = settings.iter().any(|setting| is_stored_here(setting));
    let has_quorum = |setting: &Replicas, partition| {
        let mut sites = record.placement.sites(setting, partition);
        sites.retain(|site| !is_local || Some(&site.dc) == dc);
        let reached = sites.iter().filter(|site| site.node == me || is_reachable(&site.node)).count();
        sites.is_empty() || reached > sites.len() / 2
    };
    let mut partitions = (0..record.partitions).map(PartitionId);
    if partitions.any(|partition| settings.iter().all(|setting| has_quorum(setting, partition))) {
        return Ok(());
    }
    let mut holders = record.placement.replica_counts();
    holders.retain(|node, _| !is_local || record.entry(node).map(|entry| &entry.dc) == dc);
    if holders.len() < min_nodes {
        return Ok(());
    }
    Err("this node reaches a local quorum of replicas for no partition; check the other nodes of its data \
         centre, and the network"
        .to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{
        Change, ChangeId, ClusterSpec, DcName, MemberState, NodeName, Properties, RosterEntry, Weight,
        ZoneName,
    };
    use anser_model::{ClusterId, DirectoryId, KeyspaceName, Member};

    /// Node N is in the data centre whose name is letter N of `dcs`.
    fn cluster(dcs: &str) -> Record {
        let entry = |(id, dc): (u8, char)| RosterEntry {
            member: Member { node: NodeId([id; 16]), folder: DirectoryId([id; 16]) },
            name: NodeName::new(format!("n{id}")).unwrap(),
            dc: DcName::new(dc.to_string()).unwrap(),
            zone: ZoneName::new(format!("z{id}")).unwrap(),
            weight: Weight::default(),
            state: MemberState::Serving,
        };
        let spec = ClusterSpec {
            cluster: ClusterId([7; 16]),
            cluster_name: "test".into(),
            roster: (0..).zip(dcs.chars()).map(entry).collect(),
            partitions: 64,
            seed: 1,
            mac_key: [0; 32],
        };
        Record::genesis(spec).unwrap()
    }

    fn passes(record: &Record, reachable: &[u8]) -> bool {
        check(record, NodeId([0; 16]), 0, |node| reachable.contains(&node.0[0])).is_ok()
    }

    #[test]
    fn one_partition_with_a_local_majority_is_enough() {
        let cases: [(&str, &[u8], bool); 7] = [
            ("a", &[], true),
            ("aa", &[], false),
            ("aaa", &[], false),
            ("aaa", &[2], true),
            ("aaaaa", &[4], true),
            ("aaabbb", &[1], true),
            ("aaabbb", &[3, 4, 5], false),
        ];
        for (dcs, reachable, expected) in cases {
            assert_eq!(passes(&cluster(dcs), reachable), expected, "{dcs} {reachable:?}");
        }
    }

    #[test]
    fn survivor_of_two_nodes_passes_if_small_data_centres_are_exempt() {
        let cases = [("aa", true), ("aabbb", true), ("aaa", false), ("aaabb", false)];
        for (dcs, expected) in cases {
            assert_eq!(check(&cluster(dcs), NodeId([0; 16]), 3, |_| false).is_ok(), expected, "{dcs}");
        }
    }

    #[test]
    fn keyspace_with_one_replica_does_not_hide_an_isolated_node() {
        let name = KeyspaceName::new("cache").unwrap();
        let properties = Properties { replicas: Some(Replicas::PerDc(1)), ..Properties::default() };
        let change = Change::CreateKeyspace { name, properties };
        let record = cluster("aaa").next(ChangeId(1), &change).unwrap().unwrap();
        assert!(!passes(&record, &[]));
        assert!(passes(&record, &[1]));
    }
}
