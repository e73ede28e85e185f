//! Injects misrouted requests: for a key of another partition, for a key that the node does not hold, or for
//! a page of a rebuilding replica.

use super::impostors;
use crate::actor::{Mail, replica_actor};
use crate::cluster::Cluster;
use crate::kernel::SECOND;
use crate::observers::MISROUTED_GENERATION;
use crate::rng::SimRng;
use anser_model::state::{Supersedes, Write};
use anser_model::{GcGeneration, Hlc, KeyState, PartitionId, RequestId, VersionBody};
use anser_proto::replicate::{KeyLocation, ReadMode, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Role};

/// Marks requests that must be refused only during a rebuild.
const EARLY_GENERATION: u32 = u32::MAX - 1;

/// Sends a misrouted request to a running node.
pub(super) fn misroute(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    request_page_early(cluster, n, rng);
    let slot = &cluster.oracle.slots[rng.index(cluster.oracle.slots.len())];
    let own = slot.partition();
    // If the node may hold the key, as a replica or as a fallback, address another partition.
    let partition = if slot.nodes.contains(&n) || !slot.strict {
        let other = rng.between(1, u64::from(cluster.oracle.initial.partitions) - 1);
        PartitionId((own.0 + u16::try_from(other).expect("few")) % cluster.oracle.initial.partitions)
    } else {
        own
    };
    let place = KeyLocation { keyspace: slot.keyspace, partition, gc_generation: GcGeneration(0) };
    let key = slot.key.clone();
    let wall_ms = cluster.nodes[n].now(cluster.now()).wall_ms;
    let write = Write {
        rid: RequestId { writer: rng.u128(), seq: 1 },
        issued: Hlc::from_ms(wall_ms),
        expires: None,
        body: VersionBody::Tombstone,
        seen: Supersedes::Nothing,
        retry: false,
    };
    let request = match rng.below(3) {
        0 => ReplicaRequest::MintVersion { place, key, write: Box::new(write) },
        1 => ReplicaRequest::StoreState { place, key, state: KeyState::default().encode() },
        _ => ReplicaRequest::ReadState { place, key, want: ReadMode::Full },
    };
    let node = &cluster.nodes[n];
    let envelope = Envelope {
        from: Address { node: node.id(), role: Role::Coordinator, slot: 0 },
        to: Address { node: node.id(), role: Role::Replica, slot: u32::from(partition.0) },
        op: OpId { generation: MISROUTED_GENERATION, seq: rng.u64() },
        ring_version: cluster.oracle.initial.ring_version,
        deadline: node.tick(cluster.now() + SECOND),
        body: Body::Replicate(request),
    };
    post_misrouted(cluster, n, partition, envelope);
    impostors::impersonate(cluster, n, rng);
}

/// Requests a page from a rebuilding replica, as if a second replica were rebuilding too.
fn request_page_early(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    let lost: Vec<PartitionId> = cluster.oracle.lost[n].iter().copied().collect();
    if lost.is_empty() {
        return;
    }
    let partition = lost[rng.index(lost.len())];
    let role = (Role::Replica, u32::from(partition.0));
    let other = &cluster.nodes[rng.index(cluster.nodes.len())];
    let envelope = Envelope {
        from: Address { node: other.id(), role: role.0, slot: role.1 },
        to: Address { node: cluster.nodes[n].id(), role: role.0, slot: role.1 },
        op: OpId { generation: EARLY_GENERATION, seq: rng.u64() },
        ring_version: cluster.oracle.initial.ring_version,
        deadline: cluster.nodes[n].tick(cluster.now() + SECOND),
        body: Body::Replicate(ReplicaRequest::ReadPage {
            partition,
            gc_generation: GcGeneration(0),
            after: None,
        }),
    };
    post_misrouted(cluster, n, partition, envelope);
}

fn post_misrouted(cluster: &mut Cluster, n: usize, partition: PartitionId, envelope: Envelope) {
    cluster.post(n, replica_actor(partition.0), Mail::Message(Box::new(envelope)));
}
