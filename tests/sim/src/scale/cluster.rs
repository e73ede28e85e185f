//! A cluster of real membership machines in virtual time, without the other actors.
//!
//! A machine receives only the events that a real node gives it: messages, timeouts, disk completions, the
//! facts of a handshake, and its shard's reports. Nothing tells it that a peer has stopped.

use super::layout::{self, index_of};
use super::network::ScaleNetwork;
use super::views::Views;
use crate::SimRng;
use crate::kernel::{Schedule, Timer};
use anser_machine::{
    DiskRequest, Effect, Event, Fact, Feedback, Machine, Now, Outbox, ReplicaSummary, SlotName,
};
use anser_membership::{MemberConfig, Membership, Probing};
use anser_model::RingVersion;
use anser_model::ring::{MoveProgress, Record, RosterEntry};
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::quorum::gossip::{Gossip, PeerState};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, Version};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

const WALL_MS: u64 = 1_800_000_000_000;
/// The range of the time to save a slot.
const DISK_US: (u64, u64) = (1000, 10_000);
/// The time to transfer a replica.
const TRANSFER_US: u64 = 1_000_000;
/// The default of a real node.
const REPLACE_AFTER_MS: u64 = 3_600_000;
/// The length of every commit log, which probes carry.
const LOG_RECORDS: u64 = 1_000_000_000;
/// The interval at which [`ScaleCluster::run_until`] checks its condition.
const CHECK_US: u64 = 10_000;
/// The longest wait for all members to see each other alive.
const SETTLE_MS_MAX: u64 = 120_000;

/// A node's process, if it runs, and its disk.
struct Host {
    entry: RosterEntry,
    machine: Option<Membership>,
    /// Raised by every crash, which voids the events that were scheduled before.
    boot: u32,
    slots: BTreeMap<SlotName, Bytes>,
    cluster_version: Version,
    record: Option<Arc<Record>>,
    timer: Timer,
    /// The time until which the disk is busy. It completes requests in order.
    disk_until: u64,
}

/// An event for one process of a node. Without one, its timeout is checked.
struct Scheduled {
    node: usize,
    boot: u32,
    event: Option<Event>,
}

/// Drops every answer to one probe, which is how packet loss causes a false suspicion.
#[derive(Clone, Copy)]
pub enum Blackout {
    Off,
    NextProbeOf(usize),
    Probe(usize, OpId),
}

pub struct ScaleCluster {
    pub network: ScaleNetwork,
    pub views: Views,
    pub blackout: Blackout,
    /// The replies that operators have received.
    pub replies: Vec<AdminReply>,
    pub rng: SimRng,
    hosts: Vec<Host>,
    queue: Schedule<Scheduled>,
    outbox: Outbox,
}

impl ScaleCluster {
    /// Starts and initializes the members of `genesis`. One further node exists, and is not started.
    pub fn start(seed: u64, genesis: &Record, round_trip_us: u64) -> ScaleCluster {
        let members = genesis.roster.len();
        let host = |index| Host {
            entry: layout::entry(seed, index, layout::ZONES, 100),
            machine: None,
            boot: 0,
            slots: BTreeMap::new(),
            cluster_version: Version::OLDEST,
            record: None,
            timer: Timer::default(),
            disk_until: 0,
        };
        let mut cluster = ScaleCluster {
            network: ScaleNetwork::new(seed, members + 1, round_trip_us),
            views: Views::new(members + 1),
            blackout: Blackout::Off,
            replies: Vec::new(),
            rng: SimRng::new(seed, "cluster"),
            hosts: (0..=members).map(host).collect(),
            queue: Schedule::starting_at(0),
            outbox: Outbox::new(),
        };
        (0..members).for_each(|node| cluster.boot(node));
        cluster.run_ms(100);
        let record = genesis.encode();
        let addresses = cluster.addresses();
        for node in 0..members {
            cluster.ask(
                node,
                AdminRequest::InitCluster { record: record.clone(), addresses: addresses.clone() },
            );
        }
        cluster.settle();
        cluster
    }

    pub fn now_us(&self) -> u64 {
        self.queue.now()
    }

