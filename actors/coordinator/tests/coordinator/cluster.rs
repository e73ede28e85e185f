//! A seeded simulation of several coordinators with fake replicas.
//!
//! Messages are delayed, lost, duplicated and refused. Replicas crash and lose unsynced data, gossip is
//! wrong, and timers fire early and repeatedly.

use crate::rig::*;
use anser_coordinator::{Config, Coordinator};
use anser_machine::{Effect, Event, Fact, Machine, Now, Outbox, Random};
use anser_model::ring::Record;
use anser_model::state::{MintError, Minted, Supersedes};
use anser_model::{
    DotAuthor, GcGeneration, InstanceId, Key, KeyState, Level, NodeId, RequestId, RingVersion,
};
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetRequest, Outcome, PutReceipt, PutRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NODES: u8 = 4;
pub const OPERATIONS: u64 = 400;
const DEADLINE_US: u64 = 400_000;
const KEYS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// Fault rates, per thousand.
#[derive(Clone, Copy)]
pub struct FaultRates {
    pub lost: u64,
    pub doubled: u64,
    pub busy: u64,
    pub crash: u64,
    pub death: u64,
}

/// A node's data: in memory, and the part that would survive a crash.
#[derive(Default)]
struct FakeReplica {
    memory: BTreeMap<Key, KeyState>,
    durable: BTreeMap<Key, KeyState>,
    instance: u64,
    counter: u64,
}

enum Job {
    Deliver(Envelope),
    /// Makes an appended state durable and acknowledges it, unless the replica has crashed since.
    Synced {
        node: u8,
        instance: u64,
        key: Key,
        state: Box<KeyState>,
        answer: Envelope,
    },
    Ask(u64),
}

struct ClientOp {
    request: ClientRequest,
    began: Tick,
    /// Puts on the key acknowledged before it began.
    before: BTreeSet<RequestId>,
    attempts: u8,
    unknown: bool,
    done: bool,
}

pub struct World {
    /// Index in the ring record of the keyspace that all operations use.
    keyspace: usize,
    random: Random,
    faults: FaultRates,
    record: Arc<Record>,
    now: Tick,
    jobs: BTreeMap<(Tick, u64), Job>,
    scheduled: u64,
    coordinators: Vec<Coordinator>,
    replicas: Vec<FakeReplica>,
    peers: Vec<BTreeMap<u8, PeerState>>,
    asked: BTreeMap<u64, ClientOp>,
    acked: BTreeMap<Key, BTreeSet<RequestId>>,
    failed: BTreeSet<RequestId>,
    /// The writes that were minted, each with the versions that it supersedes.
    minted: BTreeMap<RequestId, Supersedes>,
    pub tally: BTreeMap<&'static str, u32>,
}

/// Each value encodes its request's sequence number.
fn rid_of_value(value: &Bytes) -> RequestId {
    put(u64::from_be_bytes(value.as_ref().try_into().unwrap()), "").rid
}

impl World {
    pub fn new(seed: u64, faults: FaultRates) -> World {
        let record = Arc::new(record(NODES));
        let mut world = World {
            // The default one, or the strict one.
            keyspace: usize::from(seed % 2 == 1),
            random: Random::new(seed),
            faults,
            record: Arc::clone(&record),
            now: Tick(1_000),
            jobs: BTreeMap::new(),
            scheduled: 0,
            coordinators: Vec::new(),
            replicas: (0..NODES)
                .map(|n| FakeReplica { instance: u64::from(n) + 1, ..FakeReplica::default() })
                .collect(),
            peers: Vec::new(),
            asked: BTreeMap::new(),
            acked: BTreeMap::new(),
            failed: BTreeSet::new(),
            minted: BTreeMap::new(),
            tally: BTreeMap::new(),
        };
        for n in 1..=NODES {
            let config = Config::new(node(n), dc(), 1, seed + u64::from(n));
            world.coordinators.push(Coordinator::new(config));
            let others = (1..=NODES).filter(|other| *other != n);
            world.peers.push(others.map(|other| (other, PeerState::Alive)).collect());
            world.hand(n, Event::Fact(Fact::ClusterProtocol(anser_proto::Version::NEWEST)));
            world.hand(n, Event::Fact(Fact::RingAdopted(Arc::clone(&record))));
            world.publish_peers(n);
        }
        world
    }

