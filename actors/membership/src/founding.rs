//! The operator's conversation, and how a ring record comes into force: saved, adopted, published, and only then said.
//!
//! Keeps: one node is in one cluster for ever; a second genesis is refused. Deliberately absent: who may ask (the session
//! has read the certificate).

use crate::answers::describe_access;
use crate::membership::Membership;
use crate::ring_keeper::{Then, Verdict, judge};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{AcceptedLoss, DirectoryTrust, DiskRequest, Fact, Outbox, SlotName};
use anser_model::NodeId;
use anser_model::merkle::TreeId;
use anser_model::ring::Record;
use anser_proto::admin::{AdminReply, AdminRequest, CopiesDescription, NodeDescription};
use anser_proto::sync::TreeName;
use anser_proto::{Address, Body, OpId, Refusal, Tick};
use bytes::Bytes;
use core::net::SocketAddr;

/// Most operators that wait for a founding.
const WAITERS_MAX: usize = 16;

/// Somebody who waits for an answer, and until when.
pub(crate) type Asker = (Address, OpId, Tick);

/// A founding on its way to the disk.
#[derive(Debug, Default)]
pub(crate) struct Founding {
    waiters: Vec<Asker>,
    addresses: Vec<(NodeId, SocketAddr)>,
    /// Writes of the addresses on their way.
    pub peers_saves: u32,
}

impl Membership {
    /// Answers an operator.
    pub(crate) fn on_admin(&mut self, now: Tick, asker: Asker, request: AdminRequest, out: &mut Outbox) {
        let reply = if !self.is_loaded() {
            Some(Body::Refused(Refusal::NotServing))
        } else {
            match request {
                AdminRequest::DescribeNode => {
                    Some(Body::AdminReply(AdminReply::Node(Box::new(self.describe_node()))))
                }
                AdminRequest::FoundCluster { record, addresses } => {
                    self.found(now, asker, record, addresses, out)
                }
                AdminRequest::ChangeRing { id, change } => {
                    self.change_ring(now, asker, id, change, out);
                    None
                }
                AdminRequest::Meet { addresses } => {
                    let me = self.me();
                    for (node, address) in addresses.into_iter().filter(|(node, _)| *node != me) {
                        if self.learn_address(now, node, address) && self.speaks() {
                            self.send_rumours(now, node, out);
                        }
                    }
                    Some(Body::AdminReply(AdminReply::Met))
                }
                AdminRequest::DescribeAccess => Some(
                    self.ring
                        .newest()
                        .map_or(Body::Refused(Refusal::NotServing), |record| describe_access(record)),
                ),
                AdminRequest::DescribeStored => {
                    Some(Body::AdminReply(AdminReply::Stored { bytes: self.stored.values().sum() }))
                }
                AdminRequest::DescribeCopies => {
                    Some(Body::AdminReply(AdminReply::Copies(self.describe_copies())))
                }
                AdminRequest::AcceptLoss { whole, gone } => {
                    let whole = whole.into_iter().map(|(at, nodes)| (at, nodes.into_iter().collect()));
                    let tree = |TreeName { partition, keyspace }| TreeId { partition, keyspace };
                    let accepted =
                        AcceptedLoss { whole: whole.collect(), gone: gone.into_iter().map(tree).collect() };
                    out.publish(Fact::LossAccepted(Arc::new(accepted)));
                    Some(Body::AdminReply(AdminReply::LossAccepted))
                }
            }
        };
        if let Some(body) = reply {
            self.send(asker.0, asker.1, asker.2, body, out);
        }
    }

    fn describe_node(&self) -> NodeDescription {
        NodeDescription {
            member: self.config.member,
            name: self.config.name.clone(),
            dc: self.config.dc.clone(),
            zone: self.config.zone.clone(),
            weight: self.config.weight,
            address: self.config.address,
            genesis: self.ring.genesis(),
        }
    }

    fn describe_copies(&self) -> CopiesDescription {
        let lost = self.copies.values().flat_map(|copies| copies.joining.iter().copied());
        let gone = self.copies.values().flat_map(|copies| copies.gone.iter());
        let name = |&TreeId { partition, keyspace }: &TreeId| TreeName { partition, keyspace };
        CopiesDescription { member: self.config.member, lost: lost.collect(), gone: gone.map(name).collect() }
    }

