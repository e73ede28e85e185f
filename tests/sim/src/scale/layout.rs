//! The members and the genesis record of a simulated cluster: one data centre with three zones.

use crate::SimRng;
use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, Member, NodeId};
use std::net::{Ipv4Addr, SocketAddr};

pub const CLUSTER_NAME: &str = "production";
pub const ZONES: usize = 3;
pub const PARTITIONS_MAX: u16 = 32_768;

/// The partition count that gives each member about 100 replicas.
pub fn partitions_for(members: usize) -> u16 {
    u16::try_from((members * 25).next_power_of_two()).unwrap_or(PARTITIONS_MAX).max(256)
}

/// The member with this index. Its node ID is random, except that it ends in the index.
pub fn entry(seed: u64, index: usize, zones: usize, weight: u16) -> RosterEntry {
    let mut rng = SimRng::new(seed, &format!("member {index}"));
    let node = NodeId((rng.u128() << 32 | index as u128).to_be_bytes());
    RosterEntry {
        member: Member { node, folder: DirectoryId(rng.u128().to_be_bytes()) },
        name: NodeName::new(format!("node-{index}")).unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new(format!("zone-{}", index % zones)).unwrap(),
        weight: Weight::new(weight).unwrap(),
        state: MemberState::Serving,
    }
}

pub fn index_of(node: &NodeId) -> usize {
    u128::from_be_bytes(node.0) as u32 as usize
}

pub fn address(index: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::from_bits(0x0a00_0001 + index as u32), 7400))
}

pub fn genesis(seed: u64, members: usize) -> Record {
    let spec = ClusterSpec {
        cluster: ClusterId([1; 16]).with_removal_by_default(),
        cluster_name: CLUSTER_NAME.into(),
        roster: (0..members).map(|index| entry(seed, index, ZONES, 100)).collect(),
        partitions: partitions_for(members),
        seed,
        mac_key: [2; 32],
    };
    Record::genesis(spec).unwrap()
}
