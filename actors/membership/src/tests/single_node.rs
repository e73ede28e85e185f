//! A harness that drives one machine, event by event, and returns its effects.

use super::harness::{WALL_MS, address, addresses_slot, config, genesis, member, membership, session};
use crate::slots::RingSlot;
use crate::{MemberConfig, Membership};
use anser_machine::{Effect, Event, Feedback, Machine, Now, Outbox, SlotName};
use anser_model::ring::{MemberState, Record};
use anser_model::{NodeId, RingVersion};
use anser_proto::quorum::gossip::{Gossip, PeerState, Rumour};
use anser_proto::{Body, Envelope, OpId, Tick};
use bytes::Bytes;
use std::net::SocketAddr;

/// The machine of node 0. The test plays the other nodes.
pub struct SingleNode {
    pub machine: Membership,
    pub now_ms: u64,
}

impl SingleNode {
    /// A node that has not read its slots yet.
    pub fn fresh() -> SingleNode {
        SingleNode::configured(config(0, 1))
    }

    /// A node with these settings that has not read its slots yet.
    pub fn configured(config: MemberConfig) -> SingleNode {
        let mut alone = SingleNode { machine: Membership::new(config), now_ms: 1000 };
        assert_eq!(alone.machine.next_timeout(), Some((Tick(0), "start")));
        alone.timeout();
        alone
    }

    /// An active node in a cluster of `of` members, or in no cluster if `of` is 0.
    pub fn active(of: usize) -> SingleNode {
        SingleNode::fresh().join(of, (of > 0).then(|| genesis(of)).as_ref())
    }

    /// An active node that is the only voter, and replaces members that have been dead for `after_ms`.
    pub fn replacing(after_ms: u64, mut record: Record) -> SingleNode {
        record.voters = vec![member(0)];
        let config = MemberConfig { replace_after_ms: Some(after_ms), ..config(0, 1) };
        SingleNode::configured(config).join(record.roster.len(), Some(&record))
    }

    /// Loads `record`, and receives gossip from the nodes below `of`.
    pub fn join(mut self, of: usize, record: Option<&Record>) -> SingleNode {
        let ring = record.map(|record| RingSlot::with_genesis(record.encode()).encode());
        let addresses: Vec<_> = (1..of).map(|n| (member(n).node, address(n))).collect();
        self.load(ring, &addresses);
        let is_away = |n: usize| {
            let entry = record.and_then(|record| record.entry(&member(n).node));
            entry.is_some_and(|entry| entry.state == MemberState::Replaced)
        };
        for n in (1..of).filter(|n| !is_away(*n)) {
            self.receive(n, Gossip::PushPullReply { rumours: vec![rumour(n, 1, PeerState::Alive)] });
        }
        self
    }

    /// Completes the startup with this ring slot and these saved addresses.
    pub fn load(&mut self, ring: Option<Bytes>, addresses: &[(NodeId, SocketAddr)]) {
        self.own(Feedback::Loaded { slot: SlotName::Ring, bytes: ring });
        self.own(Feedback::Loaded { slot: SlotName::Incarnation, bytes: None });
        let bytes = Some(addresses_slot(addresses));
        self.own(Feedback::Loaded { slot: SlotName::Peers, bytes });
        self.own(Feedback::Saved { slot: SlotName::Incarnation });
    }

    pub fn timeout(&mut self) -> Vec<Effect> {
        let mut out = Outbox::new();
        self.machine.handle_timeout(self.now(), &mut out);
        out.drain().collect()
    }

    pub fn event(&mut self, event: Event) -> Vec<Effect> {
        let mut out = Outbox::new();
        self.machine.handle(self.now(), event, &mut out);
        out.drain().collect()
    }

    pub fn own(&mut self, feedback: Feedback) -> Vec<Effect> {
        self.event(Event::Own(feedback))
    }

    /// Delivers gossip from node `n`.
    pub fn receive(&mut self, n: usize, gossip: Gossip) -> Vec<Effect> {
        self.receive_at(n, RingVersion(0), gossip)
    }

    pub fn receive_at(&mut self, n: usize, ring_version: RingVersion, gossip: Gossip) -> Vec<Effect> {
        let from = membership(member(n).node);
        let to = membership(member(0).node);
        let op = OpId { generation: 5, seq: 77 };
        let body = Body::Gossip(gossip);
        self.event(Event::Message(Envelope { from, to, op, ring_version, deadline: Tick(u64::MAX), body }))
    }

    /// Delivers a request from a client session.
    pub fn ask(&mut self, body: Body) -> Vec<Effect> {
        let from = session(member(0).node);
        let to = membership(member(0).node);
        let op = OpId { generation: 5, seq: 78 };
        let ring_version = RingVersion(0);
        self.event(Event::Message(Envelope { from, to, op, ring_version, deadline: Tick(9), body }))
    }

    /// Runs the timers for `ms`, and returns the effects.
    pub fn run_ms(&mut self, ms: u64) -> Vec<Effect> {
        let end = Tick((self.now_ms + ms) * 1000);
        let mut effects = Vec::new();
        while let Some((at, _)) = self.machine.next_timeout().filter(|(at, _)| *at <= end) {
            self.now_ms = self.now_ms.max(at.0.div_ceil(1000));
            effects.extend(self.timeout());
        }
        self.now_ms = end.0 / 1000;
        effects
    }

    pub fn now(&self) -> Now {
        Now { tick: Tick(self.now_ms * 1000), wall_ms: WALL_MS + self.now_ms }
    }
}

pub fn rumour(n: usize, incarnation: u64, state: PeerState) -> Rumour {
    Rumour { node: member(n).node, address: address(n), incarnation, state }
}

pub fn sent_gossip(effects: &[Effect]) -> Vec<(NodeId, OpId, Gossip)> {
    let gossip = |effect: &Effect| match effect {
        Effect::Send(Envelope { to, op, body: Body::Gossip(gossip), .. }) => {
            Some((to.node, *op, gossip.clone()))
        }
        _ => None,
    };
    effects.iter().filter_map(gossip).collect()
}
