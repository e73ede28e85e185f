//! Members, records and properties that the ring's tests share.

use super::{
    Change, ChangeId, ClusterSpec, DcName, MemberChange, MemberChanges, MemberState, MoveProgress, NodeName,
    Properties, Record, RosterEntry, Weight, ZoneName,
};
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

/// The ID of the member that [`entry`] makes.
pub(super) fn node(id: u8) -> NodeId {
    NodeId([id; 16])
}

/// The record after a change to the member `id`.
pub(super) fn changed(record: &Record, id: u8, change: MemberChange) -> Record {
    let changes = vec![(entry(id, "dc1").name, change)];
    let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
    record.next(ChangeId(record.ring_version.0), &change).unwrap().unwrap()
}

/// The record after all moves that can finish while the members in `dead` are down.
pub(super) fn settled(mut record: Record, dead: &[u8]) -> Record {
    let is_up = |node: &NodeId| !dead.contains(&node.0[0]);
    while let Some(next) =
        record.advance_moves(|_| MoveProgress::Complete, |member| is_up(&member.node), is_up)
    {
        record = next;
    }
    record
}
