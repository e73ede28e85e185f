//! A cluster of membership machines in virtual time, with message delay and loss, and a disk per node.
//!
//! Every datagram is encoded, to assert that it fits the size limit.

use crate::slots::{PeersSlot, encode};
use crate::{MemberConfig, Membership, Probing};
use anser_machine::{
    ClockOffsets, Count, DirectoryTrust, DiskRequest, Effect, Event, Fact, Feedback, Machine, MemberRefusal,
    Now, Outbox, Peers, Random, SlotName,
};
use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, Member, NodeId, RingVersion};
use anser_proto::admin::AdminRequest;
use anser_proto::frame::{self, DATAGRAM_BYTES_MAX};
use anser_proto::quorum::gossip::{DirectoryMark, Gossip, PeerState, RememberedMark, Rumour};
use anser_proto::quorum::join::JoinStatus;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, TrafficClass, Version};
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

pub const WALL_MS: u64 = 1_700_000_000_000;
const DISK_US: u64 = 5_000;

pub fn member(n: usize) -> Member {
    let mut node = [0; 16];
    node[..8].copy_from_slice(&(n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    node[8..].copy_from_slice(&(n as u64).to_be_bytes());
    Member { node: NodeId(node), folder: DirectoryId([7; 16]) }
}

pub fn address(n: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 4000 + n as u16))
}

pub fn membership(node: NodeId) -> Address {
    Address { node, role: Role::Membership, slot: 0 }
}

pub fn session(node: NodeId) -> Address {
    Address { node, role: Role::Session, slot: 9 }
}

/// The arrival of gossip at ring version 1, without a deadline.
pub fn gossip_event(from: NodeId, to: NodeId, op: OpId, gossip: Gossip) -> Event {
    Event::Message(Envelope {
        from: membership(from),
        to: membership(to),
        op,
        ring_version: RingVersion(1),
        deadline: Tick(u64::MAX),
        body: Body::Gossip(gossip),
    })
}

/// A peers slot that holds only addresses.
pub fn addresses_slot(addresses: &[(NodeId, SocketAddr)]) -> Bytes {
    encode(&PeersSlot { addresses: addresses.to_vec(), directories: Vec::new() })
}

/// A probe with an empty directory mark.
pub fn probe(rumours: Vec<Rumour>) -> Gossip {
    Gossip::Probe { rumours, mark: DirectoryMark::default() }
}

/// An acknowledgement with an empty directory mark.
pub fn ack(rumours: Vec<Rumour>) -> Gossip {
    Gossip::ProbeAck { rumours, mark: DirectoryMark::default(), remembered: RememberedMark::Nothing }
}

pub fn config(n: usize, seed: u64) -> MemberConfig {
    MemberConfig {
        shards: 1,
        member: member(n),
        name: NodeName::new(format!("n{n}")).unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        address: address(n),
        cluster_name: "tests".into(),
        probing: Probing::default(),
        generation: 0,
        random_seed: seed * 1000 + n as u64,
        replace_after_ms: None,
        remove_after: crate::RemoveAfter::Off,
        protocol: Version::NEWEST,
        cluster_version: Version::NEWEST,
        quarantined: Vec::new(),
    }
}

pub fn genesis(n: usize) -> Record {
    genesis_of(ClusterId([1; 16]).with_removal_by_default(), "tests", n)
}

