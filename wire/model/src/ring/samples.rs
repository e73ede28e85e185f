//! Members, records and properties that the ring's tests share.

use super::{ClusterSpec, DcName, MemberState, NodeName, Properties, Record, RosterEntry, Weight, ZoneName};
use crate::id::{ClusterId, DirectoryId, Member, NodeId};

/// A serving member whose IDs and name derive from `node`.
pub(super) fn entry(node: u8, dc: &str) -> RosterEntry {
    RosterEntry {
        member: Member { node: NodeId([node; 16]), folder: DirectoryId([node; 16]) },
        name: NodeName::new(format!("n{node}")).unwrap(),
        dc: DcName::new(dc).unwrap(),
        zone: ZoneName::new("a").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    }
}

/// The first record of a cluster with these members.
pub(super) fn genesis(roster: Vec<RosterEntry>, partitions: u16) -> Record {
    let spec = ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".into(),
        roster,
        partitions,
        seed: 7,
        mac_key: [5; 32],
    };
    Record::genesis(spec).unwrap()
}

/// Only the properties that `set` assigns.
pub(super) fn some(set: impl FnOnce(&mut Properties)) -> Properties {
    let mut properties = Properties::default();
    set(&mut properties);
    properties
}
