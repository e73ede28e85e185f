//! A node with one thread, which runs the production coordinator and replica, and pays CPU time for every
//! packet and step.
//!
//! Like the real thread, it works in turns. A turn reads a batch of packets, and sends one packet to each
//! destination, so a busy node spends less per message.

use super::job::{OverloadJob, Packet};
use super::link::NETWORK_US;
use super::scenario::{Mechanism, Scenario};
use crate::kernel::{Schedule, Timer, true_wall_ms};
use crate::rng::SimRng;
use anser_coordinator::{Config, Coordinator};
use anser_machine::{
    DirectoryTrust, DiskRequest, Effect, Event, Fact, Feedback, Lsn, Machine, Now, Outbox, PeerView,
};
use anser_model::ring::Record;
use anser_model::{InstanceId, NodeId};
use anser_proto::drivers::overload::early_refusal::{self, Delay};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::{Envelope, Refusal, Role, Tick};
use anser_replica::{EngineLimits, Replica, ReplicaConfig, ShardLimits};
use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// Most packets that one turn reads.
const TURN_PACKETS_MAX: usize = 32;
/// The size of the socket's buffer, and the space in it that a packet and a value take.
const BUFFER_BYTES: usize = 8 << 20;
const PACKET_BYTES: usize = 1 << 10;
const VALUE_BYTES: usize = 10 << 10;
/// A message with this much payload carries a value.
pub(super) const PAYLOAD_BYTES: usize = 400;
/// The duration of a sync without records.
const SYNC_US: u64 = 1_000;

/// The receiver of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    Node(usize),
    Client(usize),
}

/// A packet in the socket's buffer.
struct Queued {
    packet: Packet,
    arrived: u64,
    /// The share of the buffer that was in use at that time.
    buffer_share: f64,
}

pub(super) struct OverloadNode {
    number: usize,
    ids: Vec<NodeId>,
    scenario: Scenario,
    refuses_early: bool,
    rng: SimRng,
    coordinator: Coordinator,
    replica: Replica,
    socket: VecDeque<Queued>,
    socket_bytes: usize,
    mailbox: VecDeque<(Role, Event)>,
    outgoing: BTreeMap<Destination, Vec<Envelope>>,
    timer: Timer,
    /// Whether a turn is scheduled.
    is_busy: bool,
    /// The time that the current turn has reached.
    now: u64,
    /// The number of appends that wait for the next sync, and the last of them.
    unsynced: Option<(u64, Lsn)>,
    is_syncing: bool,
}

impl OverloadNode {
    /// Creates the member at position `number` of the roster, with an empty disk.
    pub fn new(
        number: usize,
        record: &Arc<Record>,
        scenario: Scenario,
        omitted: Option<Mechanism>,
        seed: u64,
    ) -> OverloadNode {
        let entry = &record.roster[number];
        let member = entry.member;
        let mut config = Config::new(member.node, entry.dc.clone(), 1, seed);
        if omitted == Some(Mechanism::LoadShedding) {
            config.shedding_limit_min = u32::MAX;
        }
        let engine = EngineLimits { memtable_bytes: usize::MAX, ..EngineLimits::default() };
        let replica = ReplicaConfig {
            member,
            shard: 0,
            shards: 1,
            generation: 1,
            instance_id: InstanceId(number as u64 + 1),
            token_key: [0; 32],
            limits: ShardLimits { engine, ..ShardLimits::default() },
        };
        let ids: Vec<NodeId> = record.roster.iter().map(|entry| entry.member.node).collect();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let alive = |node: &NodeId| (*node, PeerView { address, state: PeerState::Alive, incarnation: 1 });
        let peers = ids.iter().filter(|node| **node != member.node).map(alive).collect();
        let facts = [
            (Role::Coordinator, Fact::RingAdopted(record.clone())),
            (Role::Coordinator, Fact::PeersChanged(Arc::new(peers))),
            (Role::Replica, Fact::RingAdopted(record.clone())),
            (Role::Replica, Fact::DirectoryChecked(DirectoryTrust::Current)),
        ];
        OverloadNode {
            number,
            ids,
            scenario,
            refuses_early: omitted != Some(Mechanism::EarlyRefusal),
            rng: SimRng::new(seed, entry.name.as_str()),
            coordinator: Coordinator::new(config),
            replica: Replica::new(replica),
            socket: VecDeque::new(),
            socket_bytes: 0,
            mailbox: facts.into_iter().map(|(role, fact)| (role, Event::Fact(fact))).collect(),
            outgoing: BTreeMap::new(),
            timer: Timer::default(),
            is_busy: false,
            now: 0,
            unsynced: None,
            is_syncing: false,
        }
    }

