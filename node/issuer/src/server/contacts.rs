//! The members that the issuer remembers, so that it reaches the cluster after its seeds were replaced.
//!
//! Invariant (I-217): only a ring that is at least as new replaces the contacts. The file is a cache, so an
//! issuer without a usable one starts from its seeds.

use anser_proto::client::{ClusterReply, MemberView};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The version of the file.
const VERSION: u32 = 1;
/// The most members that are remembered.
const CONTACTS_MAX: usize = 16;

/// The content of the issuer's `members.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contacts {
    version: u32,
    /// The seeds that led to these members. Other seeds may be meant to lead to another cluster.
    seeds: Vec<String>,
    cluster_id: String,
    ring_version: u64,
    pub(super) members: Vec<Contact>,
}

/// A member's latest known address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contact {
    /// The member's ID in hexadecimal, since another machine may take over the address.
    pub(super) node: String,
    pub(super) address: SocketAddr,
}

impl Contacts {
    /// Parses the file.
    pub fn decode(text: &str) -> Option<Contacts> {
        let contacts: Contacts = serde_json::from_str(text).ok()?;
        (contacts.version == VERSION && contacts.members.len() <= CONTACTS_MAX).then_some(contacts)
    }

    pub(super) fn encode(&self) -> String {
        // Serializing strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }

    /// The contacts with which an issuer starts, given the text of its file.
    pub(super) fn restore(text: &str, mut seeds: Vec<String>) -> Contacts {
        seeds.sort();
        match Contacts::decode(text) {
            Some(saved) if saved.seeds == seeds => saved,
            _ => Contacts { version: VERSION, seeds, ..Contacts::default() },
        }
    }

    /// Takes over the members in a node's answer, unless the answer is stale.
    pub(super) fn learn(&mut self, cluster: &ClusterReply) {
        if cluster.id == self.cluster_id && cluster.step.0 < self.ring_version {
            return;
        }
        // Live members come first. IDs are random, so their order picks members of every site.
        let mut members: Vec<&MemberView> = cluster.members.iter().collect();
        members.sort_by_key(|member| (member.state, member.node));
        let contacts = members.into_iter().filter_map(|member| self.contact_of(member));
        self.members = contacts.take(CONTACTS_MAX).collect();
        self.cluster_id.clone_from(&cluster.id);
        self.ring_version = cluster.step.0;
    }

    /// A node that has just started may lack a member's address, in which case the previous one stays.
    fn contact_of(&self, member: &MemberView) -> Option<Contact> {
        let node = member.node.to_string();
        match member.address {
            Some(address) => Some(Contact { node, address }),
            None => self.members.iter().find(|known| known.node == node).cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{DcName, NodeName, ZoneName};
    use anser_model::{NodeId, RingVersion};
    use anser_proto::quorum::gossip::PeerState;

    const GOLDEN: &str = "{\"version\":1,\"seeds\":[\"a:1\"],\"cluster_id\":\"c\",\"ring_version\":5,\
                          \"members\":[{\"node\":\"07\",\"address\":\"127.0.0.1:1\"}]}\n";

    fn answer(id: &str, ring_version: u64, port: Option<u16>) -> ClusterReply {
        let node = NodeId::of_public_key(b"key");
        let member = MemberView {
            node,
            name: NodeName::new("n1").unwrap(),
            dc: DcName::new("dc1").unwrap(),
            zone: ZoneName::new("a").unwrap(),
            weight: 1,
            address: port.map(|port| SocketAddr::from(([127, 0, 0, 1], port))),
            state: PeerState::Alive,
            incarnation: 0,
            replicas: 0,
        };
        let step = RingVersion(ring_version);
        ClusterReply {
            name: "shop".into(),
            id: id.into(),
            seen_by: node,
            step,
            partitions: 16,
            members: vec![member],
        }
    }

    #[test]
    fn file_is_stable_and_serves_only_the_same_seeds() {
        assert_eq!(Contacts::restore(GOLDEN, vec!["a:1".into()]).encode(), GOLDEN);
        let newer = GOLDEN.replace("\"version\":1", "\"version\":2");
        for (text, seed) in [(GOLDEN, "b:1"), (newer.as_str(), "a:1"), ("{", "a:1")] {
            assert!(Contacts::restore(text, vec![seed.into()]).members.is_empty());
        }
    }

    #[test]
    fn stale_answer_does_not_replace_the_contacts() {
        let mut contacts = Contacts::decode(GOLDEN).unwrap();
        for (answer, expected_port) in [
            (answer("c", 4, Some(2)), 1),
            (answer("c", 5, Some(3)), 3),
            (answer("c", 6, None), 3),
            (answer("another", 1, Some(4)), 4),
        ] {
            contacts.learn(&answer);
            assert_eq!(contacts.members[0].address.port(), expected_port);
        }
    }
}