    fn chance(&mut self, per_mille: u64) -> bool {
        self.random.below(1000) < per_mille
    }

    fn later(&mut self, us: u64, job: Job) {
        self.scheduled += 1;
        self.jobs.insert((self.now.plus_us(us), self.scheduled), job);
    }

    fn wall(&self) -> Now {
        Now { tick: self.now, wall_ms: WALL_MS + self.now.0 / 1000 }
    }

    fn hand(&mut self, n: u8, event: Event) {
        let mut out = Outbox::new();
        let now = self.wall();
        let coordinator = &mut self.coordinators[usize::from(n) - 1];
        coordinator.handle(now, event, &mut out);
        if self.random.below(10) == 0 {
            coordinator.handle_timeout(now, &mut out);
            coordinator.handle_timeout(now, &mut out);
        }
        self.carry_out(out);
    }

    fn carry_out(&mut self, mut out: Outbox) {
        let effects: Vec<Effect> = out.drain().collect();
        for effect in effects {
            match effect {
                Effect::Send(envelope) => self.send(envelope),
                Effect::Count(_) => {}
                Effect::Disk(_) | Effect::Publish(_) => panic!("a coordinator has no disk and no facts"),
            }
        }
    }

    fn send(&mut self, envelope: Envelope) {
        let remote = envelope.from.node != envelope.to.node;
        // Lanes deliver at most once, so a forwarded put is never duplicated. Other messages must tolerate
        // it.
        let doubles = remote && !matches!(envelope.body, Body::ForwardPut(_));
        if remote && self.chance(self.faults.lost) {
            let told = envelope.body.is_request() && self.random.below(2) == 0;
            if told {
                let refused = Envelope {
                    from: envelope.to,
                    to: envelope.from,
                    body: Body::Refused(Refusal::NotSent),
                    ..envelope
                };
                self.later(1, Job::Deliver(refused));
            }
            return;
        }
        if doubles && self.chance(self.faults.doubled) {
            let us = self.random.below(50_000);
            self.later(us, Job::Deliver(envelope.clone()));
        }
        let slow = self.random.below(50) == 0;
        // Local replies can be reordered too: a crash notice may overtake the mint reply.
        let overtaken = envelope.from.role == Role::Replica && self.random.below(8) == 0;
        let us = match remote {
            true => 50 + self.random.below(if slow { 100_000 } else { 2_000 }),
            false => 1 + self.random.below(if overtaken { 10_000 } else { 1 }),
        };
        self.later(us, Job::Deliver(envelope));
    }

    fn publish_peers(&mut self, n: u8) {
        let peers = peers(&self.peers[usize::from(n) - 1]);
        self.hand(n, Event::Fact(Fact::PeersChanged(Arc::new(peers))));
    }

    fn deliver(&mut self, envelope: Envelope) {
        match envelope.to.role {
            Role::Coordinator => self.hand(envelope.to.node.0[0], Event::Message(envelope)),
            Role::Replica => self.at_replica(envelope),
            Role::Session => self.at_client(envelope),
            other => panic!("unexpected recipient {other:?}"),
        }
    }

