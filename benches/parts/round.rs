//! Benchmarks a quorum round through the coordinator and replica state machines alone, without host, network
//! or disk. Three nodes run on one thread, and disk requests complete immediately.
//!
//! Puts and gets use a quorum of two out of three. The figures include any work of the third replica.

use crate::sample::{self, WALL_MS, key};
use anser_coordinator::{Config, Coordinator};
use anser_machine::{
    DirectoryTrust, DiskRequest, Effect, Event, Fact, Feedback, Lsn, Machine, Now, Outbox, PeerView, Peers,
};
use anser_model::ring::{DcName, Record};
use anser_model::{InstanceId, KeyspaceName, Level, NodeId, RequestId, RingVersion, minter_order};
use anser_proto::client::{ClientReply, ClientRequest, ContextArg, GetRequest, Outcome, PutRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use anser_replica::{EngineLimits, Replica, ReplicaConfig, ShardLimits};
use criterion::{Criterion, Throughput};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODES: u16 = 3;
/// The cluster is recreated after this many puts of new keys, to bound memory use.
const PUTS_PER_CLUSTER: u64 = 20_000;
/// Maximum state machine steps per operation.
const STEPS_MAX: usize = 200;

pub fn bench(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("quorum round");
    group.throughput(Throughput::Elements(1));
    group.bench_function("put, W=2 of 3", |bencher| bencher.iter_custom(puts));
    let mut cluster = Cluster::new();
    (0..PUTS_PER_CLUSTER).for_each(|n| cluster.put(n));
    let mut n = 0;
    group.bench_function("get, R=2 of 3", |bencher| {
        bencher.iter(|| {
            n = (n + 1) % PUTS_PER_CLUSTER;
            cluster.get(n);
        });
    });
    group.bench_function("overwrite, W=2 of 3", |bencher| {
        let mut write = PUTS_PER_CLUSTER;
        bencher.iter(|| {
            write += 1;
            cluster.put_as(write, write % 1_000);
        });
    });
    group.finish();
}

fn puts(count: u64) -> Duration {
    let mut spent = Duration::ZERO;
    let mut left = count;
    while left > 0 {
        let now = left.min(PUTS_PER_CLUSTER);
        let mut cluster = Cluster::new();
        let started = Instant::now();
        (0..now).for_each(|n| cluster.put(n));
        spent += started.elapsed();
        left -= now;
    }
    spent
}

/// The state machines of a node with one shard.
struct Node {
    coordinator: Coordinator,
    replica: Replica,
}

/// The nodes and the queue of events between them.
struct Cluster {
    nodes: Vec<Node>,
    order: Vec<NodeId>,
    tick: u64,
    out: Outbox,
    todo: VecDeque<(usize, Role, Event)>,
    reply: Option<ClientReply>,
}

impl Cluster {
    fn new() -> Cluster {
        let record = Arc::new(sample::genesis(sample::roster(NODES, 1), 256));
        let mut cluster = Cluster {
            nodes: (0..NODES).map(Node::new).collect(),
            order: (0..NODES).map(sample::node).collect(),
            tick: 0,
            out: Outbox::new(),
            todo: VecDeque::new(),
            reply: None,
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

    /// Puts a new key.
    fn put(&mut self, n: u64) {
        self.put_as(n, n);
    }

    /// Puts key `k` with request number `n`.
    fn put_as(&mut self, n: u64, k: u64) {
        let rid: RequestId = sample::rid(n);
        let request = PutRequest {
            keyspace: KeyspaceName::default(),
            key: key(k),
            rid,
            issued: sample::issued(n),
            expires: None,
            body: anser_model::VersionBody::Value(sample::value()),
            context: ContextArg::Blind,
            level: Some(Level::Count(2)),
            retry: false,
        };
        let first = minter_order(rid, &self.order)[0];
        match self.ask(self.place(first), ClientRequest::Put(Box::new(request))) {
            Outcome::Put(put) => assert!(put.receipt.durable >= 2, "{put:?}"),
            other => panic!("unexpected outcome of a put: {other:?}"),
        }
    }

    fn get(&mut self, k: u64) {
        let request =
            GetRequest { keyspace: KeyspaceName::default(), key: key(k), level: Some(Level::Count(2)) };
        let at = usize::try_from(k % u64::from(NODES)).unwrap();
        match self.ask(at, ClientRequest::Get(request)) {
            Outcome::Get(get) => assert_eq!(get.versions.len(), 1),
            other => panic!("unexpected outcome of a get: {other:?}"),
        }
    }

    fn ask(&mut self, at: usize, request: ClientRequest) -> Outcome {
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
        self.run();
        self.reply.take().unwrap().outcome
    }

    /// Delivers events until the queue is empty.
    fn run(&mut self) {
        for _ in 0..STEPS_MAX {
            let Some((at, role, event)) = self.todo.pop_front() else { return };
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
        for effect in self.out.drain() {
            match effect {
                Effect::Send(Envelope { body: Body::ClientReply(reply), .. }) => self.reply = Some(reply),
                Effect::Send(envelope) => {
                    let to = order.iter().position(|node| *node == envelope.to.node).unwrap();
                    todo.push_back((to, envelope.to.role, Event::Message(envelope)));
                }
                Effect::Disk(request) => {
                    todo.extend(disk(request).into_iter().map(|feedback| (at, role, Event::Own(feedback))));
                }
                Effect::Publish(_) | Effect::Count(_) => {}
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

fn now(tick: u64) -> Now {
    Now { tick: Tick(tick), wall_ms: WALL_MS + tick / 1_000 }
}