    /// Queues a packet, or loses it if the buffer is full.
    pub fn on_arrival(&mut self, packet: Packet, schedule: &mut Schedule<OverloadJob>) {
        let bytes = buffered_bytes(&packet);
        if self.socket_bytes + bytes <= BUFFER_BYTES {
            let buffer_share = self.socket_bytes as f64 / BUFFER_BYTES as f64;
            self.socket_bytes += bytes;
            self.socket.push_back(Queued { packet, arrived: schedule.now(), buffer_share });
            self.wake(schedule);
        }
    }

    pub fn on_timeout(&mut self, at: u64, schedule: &mut Schedule<OverloadJob>) {
        if self.timer.fire(at) {
            self.wake(schedule);
        }
    }

    pub fn on_synced(&mut self, through: Lsn, schedule: &mut Schedule<OverloadJob>) {
        self.is_syncing = false;
        self.start_sync(schedule.now(), schedule);
        self.mailbox.push_back((Role::Replica, Event::Own(Feedback::Durable { through })));
        self.wake(schedule);
    }

    /// Schedules a turn, unless one follows anyway.
    pub fn wake(&mut self, schedule: &mut Schedule<OverloadJob>) {
        if !std::mem::replace(&mut self.is_busy, true) {
            schedule.at(self.now, OverloadJob::Turn { node: self.number });
        }
    }

    pub fn take_turn(&mut self, schedule: &mut Schedule<OverloadJob>) {
        self.now = schedule.now();
        for _ in 0..TURN_PACKETS_MAX {
            let Some(queued) = self.socket.pop_front() else { break };
            self.read(queued, schedule);
        }
        for role in [Role::Coordinator, Role::Replica] {
            let now = Tick(self.now);
            if self.machine(role).next_timeout().is_some_and(|(at, _)| at <= now) {
                self.step(role, None);
            }
        }
        while let Some((role, event)) = self.mailbox.pop_front() {
            self.step(role, Some(event));
        }
        self.start_sync(self.now, schedule);
        self.send_packets(schedule);
        let timeouts = [self.coordinator.next_timeout(), self.replica.next_timeout()];
        if let Some(at) = timeouts.into_iter().flatten().map(|(at, _)| at.0.max(self.now)).min()
            && self.timer.arm(at)
        {
            schedule.at(at, OverloadJob::Timeout { node: self.number, at });
        }
        self.is_busy = false;
        if !self.socket.is_empty() {
            self.wake(schedule);
        }
    }

    fn read(
        &mut self,
        Queued { packet, arrived, buffer_share }: Queued,
        schedule: &mut Schedule<OverloadJob>,
    ) {
        self.socket_bytes -= buffered_bytes(&packet);
        self.now += self.cost_us(&packet.messages);
        if let Some((client, sent)) = packet.to_acknowledge {
            // The reply to a request usually carries its acknowledgement.
            self.now += if packet.messages.is_empty() { self.scenario.packet_us } else { 0 };
            schedule.at(self.now + NETWORK_US, OverloadJob::Acknowledged { node: self.number, client, sent });
        }
        let delay = Delay { waited_us: self.now - arrived, buffer_share };
        for mut envelope in packet.messages {
            // A frame carries the remaining time, which counts from its decoding.
            let left_us = envelope.deadline.since_us(Tick(arrived));
            envelope.deadline = Tick(self.now + left_us);
            let may_refuse = self.refuses_early && envelope.from.role == Role::Session;
            if may_refuse && self.rng.fraction() < early_refusal::probability(delay, left_us) {
                self.route(envelope.refusal(Refusal::Busy));
            } else {
                self.route(envelope);
            }
        }
    }