    /// Takes a genesis in. None: the answer follows when it is durable.
    fn found(
        &mut self,
        now: Tick,
        asker: Asker,
        bytes: Bytes,
        mut addresses: Vec<(NodeId, SocketAddr)>,
        out: &mut Outbox,
    ) -> Option<Body> {
        let Ok(record) = Record::decode(&bytes) else {
            return Some(Body::AdminReply(AdminReply::BadGenesis));
        };
        let verdict = judge(None, &record, &self.me(), &self.config.cluster_name);
        if verdict != Verdict::Adopt {
            return Some(Body::AdminReply(AdminReply::BadGenesis));
        }
        let names_directory =
            record.entry(&self.me()).is_some_and(|entry| entry.member == self.config.member);
        match self.ring.latest() {
            Some(known) if known.cluster != record.cluster => {
                return Some(Body::AdminReply(AdminReply::AlreadyFounded));
            }
            // This folder took another's place: what the members know by now, they tell.
            None if !names_directory => return Some(Body::AdminReply(AdminReply::BadGenesis)),
            Some(_) | None => {}
        }
        if self.disk_failed {
            return Some(Body::Refused(Refusal::DiskFailed));
        }
        if self.founding.waiters.len() >= WAITERS_MAX {
            return Some(Body::Refused(Refusal::Busy));
        }
        addresses.retain(|(node, _)| *node != self.me() && record.entry(node).is_some());
        addresses.sort_unstable();
        addresses.dedup_by_key(|(node, _)| *node);
        self.founding.waiters.push(asker);
        self.save_peers(&addresses, out);
        if self.ring.newest().is_some() {
            self.learn_addresses(now, &addresses);
        } else {
            self.founding.addresses = addresses;
        }
        if self.ring.latest().is_none()
            && let Some(slot) = self.ring.begin(bytes, record, None)
        {
            out.disk(DiskRequest::Save { slot: SlotName::Ring, bytes: slot });
        }
        None
    }

    /// What was saved of the ring is durable: a record is in force, or a vote may be said.
    pub(crate) fn on_ring_saved(&mut self, now: Tick, out: &mut Outbox) {
        let is_first = self.ring.newest().is_none();
        match self.ring.saved() {
            Some(Then::Adopt { record, teller }) => self.on_adopted(now, record, is_first, teller, out),
            Some(Then::Say { to, op, vote }) => self.reply(now, to, op, vote, out),
            Some(Then::Leave) => out.publish(Fact::DirectoryJudged(DirectoryTrust::Removed)),
            None => {}
        }
        self.answer_waiters(out);
    }

    fn on_adopted(
        &mut self,
        now: Tick,
        record: Arc<Record>,
        is_first: bool,
        teller: Option<NodeId>,
        out: &mut Outbox,
    ) {
        let me = self.me();
        let ring = &self.ring;
        let counts = |node: &NodeId| ring.counts(node) == Some(true);
        self.peers.retain(counts);
        self.directories.retain(counts);
        self.spread.retain(|node| *node == me || counts(node));
        self.proposing.retain(counts);
        out.publish(Fact::RingAdopted(Arc::clone(&record)));
        let addresses = core::mem::take(&mut self.founding.addresses);
        self.learn_addresses(now, &addresses);
        match teller {
            _ if !self.speaks() => {}
            _ if is_first => self.greet_all(now),
            Some(teller) => self.send_rumours(now, teller, out),
            None => self.tell_record(now, out),
        }
        self.on_next_record(now, &record, out);
    }

    /// What is kept of the peers is durable.
    pub(crate) fn on_peers_saved(&mut self, out: &mut Outbox) {
        self.founding.peers_saves = self.founding.peers_saves.saturating_sub(1);
        if self.founding.peers_saves == 0 {
            self.directories.saved();
        }
        self.answer_waiters(out);
    }

    /// Nothing more becomes durable: nobody is to wait for it.
    pub(crate) fn refuse_waiters(&mut self, out: &mut Outbox) {
        for (to, op, deadline) in core::mem::take(&mut self.founding.waiters) {
            self.send(to, op, deadline, Body::Refused(Refusal::DiskFailed), out);
        }
    }

    fn answer_waiters(&mut self, out: &mut Outbox) {
        if self.founding.peers_saves > 0 || self.ring.is_saving() {
            return;
        }
        for (to, op, deadline) in core::mem::take(&mut self.founding.waiters) {
            self.send(to, op, deadline, Body::AdminReply(AdminReply::Founded), out);
        }
    }

    fn learn_addresses(&mut self, now: Tick, addresses: &[(NodeId, SocketAddr)]) {
        for (node, address) in addresses {
            self.learn_address(now, *node, *address);
        }
    }
}
