//! Sample data for the state machines, with 16-byte keys and 100-byte values.

use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, Hlc, Key, Member, NodeId, RequestId};
use bytes::Bytes;

/// The length of every value.
const VALUE_BYTES: usize = 100;
/// The fixed wall-clock time, in milliseconds since the Unix epoch.
pub const WALL_MS: u64 = 1_760_000_000_000;
/// The writer ID in every request ID.
const WRITER: u128 = 0x5eed;

/// The `n`-th key, 16 bytes.
pub fn key(n: u64) -> Key {
    Key::new(format!("user:{n:011}").into_bytes()).unwrap()
}

pub fn value() -> Bytes {
    Bytes::from(vec![b'v'; VALUE_BYTES])
}

/// The ID of the `n`-th node.
pub fn node(n: u16) -> NodeId {
    let mut id = [0x5a; 16];
    id[..2].copy_from_slice(&n.to_be_bytes());
    NodeId(id)
}

/// The `n`-th node as a ring member.
pub fn member(n: u16) -> Member {
    Member { node: node(n), folder: DirectoryId(node(n).0) }
}

/// The ID of the `n`-th request.
pub fn rid(n: u64) -> RequestId {
    RequestId { writer: WRITER, seq: n }
}

/// The client's timestamp for the `n`-th request, distinct for each `n`.
pub fn issued(n: u64) -> Hlc {
    Hlc(Hlc::from_ms(WALL_MS).0 + n)
}

/// A roster of `nodes` nodes, spread over `dcs` data centres of ten zones each.
pub fn roster(nodes: u16, dcs: u16) -> Vec<RosterEntry> {
    (0..nodes)
        .map(|n| RosterEntry {
            member: member(n),
            name: NodeName::new(format!("n{n}")).unwrap(),
            dc: DcName::new(format!("dc{}", n % dcs)).unwrap(),
            zone: ZoneName::new(format!("z{}", n / dcs % 10)).unwrap(),
            weight: Weight::default(),
            state: MemberState::Serving,
        })
        .collect()
}

/// The first ring record of a cluster.
pub fn genesis(roster: Vec<RosterEntry>, partitions: u16) -> Record {
    Record::genesis(ClusterSpec {
        cluster: ClusterId([1; 16]),
        cluster_name: "bench".into(),
        roster,
        partitions,
        seed: 42,
        mac_key: [7; 32],
    })
    .unwrap()
}