    fn at_replica(&mut self, envelope: Envelope) {
        let n = envelope.to.node.0[0];
        let answer = |body| Envelope { from: envelope.to, to: envelope.from, body, ..envelope.clone() };
        let Body::Replicate(request) = &envelope.body else { return };
        if self.chance(self.faults.busy) {
            let refusal = if self.random.below(2) == 0 { Refusal::Busy } else { Refusal::NotServing };
            return self.send(answer(Body::Refused(refusal)));
        }
        let replica = &mut self.replicas[usize::from(n) - 1];
        match request {
            ReplicaRequest::MintVersion { key, write, .. } => {
                let state = replica.memory.entry(key.clone()).or_default();
                let actor = DotAuthor { node: node(n), life: InstanceId(replica.instance) };
                match state.mint(actor, replica.counter + 1, write) {
                    Ok(Minted::New(_)) => {
                        replica.counter += 1;
                        self.minted.insert(write.rid, write.seen.clone());
                    }
                    Ok(Minted::Known) => {}
                    Err(MintError::TooManySiblings) => {
                        return self.send(answer(Body::Refused(Refusal::TooManySiblings)));
                    }
                }
                let minted = ReplicaReply::Minted { state: state.encode(), gc_generation: GcGeneration(0) };
                self.sync(n, key.clone(), answer(Body::Replicated(ReplicaReply::Durable)));
                self.send(answer(Body::Replicated(minted)));
            }
            ReplicaRequest::StoreState { key, state, .. } => {
                let state = KeyState::decode(state).unwrap();
                replica.memory.entry(key.clone()).or_default().merge(&state);
                self.sync(n, key.clone(), answer(Body::Replicated(ReplicaReply::Durable)));
            }
            ReplicaRequest::ReadState { key, want, .. } => {
                let state = replica.memory.get(key).cloned().unwrap_or_default();
                let gc_generation = GcGeneration(0);
                let reply = match want {
                    ReadMode::Full => ReplicaReply::State { state: state.encode(), gc_generation },
                    ReadMode::Digest => ReplicaReply::Digest { digest: state.digest(), gc_generation },
                    ReadMode::Stamp => {
                        ReplicaReply::Stamp { newest: state.newest(), has_cells: false, gc_generation }
                    }
                };
                let synced = replica.durable.get(key).cloned().unwrap_or_default() == state;
                let answer = answer(Body::Replicated(reply));
                if synced { self.send(answer) } else { self.sync(n, key.clone(), answer) }
            }
            _ => panic!("puts and gets never send this request"),
        }
    }

    fn sync(&mut self, n: u8, key: Key, answer: Envelope) {
        let us = 500 + self.random.below(5_000);
        let replica = &self.replicas[usize::from(n) - 1];
        let state = Box::new(replica.memory.get(&key).cloned().unwrap_or_default());
        self.later(us, Job::Synced { node: n, instance: replica.instance, key, state, answer });
    }

    fn synced(&mut self, n: u8, instance: u64, key: Key, state: KeyState, answer: Envelope) {
        let crash = self.chance(self.faults.crash);
        let replica = &mut self.replicas[usize::from(n) - 1];
        if replica.instance != instance {
            let refused = Envelope { body: Body::Refused(Refusal::Crashed), ..answer };
            return self.send(refused);
        }
        replica.durable.entry(key).or_default().merge(&state);
        self.send(answer);
        if crash {
            let replica = &mut self.replicas[usize::from(n) - 1];
            replica.memory = replica.durable.clone();
            replica.instance += 1_000;
            replica.counter = 0;
            *self.tally.entry("crashes").or_default() += 1;
        }
    }

    fn ask(&mut self, number: u64) {
        let key = key(KEYS[self.random.below(KEYS.len() as u64) as usize]);
        let keyspace = self.record.keyspaces[self.keyspace].name.clone();
        let request = if self.random.below(2) == 0 {
            ClientRequest::Get(GetRequest { keyspace, key: key.clone(), level: None })
        } else {
            let blind = self.random.below(3) > 0;
            ClientRequest::Put(Box::new(PutRequest {
                keyspace,
                key: key.clone(),
                context: if blind { ContextArg::Blind } else { ContextArg::Sibling },
                body: anser_model::VersionBody::Value(Bytes::copy_from_slice(&number.to_be_bytes())),
                ..put(number, "")
            }))
        };
        let before = self.acked.get(&key).cloned().unwrap_or_default();
        let asked = ClientOp { request, began: self.now, before, attempts: 0, unknown: false, done: false };
        self.asked.insert(number, asked);
        self.attempt(number);
    }