pub fn genesis_of(cluster: ClusterId, name: &str, n: usize) -> Record {
    let entry = |n| RosterEntry {
        member: member(n),
        name: NodeName::new(format!("n{n}")).unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let mut roster: Vec<RosterEntry> = (0..n).map(entry).collect();
    roster.sort_by_key(|entry| entry.member);
    Record::genesis(ClusterSpec {
        cluster,
        cluster_name: name.into(),
        roster,
        partitions: 16,
        seed: 5,
        mac_key: [3; 32],
    })
    .unwrap()
}

#[allow(clippy::large_enum_variant, reason = "tests queue few messages")]
enum Delivery {
    Message(Envelope),
    Feedback(NodeId, Feedback),
    Fact(NodeId, Fact),
}

pub struct Host {
    pub machine: Membership,
    pub slots: BTreeMap<SlotName, Bytes>,
    pub running: bool,
    pub peers: Arc<Peers>,
    pub stuttering: Arc<BTreeSet<NodeId>>,
    pub ring: Option<Arc<Record>>,
    /// The number of records in the node's log.
    pub records: u64,
    /// The node's verdict on its data directory.
    pub trust: Option<DirectoryTrust>,
    /// The cluster protocol version in the data directory.
    pub protocol: Version,
    /// The error of the node's system clock.
    pub clock_ms: i64,
    pub clocks: Arc<ClockOffsets>,
    /// The duration of a disk request.
    pub disk_us: u64,
    /// Every change of a peer's state, as published.
    pub transitions: Vec<(u64, NodeId, PeerState)>,
    due: Option<u64>,
}

impl Host {
    fn system_now(&self, now_us: u64) -> Now {
        Now { tick: Tick(now_us), wall_ms: (WALL_MS + now_us / 1000).saturating_add_signed(self.clock_ms) }
    }

    /// The error of the node's corrected clock, in milliseconds.
    pub fn corrected_error_ms(&self, now_us: u64) -> i64 {
        self.clocks.correction.apply(self.system_now(now_us)).base_ms() - WALL_MS.cast_signed()
    }
}

pub struct Cluster {
    pub now_us: u64,
    pub hosts: BTreeMap<NodeId, Host>,
    pub ids: Vec<NodeId>,
    pub loss_percent: u64,
    /// Messages take 500 microseconds, plus up to this many.
    pub delay_us_max: u64,
    /// Links that drop all messages, as (from, to).
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Messages sent to client sessions.
    pub replies: Vec<Envelope>,
    pub refusals: Vec<MemberRefusal>,
    pub join_statuses: BTreeMap<NodeId, Option<JoinStatus>>,
    pub messages: u64,
    /// The record of each ring version, from the first node that adopted it.
    pub decided: BTreeMap<RingVersion, Arc<Record>>,
    /// Whether a fact was published since the last check of the stop condition.
    news: bool,
    queue: BTreeMap<(u64, u64), Delivery>,
    seq: u64,
    seed: u64,
    random: Random,
}

impl Cluster {
    /// Creates `n` nodes that do not know each other.
    pub fn new(n: usize, seed: u64) -> Cluster {
        let mut cluster = Cluster {
            now_us: 1_000_000,
            hosts: BTreeMap::new(),
            ids: (0..n).map(|n| member(n).node).collect(),
            loss_percent: 0,
            delay_us_max: 2_000,
            cut: BTreeSet::new(),
            replies: Vec::new(),
            refusals: Vec::new(),
            join_statuses: BTreeMap::new(),
            messages: 0,
            decided: BTreeMap::new(),
            news: false,
            queue: BTreeMap::new(),
            seq: 0,
            seed,
            random: Random::new(seed),
        };
        for n in 0..n {
            let machine = Membership::new(config(n, seed));
            let host = Host {
                machine,
                slots: BTreeMap::new(),
                running: true,
                peers: Arc::default(),
                stuttering: Arc::default(),
                ring: None,
                records: 0,
                trust: None,
                protocol: Version::NEWEST,
                clock_ms: 0,
                disk_us: DISK_US,
                clocks: Arc::default(),
                transitions: Vec::new(),
                due: Some(0),
            };
            cluster.hosts.insert(member(n).node, host);
            cluster.grow(n, 0);
        }
        cluster
    }

    /// A cluster that is initialized at every node, and in which all nodes see each other alive.
    pub fn initialized(n: usize, seed: u64) -> Cluster {
        let mut cluster = Cluster::new(n, seed);
        cluster.run_ms(50);
        for i in 0..n {
            cluster.initialize(i, n);
        }
        cluster.run_ms(3000);
        assert!(cluster.all_alive(), "all nodes are alive");
        cluster
    }

    /// Completes a handshake at the newest protocol version between all pairs of nodes.
    pub fn meet(&mut self) {
        let ids = self.ids.clone();
        for (at, node) in ids.iter().flat_map(|at| ids.iter().map(move |node| (*at, *node))) {
            if at != node {
                let version = Version::NEWEST;
                self.step(at, Some(Event::Fact(Fact::PeerProtocol { node, version })));
            }
        }
    }

    /// Initializes a cluster of the first `n` nodes, at node `at`.
    pub fn initialize(&mut self, at: usize, n: usize) {
        let addresses = (0..n).map(|n| (member(n).node, address(n))).collect();
        let request = AdminRequest::InitCluster { record: genesis(n).encode(), addresses };
        self.ask(self.ids[at], Body::Admin(request));
    }

    /// Delivers a request from a client session.
    pub fn ask(&mut self, node: NodeId, body: Body) {
        self.ask_until(node, 1, Tick(u64::MAX), body);
    }

    /// Like `ask`, with a sequence number and a deadline.
    pub fn ask_until(&mut self, node: NodeId, seq: u64, deadline: Tick, body: Body) {
        let envelope = Envelope {
            from: session(node),
            to: membership(node),
            op: OpId { generation: 0, seq },
            ring_version: Default::default(),
            deadline,
            body,
        };
        self.step(node, Some(Event::Message(envelope)));
    }

    /// Pauses a node, which then neither sends nor receives.
    pub fn stop(&mut self, node: NodeId) {
        self.hosts.get_mut(&node).unwrap().running = false;
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, node: NodeId) {
        self.hosts.get_mut(&node).unwrap().running = true;
    }

    /// Restarts a node from its disk.
    pub fn restart(&mut self, n: usize) {
        let node = self.ids[n];
        let gone = |delivery: &Delivery| matches!(delivery, Delivery::Feedback(of, _) if *of == node);
        self.queue.retain(|_, delivery| !gone(delivery));
        let host = self.hosts.get_mut(&node).unwrap();
        let config = MemberConfig { cluster_version: host.protocol, ..config(n, self.seed + self.now_us) };
        host.machine = Membership::new(config);
        host.running = true;
        host.due = Some(0);
        host.trust = None;
        host.clocks = Arc::default();
        self.grow(n, 0);
    }

    /// Restarts a node from a copy of its data directory whose log has `records` records.
    pub fn restore(&mut self, n: usize, records: u64) {
        self.host(n).records = records;
        self.restart(n);
    }

    pub fn host(&mut self, n: usize) -> &mut Host {
        self.hosts.get_mut(&self.ids[n]).unwrap()
    }

    /// Appends `by` records to a node's log.
    pub fn grow(&mut self, n: usize, by: u64) {
        let host = self.host(n);
        host.records += by;
        let fact = Fact::LogGrown { shard: 0, records: Some(host.records) };
        self.step(self.ids[n], Some(Event::Fact(fact)));
        let fact = Fact::ReplicasChanged { shard: 0, copies: Arc::default() };
        self.step(self.ids[n], Some(Event::Fact(fact)));
    }

    pub fn run_ms(&mut self, ms: u64) {
        self.run_until(ms, |_| false);
    }

    /// Runs until `done` or for `ms`, and returns whether `done` holds. It is checked whenever a fact is
    /// published.
    pub fn run_until(&mut self, ms: u64, mut done: impl FnMut(&Cluster) -> bool) -> bool {
        self.news = true;
        let end_us = self.now_us + ms * 1000;
        loop {
            let delivery = self.queue.first_key_value().map(|((at, _), _)| *at).unwrap_or(u64::MAX);
            let running = self.hosts.iter().filter(|(_, host)| host.running);
            let timer = running.filter_map(|(node, host)| host.due.map(|due| (due, *node))).min();
            let timer_at = timer.map_or(u64::MAX, |(at, _)| at);
            let next = delivery.min(timer_at).max(self.now_us);
            if next > end_us {
                self.now_us = end_us;
                return done(self);
            }
            self.now_us = next;
            if timer_at <= delivery {
                self.step(timer.unwrap().1, None);
            } else {
                let (_, delivery) = self.queue.pop_first().unwrap();
                match delivery {
                    Delivery::Feedback(node, feedback) => self.step(node, Some(Event::Own(feedback))),
                    Delivery::Fact(node, fact) => self.step(node, Some(Event::Fact(fact))),
                    Delivery::Message(envelope) if self.hosts[&envelope.to.node].running => {
                        self.step(envelope.to.node, Some(Event::Message(envelope)));
                    }
                    Delivery::Message(_) => {}
                }
            }
            if std::mem::take(&mut self.news) && done(self) {
                return true;
            }
        }
    }

    /// Whether every running node sees the nodes `of`, other than itself, in `state`.
    pub fn all_agree(&self, state: PeerState, of: &[NodeId]) -> bool {
        self.all_see(of, |seen| seen == state)
    }

    /// Whether every running node sees all other nodes alive.
    pub fn all_alive(&self) -> bool {
        self.all_agree(PeerState::Alive, &self.ids)
    }

    /// Like `all_agree`, with a predicate on the state.
    pub fn all_see(&self, of: &[NodeId], says: impl Fn(PeerState) -> bool) -> bool {
        self.hosts.iter().filter(|(_, host)| host.running).all(|(at, host)| {
            let others = of.iter().filter(|node| *node != at);
            others.into_iter().all(|node| host.peers.get(node).is_some_and(|peer| says(peer.state)))
        })
    }

    /// The number of published transitions to `state`, over all nodes, since `since_us`.
    pub fn transitions_to(&self, state: PeerState, since_us: u64) -> usize {
        let transitions = self.hosts.values().flat_map(|host| &host.transitions);
        transitions.filter(|(at, _, to)| *at >= since_us && *to == state).count()
    }

    /// One step of a machine: an event, or its timeout.
    pub fn step(&mut self, node: NodeId, event: Option<Event>) {
        let host = self.hosts.get_mut(&node).unwrap();
        let now = host.system_now(self.now_us);
        let mut out = Outbox::new();
        match event {
            Some(event) => host.machine.handle(now, event, &mut out),
            None => host.machine.handle_timeout(now, &mut out),
        }
        host.due = host.machine.next_timeout().map(|(at, _)| at.0);
        for effect in out.drain() {
            self.carry_out(node, effect);
        }
    }

    fn carry_out(&mut self, node: NodeId, effect: Effect) {
        match effect {
            Effect::Send(envelope) => self.send(envelope),
            Effect::Disk(request) => {
                let host = self.hosts.get_mut(&node).unwrap();
                let feedback = match request {
                    DiskRequest::Load { slot } => {
                        Feedback::Loaded { slot, bytes: host.slots.get(&slot).cloned() }
                    }
                    DiskRequest::Save { slot, bytes } => {
                        host.slots.insert(slot, bytes);
                        Feedback::Saved { slot }
                    }
                    DiskRequest::UpgradeFormat(version) => {
                        host.protocol = version;
                        Feedback::FormatUpgraded(version)
                    }
                    other => panic!("unexpected disk request: {other:?}"),
                };
                self.enqueue(self.now_us + self.hosts[&node].disk_us, Delivery::Feedback(node, feedback));
            }
            Effect::Publish(Fact::PeersChanged(peers)) => {
                self.news = true;
                let host = self.hosts.get_mut(&node).unwrap();
                for (peer, view) in peers.iter() {
                    if host.peers.get(peer).map(|before| before.state) != Some(view.state) {
                        host.transitions.push((self.now_us, *peer, view.state));
                    }
                }
                host.peers = peers;
            }
            Effect::Publish(Fact::RingAdopted(record)) => {
                self.news = true;
                let saved =
                    crate::slots::RingSlot::decode(&self.hosts[&node].slots[&SlotName::Ring]).unwrap();
                assert_eq!(saved.newest, Some(record.encode()), "durable before it is published");
                let decided = self.decided.entry(record.ring_version).or_insert_with(|| Arc::clone(&record));
                assert_eq!(*decided, record, "one record per ring version");
                let before = self.hosts.get_mut(&node).unwrap().ring.replace(Arc::clone(&record));
                assert!(
                    before.is_none_or(|before| before.ring_version <= record.ring_version),
                    "the ring version never decreases"
                );
            }
            Effect::Publish(Fact::ClocksCompared(clocks)) => {
                self.news = true;
                self.hosts.get_mut(&node).unwrap().clocks = clocks.clone();
                self.enqueue(self.now_us, Delivery::Fact(node, Fact::ClocksCompared(clocks)));
            }
            Effect::Publish(Fact::StutteringChanged(nodes)) => {
                self.news = true;
                self.hosts.get_mut(&node).unwrap().stuttering = nodes.clone();
                self.enqueue(self.now_us, Delivery::Fact(node, Fact::StutteringChanged(nodes)));
            }
            Effect::Publish(Fact::ClusterProtocol(version)) => {
                assert_eq!(self.hosts[&node].protocol, version, "durable before it is published");
            }
            Effect::Publish(Fact::ReportedProtocol(_)) => {}
            Effect::Publish(Fact::DirectoryChecked(trust)) => {
                self.news = true;
                self.hosts.get_mut(&node).unwrap().trust = Some(trust);
            }
            Effect::Publish(Fact::JoinAnswered(status)) => _ = self.join_statuses.insert(node, status),
            Effect::Count(Count::MemberRefused(refusal)) => self.refusals.push(*refusal),
            other => panic!("unexpected effect: {other:?}"),
        }
    }

    fn send(&mut self, envelope: Envelope) {
        if envelope.to.role == Role::Session {
            self.replies.push(envelope);
            return;
        }
        self.messages += 1;
        let class = envelope.body.class();
        if class == TrafficClass::Datagram {
            let mut frame = BytesMut::new();
            frame::encode(&envelope, Tick(self.now_us), &mut frame).unwrap();
            assert!(frame.len() <= DATAGRAM_BYTES_MAX, "{} bytes", frame.len());
        }
        let from = envelope.from.node;
        let to = envelope.to.node;
        if !self.hosts.contains_key(&to) || self.cut.contains(&(from, to)) {
            return;
        }
        let mut delay_us = 500 + self.random.below(self.delay_us_max);
        while self.random.below(100) < self.loss_percent {
            if class == TrafficClass::Datagram {
                return;
            }
            // A lane retransmits lost packets.
            delay_us += 50_000;
        }
        self.enqueue(self.now_us + delay_us, Delivery::Message(envelope));
    }

    fn enqueue(&mut self, at_us: u64, delivery: Delivery) {
        self.seq += 1;
        self.queue.insert((at_us, self.seq), delivery);
    }
}
