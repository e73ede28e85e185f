//! The coordinators and replicas of three nodes, without host, network or disk.
//!
//! They run on one thread, and disk requests complete immediately. Each operation uses a quorum of two out of
//! three, and returns its number of steps. `benches/parts` times the same operations.

use crate::sample::{self, WALL_MS, key};
use anser_coordinator::{Config, Coordinator};
use anser_machine::{
    DirectoryTrust, DiskRequest, EffectsByKind, Event, Fact, Feedback, Lsn, Machine, Now, Outbox, PeerView,
    Peers,
};
use anser_model::ring::{DcName, Record};
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Expiry, Presence, StringCommand};
use anser_model::{InstanceId, KeyspaceName, Level, NodeId, RingVersion, minter_order};
use anser_proto::client::{ClientReply, ClientRequest, ContextArg, GetRequest, Outcome, PutRequest};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use anser_replica::{EngineLimits, Replica, ReplicaConfig, ShardLimits};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

const NODES: u16 = 3;
/// Maximum state machine steps per operation.
const STEPS_MAX: usize = 200;

/// The state machines of a node with one shard.
struct Node {
    coordinator: Coordinator,
    replica: Replica,
}

/// The nodes and the queue of events between them.
pub struct Cluster {
    nodes: Vec<Node>,
    order: Vec<NodeId>,
    tick: u64,
    /// The number of writes so far, which gives each its request ID.
    writes: u64,
    out: Outbox,
    todo: VecDeque<(usize, Role, Event)>,
    reply: Option<ClientReply>,
    /// The vectors in which effects have left the outbox. On a node, all steps of a drain share them.
    pub batch_vectors: u64,
}

impl Cluster {
    pub fn new() -> Cluster {
        let record = Arc::new(sample::genesis(sample::roster(NODES, 1), 256));
        let mut cluster = Cluster {
            nodes: (0..NODES).map(Node::new).collect(),
            order: (0..NODES).map(sample::node).collect(),
            tick: 0,
            writes: 0,
            out: Outbox::new(),
            todo: VecDeque::new(),
            reply: None,
            batch_vectors: 0,
        };
        for at in 0..cluster.nodes.len() {
            cluster.begin(at, &record);
        }
        cluster
    }

    /// Gives a node the ring and its peers, and runs recovery from its empty disk.
    fn begin(&mut self, at: usize, record: &Arc<Record>) {
        let view = |port| PeerView {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            state: PeerState::Alive,
            incarnation: 1,
        };
        let peers: Peers =
            self.order.iter().filter(|peer| **peer != self.order[at]).map(|peer| (*peer, view(1))).collect();
        for role in [Role::Coordinator, Role::Replica] {
            self.todo.push_back((at, role, Event::Fact(Fact::RingAdopted(record.clone()))));
        }
        self.todo.push_back((
            at,
            Role::Replica,
            Event::Fact(Fact::DirectoryChecked(DirectoryTrust::Current)),
        ));
        self.todo.push_back((at, Role::Coordinator, Event::Fact(Fact::PeersChanged(Arc::new(peers)))));
        self.run();
        self.nodes[at].replica.handle_timeout(now(0), &mut self.out);
        self.carry_out(at, Role::Replica);
        self.run();
    }

    /// Puts key `k` through its minter, as the SDK does.
    pub fn put(&mut self, k: u64) -> usize {
        self.writes += 1;
        let rid = sample::rid(self.writes);
        let request = PutRequest {
            keyspace: KeyspaceName::default(),
            key: key(k),
            rid,
            issued: sample::issued(self.writes),
            expires: None,
            body: anser_model::VersionBody::Value(sample::value()),
            context: ContextArg::Blind,
            level: Some(Level::Count(2)),
            retry: false,
        };
        let first = minter_order(rid, &self.order)[0];
        match self.ask(self.place(first), ClientRequest::Put(Box::new(request))) {
            (Outcome::Put(put), steps) if put.receipt.durable >= 2 => steps,
            other => panic!("unexpected outcome of a put: {other:?}"),
        }
    }

    /// Sets key `k` through any node, as the Redis gateway does.
    pub fn set(&mut self, k: u64) -> usize {
        self.writes += 1;
        let set = StringCommand::Set {
            value: sample::value(),
            expiry: Some(Expiry::KeyspaceDefault),
            presence: Presence::Any,
            returns_old: false,
        };
        let request = Request {
            rid: sample::rid(self.writes),
            issued: sample::issued(self.writes),
            retry: false,
            commands: vec![Command::String(set)],
            extension: None,
        };
        let execute = ExecuteRequest {
            keyspace: KeyspaceName::default(),
            key: key(k),
            request,
            read_level: Some(Level::Count(2)),
            write_level: Some(Level::Count(2)),
        };
        match self.ask(any_node(k), ClientRequest::Execute(Box::new(execute))) {
            (Outcome::Executed(_), steps) => steps,
            other => panic!("unexpected outcome of a set: {other:?}"),
        }
    }

