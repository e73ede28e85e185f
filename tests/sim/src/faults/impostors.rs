//! Membership messages from non-members: a node that never joined, and an empty clone of a member.

use crate::actor::{MEMBERSHIP, Mail};
use crate::cluster::Cluster;
use crate::kernel::SECOND;
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_model::ring::{NodeName, Record, RosterEntry};
use anser_model::{DirectoryId, Member, NodeId, RingVersion};
use anser_proto::quorum::gossip::{DirectoryCheck, DirectoryMark, Gossip};
use anser_proto::{Address, Body, Envelope, OpId, Role};

/// An actor generation that no actor has, so that a member ignores the replies to its clone.
const IMPOSTOR_GENERATION: u32 = u32::MAX - 2;
/// Its ID sorts last in a roster.
const OUTSIDER: Member = Member { node: NodeId([0xff; 16]), folder: DirectoryId([0xff; 16]) };

/// Sends node `n` a forged ring record, or the probe of a clone.
pub(super) fn impersonate(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    if cluster.nodes[n].ring_version == RingVersion(0) || cluster.nodes[n].is_stale {
        return;
    }
    let cloned = rng.index(cluster.nodes.len());
    if cloned == n {
        cluster.recorder.sometimes(Situation::ForgedRing);
        let record = forged_record(cluster);
        post_gossip(
            cluster,
            OUTSIDER.node,
            n,
            record.ring_version,
            Gossip::PushRing { records: vec![record.encode()] },
        );
    } else {
        cluster.recorder.sometimes(Situation::EmptyClone);
        let mark =
            DirectoryMark { directory: OUTSIDER.folder, records: 0, trust: DirectoryCheck::Unconfirmed };
        post_gossip(
            cluster,
            cluster.nodes[cloned].id(),
            n,
            RingVersion(0),
            Gossip::Probe { rumours: Vec::new(), mark },
        );
    }
}

/// The newest record as clients receive it, changed to make the outsider the only voter.
fn forged_record(cluster: &Cluster) -> Record {
    let mut record = Record::clone(&cluster.oracle.newest);
    let name = NodeName::new("outsider").expect("a valid name");
    record.roster.push(RosterEntry { member: OUTSIDER, name, ..cluster.nodes[0].entry.clone() });
    let ring_version = record.ring_version.next();
    let prev = cluster.oracle.newest.hash();
    let record = Record { ring_version, prev, voters: vec![OUTSIDER], mac_keys: vec![[0; 32]], ..record };
    record.check().expect("only the secret is wrong");
    record
}

fn post_gossip(cluster: &mut Cluster, sender: NodeId, n: usize, ring_version: RingVersion, gossip: Gossip) {
    let address = |node| Address { node, role: Role::Membership, slot: 0 };
    let envelope = Envelope {
        from: address(sender),
        to: address(cluster.nodes[n].id()),
        op: OpId { generation: IMPOSTOR_GENERATION, seq: 1 },
        ring_version,
        deadline: cluster.nodes[n].tick(cluster.now() + SECOND),
        body: Body::Gossip(gossip),
    };
    cluster.post(n, MEMBERSHIP, Mail::Message(Box::new(envelope)));
}