    fn attempt(&mut self, number: u64) {
        let n = 1 + self.random.below(u64::from(NODES)) as u8;
        let now = self.now;
        let asked = self.asked.get_mut(&number).unwrap();
        asked.attempts += 1;
        asked.began = now;
        if let ClientRequest::Put(put) = &mut asked.request {
            put.retry = asked.unknown;
        }
        let envelope = Envelope {
            from: Address { node: node(n), role: Role::Session, slot: 1 },
            to: coordinator_of(n),
            op: OpId { generation: u32::from(asked.attempts), seq: number },
            ring_version: RingVersion(1),
            deadline: now.plus_us(DEADLINE_US),
            body: Body::Client(asked.request.clone()),
        };
        self.later(1, Job::Deliver(envelope));
    }

    fn at_client(&mut self, envelope: Envelope) {
        let Body::ClientReply(reply) = envelope.body else { panic!("{envelope:?}") };
        let number = envelope.op.seq;
        let asked = self.asked.get(&number).unwrap();
        assert!(!asked.done, "answered twice");
        assert_eq!(
            envelope.op.generation,
            u32::from(asked.attempts),
            "a reply to an attempt that was already answered"
        );
        assert!(self.now.since_us(asked.began) <= DEADLINE_US, "answered late");
        match (asked.request.clone(), reply.outcome) {
            (ClientRequest::Put(put), Outcome::Put(reply)) => {
                *self.tally.entry("put").or_default() += 1;
                self.check_durable(&put, reply.receipt);
                assert_eq!((reply.receipt.replicas, reply.receipt.level), (3, Level::Quorum));
                // Reads may miss a write that needed a fallback, since no hints are handed off here.
                if reply.receipt.durable >= 2 {
                    self.acked.entry(put.key).or_default().insert(put.rid);
                }
            }
            (ClientRequest::Put(_), Outcome::Failed(Failure::Unknown { .. })) => {
                *self.tally.entry("unknown").or_default() += 1;
                let asked = self.asked.get_mut(&number).unwrap();
                asked.unknown = true;
                if asked.attempts < 4 {
                    return self.attempt(number);
                }
            }
            (ClientRequest::Put(put), Outcome::Failed(_)) => {
                *self.tally.entry("failed").or_default() += 1;
                if !asked.unknown {
                    self.failed.insert(put.rid);
                }
            }
            (ClientRequest::Get(get), Outcome::Get(reply)) => {
                *self.tally.entry("got").or_default() += 1;
                assert!(
                    self.is_quorum(reply.receipt.answered, reply.receipt.fallbacks)
                        && reply.receipt.replicas == 3
                );
                let shown: Vec<RequestId> =
                    reply.versions.iter().map(|shown| rid_of_value(&shown.value)).collect();
                if self.keyspace == 1 {
                    // Strict reads are monotonic, so later reads must see these versions too.
                    self.acked.entry(get.key).or_default().extend(&shown);
                }
                // All timestamps are equal, so a blind write supersedes the lower request IDs.
                let watermark = shown.iter().filter(|rid| self.minted[*rid] == Supersedes::Older).max();
                let is_covered = |rid: &RequestId| shown.contains(rid) || Some(rid) < watermark;
                let before = &self.asked[&number].before;
                assert!(
                    reply.receipt.answered < 2 || before.iter().all(is_covered),
                    "get {number} returned neither these writes nor their successors: {before:?}"
                );
            }
            (ClientRequest::Get(_), Outcome::Failed(_)) => *self.tally.entry("not got").or_default() += 1,
            other => panic!("{other:?}"),
        }
        self.asked.get_mut(&number).unwrap().done = true;
    }

    /// Whether these responses meet the level. Fallbacks do not count in the strict keyspace.
    fn is_quorum(&self, replicas: u8, fallbacks: u8) -> bool {
        replicas >= 2 || (self.keyspace == 0 && replicas + fallbacks >= 2)
    }

