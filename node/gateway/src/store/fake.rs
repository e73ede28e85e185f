//! A node for tests, whose coordinator is a closure.

use super::{Mailbox, Node, Store};
use crate::auth::{Caller, Secrets};
use crate::config::Config;
use anser_model::operation::Reply;
use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, Hlc, Member, NodeId, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::register::ExecuteReply;
use anser_proto::{Address, Body, Envelope, Role, Tick};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

const ME: NodeId = NodeId([1; 16]);
pub(crate) const WALL_MS: u64 = 1_000_000;

/// The reply to a request; `None` for silence.
type Coordinator = Box<dyn FnMut(&ClientRequest) -> Option<Body>>;

pub(crate) struct Fake {
    /// The batches that were delivered.
    pub batches: RefCell<Vec<Vec<ClientRequest>>>,
    /// Jumps past the deadline of a request that gets no reply.
    tick: Cell<Tick>,
    coordinator: RefCell<Coordinator>,
    pub mailbox: Arc<Mailbox>,
}

impl Node for Rc<Fake> {
    fn address(&self) -> Address {
        Address { node: ME, role: Role::Session, slot: 0 }
    }

    fn deliver(&self, batch: Vec<Envelope>) {
        let mut requests = Vec::new();
        for envelope in batch {
            let Body::Client(request) = &envelope.body else { panic!("{envelope:?}") };
            requests.push(request.clone());
            match (self.coordinator.borrow_mut())(request) {
                Some(body) => self.mailbox.push([Envelope { body, ..envelope }]),
                None => self.tick.set(envelope.deadline.plus_ms(1000)),
            }
        }
        self.batches.borrow_mut().push(requests);
    }

    fn tick(&self) -> Tick {
        self.tick.get()
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS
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
    let (cluster, cluster_name, roster) = (ClusterId([2; 16]), "test".to_owned(), vec![entry]);
    Record::genesis(ClusterSpec { cluster, cluster_name, roster, partitions: 8, seed: 0, mac_key: [3; 32] })
        .unwrap()
}

/// A coordinator's reply, with a clock that is half a second ahead.
pub(crate) fn reply(outcome: Outcome) -> Option<Body> {
    Some(Body::ClientReply(ClientReply { clock: Hlc::from_ms(WALL_MS + 500), outcome }))
}

/// The reply to one successful command.
pub(crate) fn done() -> Option<Body> {
    let (replies, step) = (vec![Reply::Done], RingVersion(1));
    reply(Outcome::Executed(ExecuteReply { replies, replicas: 3, durable: 2, fallbacks: 0, step }))
}

/// Runs a test with a store that admits 4 requests at a time, and may flush.
pub(crate) fn run(
    coordinator: impl FnMut(&ClientRequest) -> Option<Body> + 'static,
    test: impl AsyncFnOnce(&Store, &Caller, &Fake),
) {
    let coordinator = RefCell::new(Box::new(coordinator) as Coordinator);
    let (batches, tick, mailbox) = Default::default();
    let fake = Rc::new(Fake { batches, tick, coordinator, mailbox });
    fake.mailbox.set_record(Arc::new(record()));
    let config = Config { requests_max: 4, flush: true, ..Config::new(([127, 0, 0, 1], 0).into()) };
    let secrets = Secrets::load(&config, "test").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let store = Store::start(config, secrets, Box::new(fake.clone()), fake.mailbox.clone(), 7);
        let caller = store.authenticate(Some(b"default"), b"").await.unwrap();
        test(&store, &caller, &fake).await;
    });
}
