//! A seeded simulation of three nodes with disks, a network, clients and crashes, on either runtime.
//!
//! All events occur at whole milliseconds, and effects are applied no earlier than the next millisecond, so
//! the order in which actors run within a millisecond does not matter.
//!
//! Invariant: a run depends only on the seed and the actors' effects, not on the runtime.

use crate::clients::Client;
use crate::machines::{ACTORS, Boot, COORDINATOR, MEMBERSHIP, PanicInjection, SHARDS};
use crate::runtime::{ActorId, Emitted, Input, Output, Runtime, now_at};
use anser_machine::Fact;
use anser_model::ring::{Record, RosterEntry};
use anser_model::{NodeId, RingVersion};
use anser_proto::admin::AdminRequest;
use anser_proto::frame::{self, LENGTH_BYTES};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role};
use anser_sim::{CrashKeeps, Disk, DiskEffects, DiskTask, FIRST_SHARD, Health, SimRng, genesis, roster};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The mean duration of a disk sync.
const SYNC_US: u64 = 1500;
/// Enough partitions for two partition groups.
const PARTITIONS: u16 = 32;
/// The session of the operator who initialises the cluster.
const OPERATOR: u32 = u32::MAX;
/// The delay between a node's start and the initialisation request.
const FOUNDED_MS: u64 = 100;
/// When the clients start.
pub const CLIENTS_MS: u64 = 600;
/// When faults start, and the range of a crashed node's downtime.
const FAULTS_START_MS: u64 = 1000;
const DOWNTIME_MS: (u64, u64) = (100, 900);

/// The faults and duration of a run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The probability that a machine generation panics, in parts per million.
    pub panic_ppm: u64,
    /// The number of node crashes.
    pub crashes: u64,
    /// The loss rate of messages between nodes, in parts per million.
    pub lost: u64,
    /// When fault injection ends.
    pub faults_until_ms: u64,
    /// When each client issues its final read.
    pub until_ms: u64,
}

/// A scheduled simulation event.
enum Job {
    Start(usize),
    Crash(usize),
    Found(usize),
    Frame { to: usize, boot: u32, from: NodeId, bytes: Bytes },
    Hand { actor_id: ActorId, boot: u32, entry: Input },
    Disk { node: usize, boot: u32, task: DiskTask },
    Reply { client: usize, body: Body, op: OpId },
    Client(usize),
}

struct Node {
    entry: RosterEntry,
    address: SocketAddr,
    boot: u32,
    up: bool,
    founded: bool,
    disk: Disk,
}

/// A simulated cluster on the runtime `S`.
pub struct Cluster<S> {
    seed: u64,
    scenario: Scenario,
    runtime: S,
    rng: SimRng,
    now: u64,
    planned: u64,
    jobs: BTreeMap<(u64, u64), Job>,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    record: Arc<Record>,
    yield_every: u32,
    /// The trace: the actors' effects, node crashes, and replies to clients.
    pub lines: Vec<String>,
    pub rebuilds: u64,
}

impl<S: Runtime> Cluster<S> {
    pub fn new(runtime: S, seed: u64, scenario: Scenario) -> Cluster<S> {
        let mut rng = SimRng::new(seed, "cluster");
        let roster = roster(&mut rng, 1, 3);
        let record = genesis(&mut rng, &roster, PARTITIONS);
        let health = Health { sync_us: SYNC_US, bad_blocks: 0, fails: false };
        let node = |(number, entry): (usize, RosterEntry)| Node {
            entry,
            address: SocketAddr::from(([10, 0, 0, number as u8], 7400)),
            boot: 0,
            up: false,
            founded: false,
            disk: Disk::create(SimRng::new(seed, &format!("disk {number}")), health),
        };
        Cluster {
            seed,
            scenario,
            runtime,
            now: 0,
            planned: 0,
            jobs: BTreeMap::new(),
            nodes: roster.into_iter().enumerate().map(node).collect(),
            clients: (0..4)
                .map(|number| Client::new(number, SimRng::new(seed, &format!("client {number}"))))
                .collect(),
            record,
            yield_every: if rng.chance(500_000) { 3 } else { 64 },
            lines: Vec::new(),
            rebuilds: 0,
            rng,
        }
    }