    /// Checks that the write would survive a crash of all nodes on as many replicas as its receipt claims.
    fn check_durable(&self, put: &PutRequest, receipt: PutReceipt) {
        let partition = self.record.partition_of(self.record.keyspaces[self.keyspace].id, &put.key);
        let sites = self.record.placement.sites(&self.record.keyspaces[self.keyspace].replicas, partition);
        let holds = |node: &NodeId| {
            let replica = &self.replicas[usize::from(node.0[0]) - 1];
            replica.durable.get(&put.key).is_some_and(|state| state.has_seen(&put.rid, put.issued))
        };
        let held = sites.iter().filter(|site| holds(&site.node)).count();
        let hinted = (1..=NODES).filter(|n| holds(&node(*n))).count() - held;
        assert!(held >= usize::from(receipt.durable), "{held} replicas hold it: {receipt:?}");
        assert!(hinted >= usize::from(receipt.fallbacks), "{hinted} fallbacks hold it: {receipt:?}");
        assert!(self.is_quorum(receipt.durable, receipt.fallbacks), "{receipt:?}");
    }

    /// Randomly changes one node's view of a peer.
    fn change_gossip(&mut self) {
        if !self.chance(self.faults.death) {
            return;
        }
        let n = 1 + self.random.below(u64::from(NODES)) as u8;
        let about = 1 + self.random.below(u64::from(NODES)) as u8;
        let states = [PeerState::Alive, PeerState::Suspect, PeerState::Dead];
        if n != about {
            let state = states[self.random.below(3) as usize];
            self.peers[usize::from(n) - 1].insert(about, state);
            self.publish_peers(n);
        }
    }

    pub fn run(&mut self) {
        // Request IDs rise with time, or most writes would be superseded before they start.
        let mut starts: Vec<u64> = (0..OPERATIONS).map(|_| self.random.below(400_000)).collect();
        starts.sort_unstable();
        for (number, us) in (1..).zip(starts) {
            self.later(us, Job::Ask(number));
        }
        loop {
            let wakes = self.coordinators.iter().enumerate();
            let wake = wakes.filter_map(|(at, machine)| Some((machine.next_timeout()?.0, at))).min();
            let job = self.jobs.first_key_value().map(|(at, _)| at.0);
            match (wake, job) {
                (None, None) => break,
                (Some((at, which)), job) if job.is_none_or(|job| at < job) => {
                    self.now = self.now.max(at);
                    let mut out = Outbox::new();
                    let now = self.wall();
                    self.coordinators[which].handle_timeout(now, &mut out);
                    self.carry_out(out);
                }
                _ => {
                    let ((at, _), job) = self.jobs.pop_first().unwrap();
                    self.now = self.now.max(at);
                    match job {
                        Job::Deliver(envelope) => self.deliver(envelope),
                        Job::Synced { node, instance, key, state, answer } => {
                            self.synced(node, instance, key, *state, answer);
                        }
                        Job::Ask(number) => self.ask(number),
                    }
                    self.change_gossip();
                }
            }
        }
    }

    pub fn check_end(&self) {
        assert!(
            self.asked.len() == OPERATIONS as usize && self.asked.values().all(|asked| asked.done),
            "unanswered"
        );
        for coordinator in &self.coordinators {
            assert_eq!((coordinator.inflight(), coordinator.next_timeout()), (0, None), "operations leaked");
        }
        assert!(!self.failed.iter().any(|rid| self.minted.contains_key(rid)), "a failed write was minted");
        for name in KEYS {
            let mut all = KeyState::default();
            for replica in &self.replicas {
                for state in
                    [replica.memory.get(&key(name)), replica.durable.get(&key(name))].into_iter().flatten()
                {
                    all.merge(state);
                }
            }
            for rid in self.acked.get(&key(name)).into_iter().flatten() {
                assert!(all.has_seen(rid, put(rid.seq, "").issued), "{rid:?} was acknowledged and is lost");
            }
            // Each request has at most one version, however often it was retried.
            let shown = all.visible(0).map(|(_, version)| version.body.clone());
            let values: Vec<anser_model::VersionBody> = shown.collect();
            assert!((1..values.len()).all(|at| !values[at..].contains(&values[at - 1])), "{values:?}");
        }
    }
}
