//! Membership messages from non-members: a node that never joined, and an empty clone of a member.

use crate::actor::Mail;
use crate::kernel::SECOND;
use crate::node::MEMBERSHIP;
use crate::recorder::coverage::Situation;
use crate::rng::SimRng;
use crate::world::World;
use anser_model::ring::{NodeName, Record, RosterEntry};
use anser_model::{DirectoryId, Member, NodeId, RingVersion};
use anser_proto::gossip::{DirectoryCheck, DirectoryMark, Gossip};
use anser_proto::{Address, Body, Envelope, OpId, Role};

/// An actor generation that no actor has, so that a member ignores the replies to its clone.
const IMPOSTOR_GENERATION: u32 = u32::MAX - 2;
/// Its ID sorts last in a roster.
const OUTSIDER: Member = Member { node: NodeId([0xff; 16]), folder: DirectoryId([0xff; 16]) };

impl World {
    /// Sends node `n` a forged ring record, or the probe of a clone.
    pub(super) fn impersonate(&mut self, n: usize, rng: &mut SimRng) {
        if self.nodes[n].ring_version == RingVersion(0) || self.nodes[n].is_stale {
            return;
        }
        let cloned = rng.index(self.nodes.len());
        if cloned == n {
            self.coverage.sometimes(Situation::ForgedRing);
            let record = self.forged_record();
            self.post_gossip(
                OUTSIDER.node,
                n,
                record.ring_version,
                Gossip::PushRing { records: vec![record.encode()] },
            );
        } else {
            self.coverage.sometimes(Situation::EmptyClone);
            let mark =
                DirectoryMark { directory: OUTSIDER.folder, records: 0, trust: DirectoryCheck::Unconfirmed };
            self.post_gossip(
                self.nodes[cloned].id(),
                n,
                RingVersion(0),
                Gossip::Probe { rumours: Vec::new(), mark },
            );
        }
    }

    /// The newest record as clients receive it, changed to make the outsider the only voter.
    fn forged_record(&self) -> Record {
        let mut record = Record::clone(&self.oracle.newest);
        let name = NodeName::new("outsider").expect("a valid name");
        record.roster.push(RosterEntry { member: OUTSIDER, name, ..self.nodes[0].entry.clone() });
        let ring_version = record.ring_version.next();
        let prev = self.oracle.newest.hash();
        let record = Record { ring_version, prev, voters: vec![OUTSIDER], mac_keys: vec![[0; 32]], ..record };
        record.check().expect("only the secret is wrong");
        record
    }

    fn post_gossip(&mut self, sender: NodeId, n: usize, ring_version: RingVersion, gossip: Gossip) {
        let address = |node| Address { node, role: Role::Membership, slot: 0 };
        let envelope = Envelope {
            from: address(sender),
            to: address(self.nodes[n].id()),
            op: OpId { generation: IMPOSTOR_GENERATION, seq: 1 },
            ring_version,
            deadline: self.nodes[n].tick(self.schedule.now() + SECOND),
            body: Body::Gossip(gossip),
        };
        self.post(n, MEMBERSHIP, Mail::Message(Box::new(envelope)));
    }
}