    /// Runs the scenario until all clients have finished.
    pub async fn run(mut self) -> Cluster<S> {
        for node in 0..self.nodes.len() {
            self.plan(1 + node as u64, Job::Start(node));
        }
        for _ in 0..self.scenario.crashes {
            let at = self.rng.between(FAULTS_START_MS, self.scenario.faults_until_ms);
            let node = self.rng.index(self.nodes.len());
            self.plan(at, Job::Crash(node));
        }
        for client in 0..self.clients.len() {
            self.plan(CLIENTS_MS, Job::Client(client));
        }
        while !self.clients.iter().all(Client::is_done) {
            assert!(self.now < 4 * self.scenario.until_ms, "seed {}: the clients did not finish", self.seed);
            let next = self.jobs.keys().next().map_or(self.now + 1, |(at, _)| *at);
            self.now = self.runtime.wait(next.max(self.now + 1)).await;
            for emitted in self.runtime.take(self.now) {
                self.follow(emitted);
            }
            self.run_due_jobs();
        }
        for node in 0..self.nodes.len() {
            self.rebuilds += (0..ACTORS).map(|actor| self.runtime.restarts((node, actor))).sum::<u64>();
        }
        self
    }

    fn plan(&mut self, at: u64, job: Job) {
        self.planned += 1;
        self.jobs.insert((at, self.planned), job);
    }

    fn faults(&self) -> bool {
        (FAULTS_START_MS..self.scenario.faults_until_ms).contains(&self.now)
    }

    /// Runs the jobs that are due. Consecutive inputs for the same actor are delivered as one batch.
    fn run_due_jobs(&mut self) {
        let mut batched: Option<(ActorId, Input)> = None;
        while let Some(entry) = self.jobs.first_entry().filter(|entry| entry.key().0 <= self.now) {
            let job = entry.remove();
            let Some((actor_id, entry)) = self.do_job(job) else { continue };
            match (&mut batched, entry) {
                (Some((held, Input::Deliver(batch))), Input::Deliver(more)) if *held == actor_id => {
                    batch.extend(more)
                }
                (Some((held, Input::Feed(generation, batch))), Input::Feed(of, more))
                    if *held == actor_id && *generation == of =>
                {
                    batch.extend(more);
                }
                (_, entry) => {
                    if let Some((before, entry)) = batched.replace((actor_id, entry)) {
                        self.hand(before, entry);
                    }
                }
            }
        }
        if let Some((actor_id, entry)) = batched {
            self.hand(actor_id, entry);
        }
    }

    fn hand(&mut self, actor_id: ActorId, entry: Input) {
        // The node may have crashed in this millisecond.
        if self.nodes[actor_id.0].up {
            self.runtime.hand(actor_id, entry);
        }
    }

    /// Runs one job, and returns the input that it produces for an actor, if any.
    fn do_job(&mut self, job: Job) -> Option<(ActorId, Input)> {
        match job {
            Job::Start(node) => self.start(node),
            Job::Crash(node) => self.crash(node),
            Job::Found(node) => return self.found(node),
            Job::Hand { actor_id, boot, entry } if self.is_now(actor_id.0, boot) => {
                return Some((actor_id, entry));
            }
            Job::Frame { to, boot, from, bytes } if self.is_now(to, boot) => {
                let me = self.nodes[to].entry.member.node;
                let envelope = frame::decode(&bytes, from, me, now_at(self.now).tick).unwrap();
                return Some(((to, actor_of(&envelope)), Input::Deliver(vec![envelope])));
            }
            Job::Disk { node, boot, task } if self.is_now(node, boot) => {
                let outcome = self.nodes[node].disk.finish(task);
                self.follow_disk(node, self.now, outcome);
            }
            Job::Hand { .. } | Job::Frame { .. } | Job::Disk { .. } => {}
            Job::Reply { client, body, op } => {
                self.lines.push(format!("{} client {client} receives {body:?}", self.now));
                self.clients[client].on_reply(self.now, op, body);
                self.client(client);
            }
            Job::Client(client) => self.client(client),
        }
        None
    }

