//! A node for tests, whose coordinator is a closure and whose time is virtual.

use super::{GatewayHost, Mailboxes, NodeHealth, SharedStore, Store};
use crate::auth::{Caller, Secrets};
use crate::config::{Conditional, Config};
use crate::stalls::StallDetector;
use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::types::operation::{Reply, TransactionCommand};
use anser_model::{ClusterId, DirectoryId, Hlc, Member, NodeId, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::gateway::GATEWAY_SESSION;
use anser_proto::pubsub::{ChannelReply, ChannelRequest};
use anser_proto::{Address, Body, Envelope, Role, Tick, Version};
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ME: NodeId = NodeId([1; 16]);
pub(crate) const WALL_MS: u64 = 1_000_000;

/// The reply to a request; `None` for silence.
type Coordinator = Box<dyn FnMut(&ClientRequest) -> Option<Body>>;

pub(crate) struct FakeNode {
    /// The batches that were delivered.
    pub batches: RefCell<Vec<Vec<ClientRequest>>>,
    /// The payloads of the published messages.
    pub published: RefCell<Vec<Bytes>>,
    /// Whether publications get no reply.
    pub drops_publications: Cell<bool>,
    /// The requests to the membership actor and to other gateways, which get no reply.
    pub unanswered: RefCell<Vec<Envelope>>,
    /// The members whose gateways can be asked.
    pub peers: RefCell<Vec<NodeId>>,
    /// The time that each reply takes.
    pub delay: Cell<Duration>,
    /// The time that a write needs. One that has less fails as overloaded near its deadline.
    pub round_time: Cell<Duration>,
    /// The time for which each request occupies the node, which serves them in their order of arrival.
    pub service_time: Cell<Duration>,
    /// When the node will have served its queue.
    free_at: Cell<Instant>,
    pub is_serving: Cell<bool>,
    /// Whether the failure detector sees the replicas. Otherwise their silence is an outage.
    pub are_replicas_up: Cell<bool>,
    pub cluster_version: Cell<Version>,
    /// Whether replies wait for [`FakeNode::release`].
    pub is_holding: Cell<bool>,
    held: RefCell<Vec<Envelope>>,
    started: Instant,
    /// The clock of the stall detector, which advances only in stalls.
    stalled_us: Arc<AtomicU64>,
    stalls: Arc<StallDetector>,
    coordinator: RefCell<Coordinator>,
    pub mailboxes: Arc<Mailboxes>,
    shared: SharedStore,
    this: Weak<FakeNode>,
    second_store: OnceCell<Store>,
}

/// The node as one thread's store sees it. The slots count down from that of the first thread.
struct FakeSession {
    node: Rc<FakeNode>,
    thread: u32,
}

impl FakeNode {
    /// The store of the node's second request thread. It runs on the test's thread, in the same virtual time.
    pub fn second_store(&self) -> Store {
        self.second_store.get_or_init(|| self.start_store(1)).clone()
    }

    fn start_store(&self, thread: u32) -> Store {
        let session = FakeSession { node: self.this.upgrade().unwrap(), thread };
        Store::start(self.shared.clone(), thread as usize, Box::new(session), 7 + u64::from(thread))
    }

    /// Adopts a ring record, and starts to serve.
    pub fn join(&self, record: Record) {
        self.mailboxes.set_record(Arc::new(record));
        self.is_serving.set(true);
    }

    /// Lets time pass in which the process does not run.
    pub fn stall(&self, time: Duration) {
        self.stalled_us.fetch_add(time.as_micros() as u64, Relaxed);
    }

    pub fn release_oldest(&self) {
        post(&self.mailboxes, self.held.borrow_mut().remove(0));
    }

    /// Sends the held replies, and holds no more.
    pub fn release(&self) {
        self.is_holding.set(false);
        for reply in self.held.take() {
            post(&self.mailboxes, reply);
        }
    }

    /// Returns the time until a new request has been served.
    fn queue_request(&self) -> Duration {
        let now = Instant::now();
        self.free_at.set(self.free_at.get().max(now) + self.service_time.get());
        self.free_at.get() - now
    }

    fn reply(&self, reply: Envelope) {
        self.reply_after(self.delay.get(), reply);
    }

    fn reply_after(&self, delay: Duration, reply: Envelope) {
        if self.is_holding.get() {
            return self.held.borrow_mut().push(reply);
        }
        if delay.is_zero() {
            return post(&self.mailboxes, reply);
        }
        let mailboxes = self.mailboxes.clone();
        tokio::task::spawn_local(async move {
            sleep(delay).await;
            post(&mailboxes, reply);
        });
    }
}

/// Whether a request takes [`FakeNode::round_time`]. Not a release, since the replicas of the tests cannot
/// end a lock that is left behind.
fn needs_round(request: &ClientRequest) -> bool {
    let ClientRequest::Execute(execute) = request else { return false };
    !execute.request.is_read()
        && !matches!(execute.request.transaction(), Some(TransactionCommand::Release { .. }))
}

/// Delivers a reply, which still has the addresses of its request.
fn post(mailboxes: &Mailboxes, reply: Envelope) {
    let thread = GATEWAY_SESSION - reply.from.slot;
    mailboxes.get(thread as usize).unwrap().push(vec![reply]);
}

impl GatewayHost for FakeSession {
    fn address(&self) -> Address {
        Address { node: ME, role: Role::Session, slot: GATEWAY_SESSION - self.thread }
    }

    fn deliver(&self, batch: Vec<Envelope>) {
        let mut requests = Vec::new();
        for envelope in batch {
            if let Body::Channel(ChannelRequest::Publish(messages)) = &envelope.body {
                if self.node.drops_publications.get() {
                    continue;
                }
                self.node
                    .published
                    .borrow_mut()
                    .extend(messages.iter().map(|message| message.payload.clone()));
                self.node
                    .reply(Envelope { body: Body::ChannelReply(ChannelReply::Published(None)), ..envelope });
                continue;
            }
            if matches!(envelope.body, Body::Admin(_) | Body::Gateway(_)) {
                self.node.unanswered.borrow_mut().push(envelope);
                continue;
            }
            let Body::Client(request) = &envelope.body else { panic!("{envelope:?}") };
            requests.push(request.clone());
            let round_time = if needs_round(request) { self.node.round_time.get() } else { Duration::ZERO };
            let time = Duration::from_micros(envelope.deadline.since_us(self.tick())) * 7 / 8;
            if round_time > time {
                let body = reply(Outcome::Failed(Failure::Overloaded)).unwrap();
                self.node.reply_after(time, Envelope { body, ..envelope });
            } else if let Some(body) = (self.node.coordinator.borrow_mut())(request) {
                let time = self.node.queue_request() + self.node.delay.get() + round_time;
                self.node.reply_after(time, Envelope { body, ..envelope });
            }
        }
        self.node.batches.borrow_mut().push(requests);
    }

    fn is_serving(&self) -> bool {
        self.node.is_serving.get()
    }

    fn standing(&self) -> NodeHealth {
        if self.node.is_serving.get() { NodeHealth::Ready } else { NodeHealth::Failing }
    }

    fn reachable_members(&self) -> Vec<NodeId> {
        self.node.peers.borrow().clone()
    }

    fn reaches(&self, _: NodeId) -> bool {
        self.node.are_replicas_up.get()
    }

    fn peer_connections(&self) -> Vec<usize> {
        Vec::new()
    }

    fn cluster_version(&self) -> Version {
        self.node.cluster_version.get()
    }

    fn tick(&self) -> Tick {
        Tick(self.node.started.elapsed().as_micros() as u64)
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS
    }

    fn stalls(&self) -> Arc<StallDetector> {
        self.node.stalls.clone()
    }
}

/// The record of a one-node cluster with 8 partitions.
pub(crate) fn record() -> Record {
    let entry = RosterEntry {
        member: Member { node: ME, folder: DirectoryId([1; 16]) },
        name: NodeName::new("n1").unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let cluster = ClusterId([2; 16]);
    let cluster_name = "test".to_owned();
    let roster = vec![entry];
    Record::genesis(ClusterSpec { cluster, cluster_name, roster, partitions: 8, seed: 0, mac_key: [3; 32] })
        .unwrap()
}

/// A coordinator's reply, with a clock that is half a second ahead.
pub(crate) fn reply(outcome: Outcome) -> Option<Body> {
    Some(Body::ClientReply(ClientReply { clock: Hlc::from_ms(WALL_MS + 500), outcome }))
}

/// The reply to one successful command.
pub(crate) fn done() -> Option<Body> {
    let replies = vec![Reply::Done];
    let ring_version = RingVersion(1);
    reply(Outcome::Executed(ExecuteReply { replies, replicas: 3, durable: 2, fallbacks: 0, ring_version }))
}

/// Runs a test with a store that admits 4 requests at a time, and allows flushes and conditional commands.
pub(crate) fn run(
    coordinator: impl FnMut(&ClientRequest) -> Option<Body> + 'static,
    test: impl AsyncFnOnce(&Store, &Caller, &FakeNode),
) {
    run_without_record(coordinator, async |store, caller, fake| {
        fake.join(record());
        test(store, caller, fake).await;
    });
}

/// Like [`run`], on a node that has not joined a cluster.
pub(crate) fn run_without_record(
    coordinator: impl FnMut(&ClientRequest) -> Option<Body> + 'static,
    test: impl AsyncFnOnce(&Store, &Caller, &FakeNode),
) {
    run_with(config(), coordinator, test);
}

/// The settings of [`run`].
pub(crate) fn config() -> Config {
    Config { requests_max: 4, flush: true, conditional: Conditional::BestEffort, ..Config::default() }
}

/// Like [`run_without_record`], with other settings.
pub(crate) fn run_with(
    config: Config,
    coordinator: impl FnMut(&ClientRequest) -> Option<Body> + 'static,
    test: impl AsyncFnOnce(&Store, &Caller, &FakeNode),
) {
    let secrets = Secrets::load(&config, "test").unwrap();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let stalled_us = Arc::<AtomicU64>::default();
        let mailboxes = Arc::new(Mailboxes::new(2));
        let fake = Rc::new_cyclic(|this| FakeNode {
            stalled_us: stalled_us.clone(),
            stalls: Arc::new(StallDetector::new(move || Tick(stalled_us.load(Relaxed)))),
            batches: RefCell::default(),
            published: RefCell::default(),
            drops_publications: Cell::new(false),
            unanswered: RefCell::default(),
            peers: RefCell::default(),
            delay: Cell::default(),
            is_serving: Cell::new(false),
            are_replicas_up: Cell::new(false),
            round_time: Cell::default(),
            service_time: Cell::default(),
            free_at: Cell::new(Instant::now()),
            cluster_version: Cell::new(Version::NEWEST),
            is_holding: Cell::new(false),
            held: RefCell::default(),
            started: Instant::now(),
            coordinator: RefCell::new(Box::new(coordinator)),
            shared: SharedStore::new(config, secrets, mailboxes.clone(), 7),
            mailboxes,
            this: this.clone(),
            second_store: OnceCell::new(),
        });
        let store = fake.start_store(0);
        let caller = store.authenticate(Some(b"default"), b"").await.unwrap();
        test(&store, &caller, &fake).await;
    });
}