    /// The indexes of the running nodes.
    pub fn running(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|node| self.hosts[*node].machine.is_some()).collect()
    }

    pub fn entry(&self, node: usize) -> &RosterEntry {
        &self.hosts[node].entry
    }

    /// The addresses of the running nodes.
    pub fn addresses(&self) -> Vec<(anser_model::NodeId, std::net::SocketAddr)> {
        self.running().into_iter().map(|node| (self.entry(node).member.node, layout::address(node))).collect()
    }

    /// The record that a node has adopted.
    pub fn record(&self, node: usize) -> Option<&Arc<Record>> {
        self.hosts[node].record.as_ref()
    }

    /// Whether all running nodes have reached this ring version.
    pub fn all_have(&self, version: RingVersion) -> bool {
        self.running()
            .iter()
            .all(|node| self.record(*node).is_some_and(|record| record.ring_version >= version))
    }

    /// Starts a node's process from its disk.
    pub fn boot(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        let RosterEntry { member, name, dc, zone, weight, .. } = host.entry.clone();
        host.machine = Some(Membership::new(MemberConfig {
            member,
            shards: 1,
            name,
            dc,
            zone,
            weight,
            address: layout::address(node),
            cluster_name: layout::CLUSTER_NAME.into(),
            probing: Probing::default(),
            replace_after_ms: Some(REPLACE_AFTER_MS),
            remove_after: anser_membership::RemoveAfter::Off,
            generation: 0,
            random_seed: self.rng.u64(),
            protocol: Version::NEWEST,
            cluster_version: host.cluster_version,
            quarantined: Vec::new(),
        }));
        self.step(node, Some(Event::Fact(Fact::LogGrown { shard: 0, records: Some(LOG_RECORDS) })));
        self.step(node, Some(Event::Fact(Fact::ReplicasChanged { shard: 0, copies: Arc::default() })));
    }

    /// Ends a node's process without a word, like a power failure.
    pub fn crash(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        host.machine = None;
        host.record = None;
        host.boot += 1;
        host.timer = Timer::default();
        self.network.crash(node);
        self.views.on_crash(node);
    }

    /// Delivers an operator's request.
    pub fn ask(&mut self, node: usize, request: AdminRequest) {
        let address = |role| Address { node: self.entry(node).member.node, role, slot: 0 };
        let envelope = Envelope {
            from: address(Role::Session),
            to: address(Role::Membership),
            op: OpId::default(),
            ring_version: RingVersion(0),
            deadline: Tick(self.now_us()).plus_ms(10_000),
            body: Body::Admin(request),
        };
        self.step(node, Some(Event::Message(envelope)));
    }

    /// Runs until all running nodes see each other alive.
    pub fn settle(&mut self) {
        let running = self.running();
        let is_settled = |cluster: &ScaleCluster| {
            running.iter().all(|node| cluster.views.count(*node, PeerState::Alive) == running.len() - 1)
        };
        assert!(self.run_until(SETTLE_MS_MAX, is_settled), "the members do not see each other alive");
    }

    /// Runs until `is_done`, or for `ms`. Returns whether it is done.
    pub fn run_until(&mut self, ms: u64, mut is_done: impl FnMut(&ScaleCluster) -> bool) -> bool {
        let end_us = self.now_us() + ms * 1000;
        while !is_done(self) {
            if self.now_us() >= end_us {
                return false;
            }
            self.run_to(self.now_us() + CHECK_US);
        }
        true
    }

    pub fn run_ms(&mut self, ms: u64) {
        self.run_to(self.now_us() + ms * 1000);
    }

    fn run_to(&mut self, end_us: u64) {
        while let Some(Scheduled { node, boot, event }) = self.queue.next(end_us) {
            let host = &mut self.hosts[node];
            if host.boot == boot && (event.is_some() || host.timer.fire(self.queue.now())) {
                self.step(node, event);
            }
        }
    }

    fn schedule(&mut self, at: u64, node: usize, event: Option<Event>) {
        self.queue.at(at, Scheduled { node, boot: self.hosts[node].boot, event });
    }

    /// Gives a machine an event or its timeout, and carries out the effects.
    fn step(&mut self, node: usize, event: Option<Event>) {
        let now = Now { tick: Tick(self.now_us()), wall_ms: WALL_MS + self.now_us() / 1000 };
        let host = &mut self.hosts[node];
        let Some(machine) = &mut host.machine else { return };
        let mut outbox = std::mem::take(&mut self.outbox);
        let mut timer = None;
        if let Some(event) = event {
            machine.handle(now, event, &mut outbox);
        } else if let Some((_, label)) = machine.next_timeout().filter(|(at, _)| *at <= now.tick) {
            timer = Some(label);
            machine.handle_timeout(now, &mut outbox);
        }
        let due = machine.next_timeout().map(|(at, _)| at.max(now.tick).0);
        if let Some(due) = due
            && host.timer.arm(due)
        {
            self.schedule(due, node, None);
        }
        for effect in outbox.drain() {
            match effect {
                Effect::Send(envelope) => self.send(node, envelope, timer),
                Effect::Disk(request) => self.use_disk(node, request),
                Effect::Publish(fact) => self.on_fact(node, fact),
                Effect::Count(_) => {}
            }
        }
        self.outbox = outbox;
    }

    /// `timer` is the label of the timer that has caused the message, if any.
    fn send(&mut self, from: usize, envelope: Envelope, timer: Option<&str>) {
        let to = index_of(&envelope.to.node);
        let op = envelope.op;
        match (&envelope.body, self.blackout) {
            (Body::AdminReply(reply), _) => return self.replies.push(reply.clone()),
            (Body::Refused(refusal), _) => panic!("a request was refused: {refusal:?}"),
            (Body::Gossip(Gossip::Probe { .. }), Blackout::NextProbeOf(prober))
                if prober == from && timer == Some("probe") =>
            {
                self.blackout = Blackout::Probe(prober, op);
            }
            (
                Body::Gossip(Gossip::ProbeAck { .. } | Gossip::IndirectProbeAck { .. }),
                Blackout::Probe(prober, probe),
            ) if (prober, probe) == (to, op) => return,
            _ => {}
        }
        if to == from {
            return self.schedule(self.now_us(), to, Some(Event::Message(envelope)));
        }
        if self.hosts[to].machine.is_none() {
            return;
        }
        let transit = self.network.send(self.now_us(), from, to, &envelope);
        if let Some(at) = transit.connects_at {
            for (here, there) in [(from, to), (to, from)] {
                let node = self.entry(there).member.node;
                let address = layout::address(there);
                self.schedule(
                    at,
                    here,
                    Some(Event::Fact(Fact::PeerProtocol { node, version: Version::NEWEST })),
                );
                self.schedule(at, here, Some(Event::Fact(Fact::PeerSeen { node, address })));
            }
        }
        if let Some(at) = transit.arrives_at {
            self.schedule(at, to, Some(Event::Message(envelope)));
        }
    }

    fn use_disk(&mut self, node: usize, request: DiskRequest) {
        let host = &mut self.hosts[node];
        let feedback = match request {
            DiskRequest::Load { slot } => Feedback::Loaded { slot, bytes: host.slots.get(&slot).cloned() },
            DiskRequest::Save { slot, bytes } => {
                host.slots.insert(slot, bytes);
                Feedback::Saved { slot }
            }
            DiskRequest::UpgradeFormat(version) => {
                host.cluster_version = version;
                Feedback::FormatUpgraded(version)
            }
            other => panic!("unexpected disk request: {other:?}"),
        };
        host.disk_until = host.disk_until.max(self.queue.now()) + self.rng.between(DISK_US.0, DISK_US.1);
        let done_at = host.disk_until;
        self.schedule(done_at, node, Some(Event::Own(feedback)));
    }

    fn on_fact(&mut self, node: usize, fact: Fact) {
        match fact {
            Fact::PeersChanged(peers) => {
                self.views.on_published(node, &peers, |peer| self.hosts[peer].machine.is_some());
            }
            Fact::RingAdopted(record) => {
                self.transfer_replicas(node, &record);
                self.hosts[node].record = Some(record);
            }
            Fact::ClocksCompared(_) => self.schedule(self.now_us(), node, Some(Event::Fact(fact))),
            _ => {}
        }
    }

    /// Simulates the replica actor: reports the node's incoming transfers as complete after a delay.
    fn transfer_replicas(&mut self, node: usize, record: &Record) {
        let mut summary = ReplicaSummary::default();
        for one in record.moves.iter().filter(|one| one.joins == Some(self.entry(node).member)) {
            let epoch = record.epoch_of_replica_set(&one.profile, one.partition);
            summary.arrivals.insert((one.partition, one.profile.clone()), (epoch, MoveProgress::Complete));
        }
        if !summary.arrivals.is_empty() {
            let fact = Fact::ReplicasChanged { shard: 0, copies: Arc::new(summary) };
            self.schedule(self.now_us() + TRANSFER_US, node, Some(Event::Fact(fact)));
        }
    }
}