    /// Gets key `k`, which must exist.
    pub fn get(&mut self, k: u64) -> usize {
        let request =
            GetRequest { keyspace: KeyspaceName::default(), key: key(k), level: Some(Level::Count(2)) };
        match self.ask(any_node(k), ClientRequest::Get(request)) {
            (Outcome::Get(get), steps) if get.versions.len() == 1 => steps,
            other => panic!("unexpected outcome of a get: {other:?}"),
        }
    }

    fn ask(&mut self, at: usize, request: ClientRequest) -> (Outcome, usize) {
        self.tick += 100;
        let node = self.order[at];
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: 1 },
            to: Address { node, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: 1, seq: self.tick },
            ring_version: RingVersion(0),
            deadline: Tick(self.tick).plus_ms(2_000),
            body: Body::Client(request),
        };
        self.todo.push_back((at, Role::Coordinator, Event::Message(envelope)));
        let steps = self.run();
        (self.reply.take().unwrap().outcome, steps)
    }

    /// Delivers events until the queue is empty. Returns their number.
    fn run(&mut self) -> usize {
        for steps in 0..STEPS_MAX {
            let Some((at, role, event)) = self.todo.pop_front() else { return steps };
            self.tick += 1;
            let now = now(self.tick);
            let node = &mut self.nodes[at];
            match role {
                Role::Coordinator => node.coordinator.handle(now, event, &mut self.out),
                Role::Replica => node.replica.handle(now, event, &mut self.out),
                other => panic!("no machine for the role {other:?}"),
            }
            self.carry_out(at, role);
        }
        panic!("more than {STEPS_MAX} steps");
    }

    /// Turns the effects of a step into queued events or the client's reply.
    fn carry_out(&mut self, at: usize, role: Role) {
        let order = &self.order;
        let todo = &mut self.todo;
        let EffectsByKind { disk_requests, batches, .. } = self.out.take_by_kind();
        let vectors =
            usize::from(!disk_requests.is_empty()) + usize::from(!batches.is_empty()) + batches.len();
        self.batch_vectors += vectors as u64;
        for request in disk_requests {
            todo.extend(disk(request).into_iter().map(|feedback| (at, role, Event::Own(feedback))));
        }
        for envelope in batches.into_iter().flatten() {
            if let Body::ClientReply(reply) = envelope.body {
                self.reply = Some(reply);
            } else {
                let to = order.iter().position(|node| *node == envelope.to.node).unwrap();
                todo.push_back((to, envelope.to.role, Event::Message(envelope)));
            }
        }
    }

    fn place(&self, node: NodeId) -> usize {
        self.order.iter().position(|other| *other == node).unwrap()
    }
}

impl Node {
    fn new(n: u16) -> Node {
        let engine = EngineLimits { memtable_bytes: usize::MAX, ..EngineLimits::default() };
        let mut config = Config::new(sample::node(n), DcName::new("dc0").unwrap(), 1, u64::from(n));
        // Occasional exploratory requests to an extra replica would add variance.
        config.explore_one_in = 0;
        Node {
            coordinator: Coordinator::new(config),
            replica: Replica::new(ReplicaConfig {
                member: sample::member(n),
                shard: 0,
                shards: 1,
                generation: 1,
                instance_id: InstanceId(u64::from(n) + 1),
                token_key: [0; 32],
                limits: ShardLimits { engine, ..ShardLimits::default() },
            }),
        }
    }
}

/// A fake disk that starts empty and syncs immediately.
fn disk(request: DiskRequest) -> Vec<Feedback> {
    match request {
        DiskRequest::Append(record) => vec![Feedback::Durable { through: record.lsn }],
        DiskRequest::Recover => vec![
            Feedback::RecoveredTables { tables: Vec::new(), corrupt: Vec::new() },
            Feedback::RecoveredLog { records: Vec::new(), next: Some(Lsn(0)) },
        ],
        DiskRequest::Load { slot } => vec![Feedback::Loaded { slot, bytes: None }],
        DiskRequest::Save { slot, .. } => vec![Feedback::Saved { slot }],
        other => panic!("unsupported disk request: {other:?}"),
    }
}

fn any_node(k: u64) -> usize {
    usize::try_from(k % u64::from(NODES)).unwrap()
}

fn now(tick: u64) -> Now {
    Now { tick: Tick(tick), wall_ms: WALL_MS + tick / 1_000 }
}