    fn is_now(&self, node: usize, boot: u32) -> bool {
        self.nodes[node].up && self.nodes[node].boot == boot
    }

    fn start(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        node.boot += 1;
        node.up = true;
        node.disk.open().unwrap();
        let faults = PanicInjection {
            panic_ppm: self.scenario.panic_ppm,
            factory_panic_ppm: self.scenario.panic_ppm / 4,
            until_ms: self.scenario.faults_until_ms,
        };
        let boot = Boot {
            seed: self.seed,
            node: n,
            boot: node.boot,
            entry: node.entry.clone(),
            address: node.address,
            yield_every: self.yield_every,
            faults,
        };
        for actor in 0..ACTORS {
            self.runtime.start((n, actor), boot.config(actor), boot.factory(actor));
        }
        let boot = node.boot;
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            let Node { entry, address, .. } = &self.nodes[other];
            let fact = Fact::PeerSeen { node: entry.member.node, address: *address };
            let job = Job::Hand { actor_id: (n, MEMBERSHIP), boot, entry: Input::Tell(fact) };
            self.plan(self.now + 20, job);
        }
        if !self.nodes[n].founded {
            self.plan(self.now + FOUNDED_MS, Job::Found(n));
        }
    }

    fn crash(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if !node.up {
            return;
        }
        node.up = false;
        node.disk.crash(if self.rng.chance(250_000) { CrashKeeps::All } else { CrashKeeps::Random });
        self.rebuilds += (0..ACTORS).map(|actor| self.runtime.restarts((n, actor))).sum::<u64>();
        self.runtime.crash(n);
        self.lines.push(format!("{} node {n} crashes", self.now));
        let away = self.rng.between(DOWNTIME_MS.0, DOWNTIME_MS.1);
        self.plan(self.now + away, Job::Start(n));
    }

    /// Sends the operator's initialisation request to a node, and schedules a retry.
    fn found(&mut self, n: usize) -> Option<(ActorId, Input)> {
        if !self.nodes[n].up || self.nodes[n].founded {
            return None;
        }
        self.plan(self.now + 10 * FOUNDED_MS, Job::Found(n));
        let addresses = self.nodes.iter().map(|node| (node.entry.member.node, node.address)).collect();
        let request = AdminRequest::InitCluster { record: self.record.encode(), addresses };
        let envelope =
            self.ask(n, OPERATOR, Role::Membership, OpId { generation: 0, seq: 1 }, Body::Admin(request));
        Some(((n, MEMBERSHIP), Input::Deliver(vec![envelope])))
    }

    /// Builds a request from a session on node `n`.
    fn ask(&self, n: usize, session: u32, role: Role, op: OpId, body: Body) -> Envelope {
        let node = self.nodes[n].entry.member.node;
        Envelope {
            from: Address { node, role: Role::Session, slot: session },
            to: Address { node, role, slot: 0 },
            op,
            ring_version: RingVersion(0),
            deadline: now_at(self.now + crate::clients::TIMEOUT_MS).tick,
            body,
        }
    }

    /// Polls a client, and sends its next request to a random node.
    fn client(&mut self, client: usize) {
        let last = self.now >= self.scenario.until_ms;
        let Some((op, request)) = self.clients[client].poll(self.now, last) else {
            if let Some(at) = self.clients[client].due() {
                self.plan(at.max(self.now + 1), Job::Client(client));
            }
            return;
        };
        let n = self.rng.index(self.nodes.len());
        if self.nodes[n].up {
            let envelope = self.ask(n, client as u32, Role::Coordinator, op, Body::Client(request));
            let actor_id = (n, COORDINATOR);
            let boot = self.nodes[n].boot;
            let at = self.now + self.rng.between(1, 3);
            self.plan(at, Job::Hand { actor_id, boot, entry: Input::Deliver(vec![envelope]) });
        } else {
            self.plan(self.now + 5, Job::Reply { client, body: Body::Refused(Refusal::NotSent), op });
        }
        if let Some(at) = self.clients[client].due() {
            self.plan(at, Job::Client(client));
        }
    }

    /// Traces and applies an actor's effect.
    fn follow(&mut self, Emitted { ms, actor_id, call }: Emitted) {
        if call.is_expired_refusal(ms) {
            return;
        }
        self.lines.push(format!("{ms} {actor_id:?} {call:?}"));
        let node = actor_id.0;
        let boot = self.nodes[actor_id.0].boot;
        if !self.nodes[node].up {
            return;
        }
        match call {
            Output::Count(_) => {}
            Output::Publish(fact) => {
                for actor in 0..ACTORS {
                    let entry = Input::Tell(fact.clone());
                    self.plan(ms + 1, Job::Hand { actor_id: (node, actor), boot, entry });
                }
            }
            Output::Disk(generation, request) => {
                let outcome = self.nodes[node].disk.submit((actor_id.1, generation), request);
                self.follow_disk(node, ms, outcome);
            }
            Output::Send(envelope) => self.send(node, ms, envelope),
        }
    }

    fn follow_disk(&mut self, node: usize, ms: u64, outcome: DiskEffects) {
        let boot = self.nodes[node].boot;
        for ((actor, generation), feedback) in outcome.answers {
            let entry = Input::Feed(generation, vec![feedback]);
            self.plan(ms + 1, Job::Hand { actor_id: (node, actor), boot, entry });
        }
        for (us, task) in outcome.tasks {
            self.plan(ms + 1 + us / 1000, Job::Disk { node, boot, task });
        }
    }

    fn send(&mut self, n: usize, ms: u64, envelope: Envelope) {
        let boot = self.nodes[n].boot;
        if envelope.to.role == Role::Session {
            if envelope.to.slot == OPERATOR {
                self.nodes[n].founded |= matches!(envelope.body, Body::AdminReply(_));
                return;
            }
            let client = envelope.to.slot as usize;
            let at = ms + self.rng.between(1, 3);
            return self.plan(at, Job::Reply { client, body: envelope.body, op: envelope.op });
        }
        if envelope.to.node == self.nodes[n].entry.member.node {
            let actor_id = (n, actor_of(&envelope));
            return self.plan(ms + 1, Job::Hand { actor_id, boot, entry: Input::Deliver(vec![envelope]) });
        }
        let to = self.nodes.iter().position(|node| node.entry.member.node == envelope.to.node).unwrap();
        let lost = self.faults() && self.rng.chance(self.scenario.lost);
        let at = ms + self.rng.between(1, 8);
        if lost || !self.nodes[to].up {
            // The transport reports some lost requests as not sent.
            if envelope.body.is_request() && self.rng.chance(500_000) {
                let refused = Envelope {
                    from: envelope.to,
                    to: envelope.from,
                    body: Body::Refused(Refusal::NotSent),
                    ..envelope
                };
                let actor_id = (n, actor_of(&refused));
                self.plan(at, Job::Hand { actor_id, boot, entry: Input::Deliver(vec![refused]) });
            }
            return;
        }
        let mut buffer = BytesMut::new();
        frame::encode(&envelope, now_at(ms).tick, &mut buffer).unwrap();
        let bytes = buffer.freeze().slice(LENGTH_BYTES..);
        let from = self.nodes[n].entry.member.node;
        self.plan(at, Job::Frame { to, boot: self.nodes[to].boot, from, bytes });
    }

    /// The numbers of client operations that succeeded and that had an unknown outcome.
    pub fn done(&self) -> (usize, usize) {
        let sum = |count: fn(&Client) -> usize| self.clients.iter().map(count).sum();
        (sum(|client| client.succeeded), sum(|client| client.unknown))
    }
}

fn actor_of(envelope: &Envelope) -> usize {
    match envelope.to.role {
        Role::Membership => MEMBERSHIP,
        Role::Coordinator => COORDINATOR,
        Role::Replica => FIRST_SHARD + (envelope.to.slot % SHARDS) as usize,
        Role::Hints | Role::Syncer | Role::Compactor | Role::Session => {
            panic!("no actor for {:?}", envelope.to)
        }
    }
}
