//! Test harness that drives one coordinator by hand, and fixtures for requests, states and the ring.

use anser_coordinator::{Config, Coordinator, CoordinatorPool};
use anser_machine::{Count, Effect, Event, Fact, Machine, Now, Outbox, PeerView, Peers};
use anser_model::ring::{
    Blind, ClusterSpec, DcName, Durability, Keyspace, MemberState, NodeName, QuorumKind, Record, RosterEntry,
    Weight, ZoneName,
};
use anser_model::state::{Supersedes, Write};
use anser_model::{
    ClusterId, DirectoryId, DotAuthor, GcGeneration, Hlc, InstanceId, Key, KeyState, KeyspaceId,
    KeyspaceName, Level, Member, NodeId, RequestId, RingVersion, VersionBody,
};
use anser_proto::client::{
    ClientReply, ClientRequest, ContextArg, GetRequest, Outcome, PutReceipt, PutRequest,
};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{KeyLocation, ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

pub const MAC_KEY: [u8; 32] = [9; 32];
pub const WALL_MS: u64 = 1_000_000;

pub fn node(n: u8) -> NodeId {
    NodeId([n; 16])
}

pub fn dc() -> DcName {
    DcName::new("dc1").unwrap()
}

/// A ring of `members` nodes. Its keyspaces are `default`, `strict`, `careful` (rejects blind writes) and
/// `quick` (acknowledges from memory).
pub fn record(members: u8) -> Record {
    record_of(members, |_| dc())
}

pub fn record_of(members: u8, dc_of: impl Fn(u8) -> DcName) -> Record {
    let entry = |n: u8| RosterEntry {
        member: Member { node: node(n), folder: DirectoryId([n; 16]) },
        name: NodeName::new(format!("n{n}")).unwrap(),
        dc: dc_of(n),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let founding = ClusterSpec {
        cluster: ClusterId([1; 16]),
        cluster_name: "test".into(),
        roster: (1..=members).map(entry).collect(),
        partitions: 16,
        seed: 5,
        mac_key: MAC_KEY,
    };
    let mut record = Record::genesis(founding).unwrap();
    let first = record.keyspaces[0].clone();
    let keyspace = |id, name: &str| Keyspace { id: KeyspaceId(id), name: name_of(name), ..first.clone() };
    record.keyspaces.push(Keyspace { quorum: QuorumKind::Strict, ..keyspace(2, "strict") });
    record.keyspaces.push(Keyspace { blind: Blind::Reject, ..keyspace(3, "careful") });
    record.keyspaces.push(Keyspace { durability: Durability::Interval, ..keyspace(4, "quick") });
    record.last_keyspace = KeyspaceId(4);
    record
}

pub fn name_of(keyspace: &str) -> KeyspaceName {
    KeyspaceName::new(keyspace).unwrap()
}

pub fn key(text: &'static str) -> Key {
    Key::new(Bytes::from_static(text.as_bytes())).unwrap()
}

pub fn put(seq: u64, value: &'static str) -> PutRequest {
    PutRequest {
        keyspace: name_of("default"),
        key: key("k"),
        rid: RequestId { writer: 7, seq },
        issued: Hlc::from_ms(WALL_MS),
        expires: None,
        body: VersionBody::Value(Bytes::from_static(value.as_bytes())),
        context: ContextArg::Blind,
        level: None,
        retry: false,
    }
}

/// A put that node 1 mints itself (`true`), or one that it forwards.
pub fn put_minted_by(own: bool) -> PutRequest {
    let nodes: Vec<NodeId> = (1..=3).map(node).collect();
    let mints = |put: &PutRequest| (anser_model::minter_order(put.rid, &nodes)[0] == node(1)) == own;
    (0..).map(|seq| put(seq, "v")).find(mints).unwrap()
}

pub fn get() -> GetRequest {
    GetRequest { keyspace: name_of("default"), key: key("k"), level: None }
}

/// A state with one version for each (minter, value).
pub fn state(writes: &[(u8, &'static str)]) -> KeyState {
    let mut state = KeyState::default();
    for (n, value) in writes {
        let write = Write {
            rid: RequestId { writer: u128::from(*n), seq: 1 },
            issued: Hlc::from_ms(WALL_MS),
            expires: None,
            body: VersionBody::Value(Bytes::from_static(value.as_bytes())),
            seen: Supersedes::Nothing,
            retry: false,
        };
        state.mint(DotAuthor { node: node(*n), life: InstanceId(1) }, 1, &write).unwrap();
    }
    state
}

/// The state that a put creates on an empty replica.
pub fn minted(request: &PutRequest) -> KeyState {
    let mut state = KeyState::default();
    let write = Write {
        rid: request.rid,
        issued: request.issued,
        expires: None,
        body: request.body.clone(),
        seen: Supersedes::Present,
        retry: false,
    };
    state.mint(DotAuthor { node: node(1), life: InstanceId(1) }, 1, &write).unwrap();
    state
}

pub fn session() -> Address {
    Address { node: node(1), role: Role::Session, slot: 3 }
}

pub fn coordinator_of(n: u8) -> Address {
    Address { node: node(n), role: Role::Coordinator, slot: 0 }
}

/// The coordinator of node 1 in a three-node cluster.
pub struct Rig {
    pub machine: Coordinator,
    pub record: Arc<Record>,
    pub tick: Tick,
    pub wall_ms: u64,
    pub counts: Vec<Count>,
    pub lost_pages: Vec<anser_proto::risk::LostPage>,
    out: Outbox,
    peers: BTreeMap<u8, PeerState>,
}

/// The timeout of every request.
pub const TIMEOUT_US: u64 = 900_000;
/// The latest time at which a request is answered.
pub const ANSWER_US: u64 = TIMEOUT_US - 5_000;

impl Rig {
    pub fn new() -> Rig {
        Rig::without_ring().introduced()
    }

    /// Node 1 of a cluster whose nodes 4 to 6 are in a second data centre.
    pub fn two_data_centres() -> Rig {
        let record = Arc::new(record_of(6, |n| if n <= 3 { dc() } else { DcName::new("dc2").unwrap() }));
        Rig { record, ..Rig::without_ring() }.introduced()
    }

    /// Node 1 of a data centre with six nodes, so that every key has three fallback nodes.
    pub fn with_fallbacks() -> Rig {
        Rig { record: Arc::new(record(6)), ..Rig::without_ring() }.introduced()
    }

    /// A coordinator that sends a latency probe with every get.
    pub fn probing() -> Rig {
        Rig::exploring(1).introduced()
    }

    /// A coordinator that admits `inflight_max` operations.
    pub fn with_capacity(inflight_max: usize) -> Rig {
        let config = Config { inflight_max, ..Config::new(node(1), dc(), 4, 1) };
        Rig { machine: Coordinator::new(config), ..Rig::without_ring() }.introduced()
    }

    /// A coordinator of `record` that admits `inflight_max` operations.
    pub fn serving_with_capacity(record: Arc<Record>, inflight_max: usize) -> Rig {
        let config = Config { inflight_max, explore_one_in: 0, ..Config::new(node(1), dc(), 4, 1) };
        Rig { machine: Coordinator::new(config), record, ..Rig::without_ring() }.introduced()
    }

    /// A coordinator whose waiting reads may hold this much.
    pub fn with_read_budget(read_bytes_max: usize) -> Rig {
        let config = Config { read_bytes_max, explore_one_in: 0, ..Config::new(node(1), dc(), 4, 1) };
        Rig { machine: Coordinator::new(config), ..Rig::without_ring() }.introduced()
    }

    /// A coordinator that reports the requests which take this long.
    pub fn reporting_slow(us: u64) -> Rig {
        let config = Config { slow_request_us: Some(us), ..Config::new(node(1), dc(), 4, 1) };
        Rig { machine: Coordinator::new(config), ..Rig::without_ring() }.introduced()
    }

    /// A coordinator of `record`, whose members are all alive.
    pub fn serving(record: Record, value_bytes_max: usize) -> Rig {
        let config = Config { explore_one_in: 0, value_bytes_max, ..Config::new(node(1), dc(), 4, 1) };
        Rig { machine: Coordinator::new(config), record: Arc::new(record), ..Rig::without_ring() }
            .introduced()
    }

    /// The same cluster, with a new coordinator that is the first of `pool`.
    pub fn in_pool(self, pool: CoordinatorPool) -> Rig {
        let usual = Config::new(node(1), dc(), pool.generation(0, 4), 1);
        Rig { machine: Coordinator::new(Config { explore_one_in: 0, pool, ..usual }), ..self }.introduced()
    }

    fn introduced(mut self) -> Rig {
        self.handle(Event::Fact(Fact::ClusterProtocol(Version::NEWEST)));
        self.adopt(Record::clone(&self.record));
        let members = u8::try_from(self.record.roster.len()).unwrap();
        self.peers(&(2..=members).map(|n| (n, PeerState::Alive)).collect::<Vec<_>>());
        self
    }

    pub fn without_ring() -> Rig {
        Rig::exploring(0)
    }

    fn exploring(one_in: u32) -> Rig {
        let defaults = Config::new(node(1), dc(), 4, 1);
        let config = Config {
            explore_one_in: one_in,
            hedge_per_mille: if one_in > 0 { 1000 } else { defaults.hedge_per_mille },
            inflight_max: 4,
            value_bytes_max: 10,
            ..defaults
        };
        Rig {
            machine: Coordinator::new(config),
            record: Arc::new(record(3)),
            tick: Tick(1_000),
            wall_ms: WALL_MS,
            counts: Vec::new(),
            lost_pages: Vec::new(),
            out: Outbox::new(),
            peers: BTreeMap::new(),
        }
    }

    pub fn now(&self) -> Now {
        Now { tick: self.tick, wall_ms: self.wall_ms }
    }

    /// Delivers an event, and returns the messages sent.
    pub fn handle(&mut self, event: Event) -> Vec<Envelope> {
        self.machine.handle(self.now(), event, &mut self.out);
        self.sent()
    }

    pub fn adopt(&mut self, record: Record) -> Vec<Envelope> {
        self.record = Arc::new(record);
        self.handle(Event::Fact(Fact::RingAdopted(Arc::clone(&self.record))))
    }

    /// Adopts the next ring version, after `change`.
    pub fn change_ring(&mut self, change: impl FnOnce(&mut Record)) -> Vec<Envelope> {
        let mut record = Record::clone(&self.record);
        record.ring_version = record.ring_version.next();
        change(&mut record);
        self.adopt(record)
    }

    /// Adopts the next ring version, which starts a new epoch in every keyspace.
    pub fn change_epoch(&mut self) -> Vec<Envelope> {
        self.change_ring(|record| {
            record.keyspaces.iter_mut().for_each(|keyspace| keyspace.since = record.ring_version)
        })
    }

    /// Advances time, firing every timer, and returns the messages sent.
    pub fn pass(&mut self, us: u64) -> Vec<Envelope> {
        let end = self.tick.plus_us(us);
        while let Some((at, _)) = self.machine.next_timeout().filter(|(at, _)| *at <= end) {
            self.tick = self.tick.max(at);
            // Early and repeated calls must be harmless.
            let early = Now { tick: Tick(self.tick.0 - 1), ..self.now() };
            self.machine.handle_timeout(early, &mut self.out);
            self.machine.handle_timeout(self.now(), &mut self.out);
            self.machine.handle_timeout(self.now(), &mut self.out);
        }
        self.tick = end;
        self.sent()
    }

    fn sent(&mut self) -> Vec<Envelope> {
        let mut sent = Vec::new();
        for effect in self.out.drain() {
            match effect {
                Effect::Send(envelope) => sent.push(envelope),
                Effect::Count(count) => self.counts.push(count),
                Effect::Publish(Fact::LostPageRead(page)) => self.lost_pages.push(page),
                Effect::Disk(_) | Effect::Publish(_) => {
                    panic!("a coordinator has no disk and no other facts")
                }
            }
        }
        sent
    }

    pub fn peers(&mut self, states: &[(u8, PeerState)]) -> Vec<Envelope> {
        self.peers.extend(states.iter().copied());
        let peers = peers(&self.peers);
        self.handle(Event::Fact(Fact::PeersChanged(Arc::new(peers))))
    }

    pub fn stuttering(&mut self, nodes: &[u8]) {
        let nodes = nodes.iter().copied().map(node).collect();
        self.handle(Event::Fact(Fact::StutteringChanged(Arc::new(nodes))));
    }

    pub fn ask(&mut self, from: Address, body: Body) -> Vec<Envelope> {
        self.ask_within(TIMEOUT_US, from, body)
    }

    pub fn ask_within(&mut self, timeout_us: u64, from: Address, body: Body) -> Vec<Envelope> {
        let envelope = Envelope {
            from,
            to: coordinator_of(1),
            op: OpId { generation: 0, seq: 77 },
            ring_version: RingVersion(1),
            deadline: self.tick.plus_us(timeout_us),
            body,
        };
        self.handle(Event::Message(envelope))
    }

    pub fn client(&mut self, request: ClientRequest) -> Vec<Envelope> {
        self.ask(session(), Body::Client(request))
    }

    pub fn put(&mut self, request: PutRequest) -> Vec<Envelope> {
        self.client(ClientRequest::Put(Box::new(request)))
    }

    pub fn get(&mut self, request: GetRequest) -> Vec<Envelope> {
        self.client(ClientRequest::Get(request))
    }

    pub fn forwarded(&mut self, request: PutRequest) -> Vec<Envelope> {
        self.ask(coordinator_of(2), Body::ForwardPut(Box::new(request)))
    }

    /// Answers a request that was sent.
    pub fn answer(&mut self, request: &Envelope, body: Body) -> Vec<Envelope> {
        let envelope = Envelope { from: request.to, to: request.from, body, ..request.clone() };
        self.handle(Event::Message(envelope))
    }

    /// Answers a request that was forwarded to another coordinator.
    pub fn answer_forward(&mut self, request: &Envelope, clock: Hlc, outcome: Outcome) -> Vec<Envelope> {
        self.answer(request, Body::ForwardPutReply(ClientReply { clock, outcome }))
    }

    pub fn refuse(&mut self, request: &Envelope, refusal: Refusal) -> Vec<Envelope> {
        self.answer(request, Body::Refused(refusal))
    }

    pub fn durable(&mut self, request: &Envelope) -> Vec<Envelope> {
        self.answer(request, Body::Replicated(ReplicaReply::Durable))
    }

    pub fn held(&mut self, request: &Envelope) -> Vec<Envelope> {
        self.answer(request, Body::Replicated(ReplicaReply::InMemory))
    }

    pub fn minted(&mut self, request: &Envelope, state: &KeyState) -> Vec<Envelope> {
        let state = state.encode();
        self.answer(request, Body::Replicated(ReplicaReply::Minted { state, gc_generation: GcGeneration(0) }))
    }

    pub fn full(&mut self, request: &Envelope, state: &KeyState) -> Vec<Envelope> {
        let state = state.encode();
        self.answer(request, Body::Replicated(ReplicaReply::State { state, gc_generation: GcGeneration(0) }))
    }

    pub fn digest(&mut self, request: &Envelope, state: &KeyState) -> Vec<Envelope> {
        let digest = state.digest();
        self.answer(
            request,
            Body::Replicated(ReplicaReply::Digest { digest, gc_generation: GcGeneration(0) }),
        )
    }
}

/// The gossip view with these peer states.
pub fn peers(states: &BTreeMap<u8, PeerState>) -> Peers {
    let view = |state| PeerView { address: "127.0.0.1:1".parse().unwrap(), state, incarnation: 1 };
    states.iter().map(|(n, state)| (node(*n), view(*state))).collect()
}

/// The destination and kind of each message.
pub fn brief(sent: &[Envelope]) -> Vec<(u8, &'static str)> {
    let what = |body: &Body| match body {
        Body::Replicate(ReplicaRequest::MintVersion { .. }) => "mint",
        Body::Replicate(ReplicaRequest::StoreState { .. }) => "store",
        Body::Replicate(ReplicaRequest::ReadState {
            want: anser_proto::replicate::ReadMode::Full, ..
        }) => "full",
        Body::Replicate(ReplicaRequest::ReadState {
            want: anser_proto::replicate::ReadMode::Digest, ..
        }) => "digest",
        other => other.name(),
    };
    sent.iter().map(|envelope| (envelope.to.node.0[0], what(&envelope.body))).collect()
}

/// Like [`brief`], in order of destination.
pub fn sorted(sent: &[Envelope]) -> Vec<(u8, &'static str)> {
    let mut brief = brief(sent);
    brief.sort_unstable();
    brief
}

/// The outcome in the last message, which must be the reply to the requester.
pub fn outcome(sent: &[Envelope]) -> Outcome {
    let last = sent.last().expect("nothing was sent");
    assert_eq!((last.op, last.from), (OpId { generation: 0, seq: 77 }, coordinator_of(1)));
    match (&last.to.role, &last.body) {
        (Role::Session, Body::ClientReply(reply)) | (Role::Coordinator, Body::ForwardPutReply(reply)) => {
            assert!(reply.clock >= Hlc::from_ms(WALL_MS));
            reply.outcome.clone()
        }
        other => panic!("expected a reply to the requester: {other:?}"),
    }
}

/// The write in a mint request.
pub fn write_of(mint: &Envelope) -> &Write {
    match &mint.body {
        Body::Replicate(ReplicaRequest::MintVersion { write, .. }) => write,
        other => panic!("expected a mint request: {other:?}"),
    }
}

/// The location in a store request.
pub fn stored_at(store: &Envelope) -> KeyLocation {
    match &store.body {
        Body::Replicate(ReplicaRequest::StoreState { place, .. }) => *place,
        other => panic!("expected a store request: {other:?}"),
    }
}

/// The receipt of a put that is durable on two of three replicas.
pub fn majority_receipt(level: Level) -> PutReceipt {
    PutReceipt { replicas: 3, durable: 2, fallbacks: 0, step: RingVersion(1), level }
}

/// The reply to a read of a damaged key.
pub const DAMAGED_KEY: Body = Body::Refused(Refusal::Lost);
pub const LEVEL_ALL: Option<Level> = Some(Level::All);
