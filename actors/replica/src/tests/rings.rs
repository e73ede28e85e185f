//! Ring records for the tests.

use super::*;

/// Nodes 1 to 3, each a replica of all 8 partitions.
pub fn ring() -> Record {
    ring_of(3)
}

/// A ring of `nodes` nodes with 8 partitions and 3 replicas.
pub fn ring_of(nodes: u8) -> Record {
    ring_in(&vec!["dc1"; nodes.into()])
}

/// A ring whose keyspace has this replication factor.
pub fn ring_with_factor(nodes: u8, factor: u8) -> Record {
    let mut ring = ring_of(nodes);
    ring.keyspaces[0].replicas = Replicas::PerDc(factor);
    ring.placement =
        Placement::compute(ring.ring_version, 8, &[Replicas::PerDc(factor)], &ring.roster, None).unwrap();
    ring
}

/// A ring whose nodes are in these data centres.
pub fn ring_in(dcs: &[&str]) -> Record {
    let entry = |(node, dc): (u8, &&str)| RosterEntry {
        member: member(node),
        name: NodeName::new(format!("n{node}")).unwrap(),
        dc: DcName::new(*dc).unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    Record::genesis(ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".into(),
        roster: (1..).zip(dcs).map(entry).collect(),
        partitions: 8,
        seed: 7,
        mac_key: [1; 32],
    })
    .unwrap()
}
