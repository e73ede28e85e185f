//! What clients are told: the ring without its keys, and the cluster as this node sees it.

use crate::membership::Membership;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::ring::{AccessList, Record, RosterEntry};
use anser_model::{Hlc, NodeId};
use anser_proto::Body;
use anser_proto::admin::{AccessDescription, AdminReply};
use anser_proto::client::{
    ClientReply, ClusterReply, DifferencesReply, Failure, MemberView, Outcome, RingReply,
};
use anser_proto::gossip::PeerState;
use core::net::SocketAddr;

/// The record as clients receive it. A key of zeros replaces the MAC keys, since a record needs at least one. The access list is
/// for operators only; without it the record encodes in format 2, which 0.2.0 clients read.
fn blank(record: &Record) -> Record {
    Record { mac_keys: vec![[0; 32]], access: AccessList::default(), ..record.clone() }
}

/// The reply to an operator's request for the access list.
pub(crate) fn describe_access(record: &Record) -> Body {
    let members = record.roster.iter().map(|entry| (entry.member.node, entry.name.clone())).collect();
    Body::AdminReply(AdminReply::Access(AccessDescription {
        step: record.step,
        list: record.access.clone(),
        members,
    }))
}

impl Membership {
    /// The ring record and the members' addresses.
    pub(crate) fn describe_ring(&self, wall_ms: u64) -> ClientReply {
        self.answer(wall_ms, |record| {
            Outcome::Ring(RingReply { record: blank(record).encode_as_first(), addresses: self.addresses() })
        })
    }

    /// The same record in its own form, with the copies that move.
    pub(crate) fn describe_record(&self, wall_ms: u64) -> ClientReply {
        self.answer(wall_ms, |record| Outcome::Record(blank(record).encode()))
    }

    /// The cluster as this node sees it.
    pub(crate) fn describe_cluster(&self, wall_ms: u64) -> ClientReply {
        self.answer(wall_ms, |record| {
            let mut members: Vec<MemberView> = record.roster.iter().map(|entry| self.view(entry)).collect();
            members.sort_by(|a, b| a.name.cmp(&b.name).then(a.node.cmp(&b.node)));
            Outcome::Cluster(ClusterReply {
                name: record.cluster_name.clone(),
                id: record.cluster.to_string(),
                seen_by: self.me(),
                step: record.step,
                partitions: record.partitions,
                members,
            })
        })
    }

    /// The keyspaces, with their properties.
    pub(crate) fn describe_keyspaces(&self, wall_ms: u64) -> ClientReply {
        self.answer(wall_ms, |record| Outcome::Keyspaces(record.keyspaces.clone()))
    }

    /// What differs between the members.
    pub(crate) fn describe_differences(&self, wall_ms: u64) -> ClientReply {
        self.answer(wall_ms, |_| {
            let clocks = self.clocks.told();
            Outcome::Differences(DifferencesReply {
                old: self.old_members(),
                clocks_ahead_ms: clocks.ahead_ms.iter().map(|(node, ahead_ms)| (*node, *ahead_ms)).collect(),
                clocks_agreed: clocks.agreed,
            })
        })
    }

    fn answer(&self, wall_ms: u64, outcome: impl FnOnce(&Record) -> Outcome) -> ClientReply {
        // A removed node receives no more records, so its last one is stale for ever.
        let outcome = match self.ring.newest().filter(|_| !self.ring.cell.removed) {
            Some(record) => outcome(record),
            None => Outcome::Failed(Failure::NotReady),
        };
        ClientReply { clock: Hlc::from_ms(wall_ms), outcome }
    }

    fn addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let mut addresses: Vec<_> = self.peers.iter().map(|(node, peer)| (*node, peer.address)).collect();
        addresses.push((self.me(), self.config.address));
        addresses.sort_unstable();
        addresses
    }

    /// One member. Of whom not even an address is known, nothing was ever heard.
    fn view(&self, entry: &RosterEntry) -> MemberView {
        let node = entry.member.node;
        let (address, state, incarnation) = if node == self.me() {
            (Some(self.config.address), PeerState::Alive, self.claim.said())
        } else {
            match self.peers.get(&node) {
                Some(peer) => (Some(peer.address), peer.state, peer.incarnation),
                None => (None, PeerState::Dead, 0),
            }
        };
        MemberView {
            node,
            name: entry.name.clone(),
            dc: entry.dc.clone(),
            zone: entry.zone.clone(),
            weight: entry.weight.get(),
            address,
            state,
            incarnation,
            replicas: self.ring.replicas_of(&node),
        }
    }
}