    fn machine(&mut self, role: Role) -> &mut dyn Machine {
        if role == Role::Replica { &mut self.replica } else { &mut self.coordinator }
    }

    /// Runs a machine's step for an event, or for its timers.
    fn step(&mut self, role: Role, event: Option<Event>) {
        self.now += self.scenario.step_us;
        let now = Now { tick: Tick(self.now), wall_ms: true_wall_ms(self.now) };
        let mut out = Outbox::new();
        match event {
            Some(event) => self.machine(role).handle(now, event, &mut out),
            None => self.machine(role).handle_timeout(now, &mut out),
        }
        for effect in out.drain() {
            match effect {
                Effect::Send(envelope) => self.route(envelope),
                Effect::Disk(request) => self.use_disk(request),
                Effect::Publish(_) | Effect::Count(_) => {}
            }
        }
    }

    fn route(&mut self, envelope: Envelope) {
        let to = envelope.to;
        let destination = match self.ids.iter().position(|node| *node == to.node) {
            _ if to.role == Role::Session => Destination::Client(to.slot as usize),
            Some(node) if node != self.number => Destination::Node(node),
            _ => return self.mailbox.push_back((to.role, Event::Message(envelope))),
        };
        self.outgoing.entry(destination).or_default().push(envelope);
    }

    fn use_disk(&mut self, request: DiskRequest) {
        let feedback = match request {
            DiskRequest::Append(record) => {
                let records = self.unsynced.map_or(0, |(records, _)| records);
                self.unsynced = Some((records + 1, record.lsn));
                Vec::new()
            }
            DiskRequest::Recover => vec![
                Feedback::RecoveredTables { tables: Vec::new(), corrupt: Vec::new() },
                Feedback::RecoveredLog { records: Vec::new(), next: Some(Lsn(0)) },
            ],
            DiskRequest::Load { slot } => vec![Feedback::Loaded { slot, bytes: None }],
            DiskRequest::Save { slot, .. } => vec![Feedback::Saved { slot }],
            other => panic!("an unlimited memtable needs no {other:?}"),
        };
        self.mailbox.extend(feedback.into_iter().map(|feedback| (Role::Replica, Event::Own(feedback))));
    }

    fn start_sync(&mut self, at: u64, schedule: &mut Schedule<OverloadJob>) {
        if !self.is_syncing
            && let Some((records, through)) = self.unsynced.take()
        {
            self.is_syncing = true;
            let took_us = SYNC_US + records * self.scenario.record_us;
            schedule.at(at + took_us, OverloadJob::Synced { node: self.number, through });
        }
    }

    fn send_packets(&mut self, schedule: &mut Schedule<OverloadJob>) {
        for (destination, messages) in std::mem::take(&mut self.outgoing) {
            self.now += self.cost_us(&messages);
            let job = match destination {
                Destination::Node(node) => {
                    OverloadJob::Arrival { node, packet: Packet { messages, to_acknowledge: None } }
                }
                Destination::Client(client) => OverloadJob::Replies { node: self.number, client, messages },
            };
            schedule.at(self.now + NETWORK_US, job);
        }
    }

    fn cost_us(&self, messages: &[Envelope]) -> u64 {
        self.scenario.packet_us + values_in(messages) as u64 * self.scenario.value_us
    }
}

fn values_in(messages: &[Envelope]) -> usize {
    messages.iter().filter(|envelope| envelope.body.payload_bytes() >= PAYLOAD_BYTES).count()
}

fn buffered_bytes(packet: &Packet) -> usize {
    PACKET_BYTES + values_in(&packet.messages) * VALUE_BYTES
}
