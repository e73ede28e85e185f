//! The queues of clients that are blocked in a pop.
//!
//! Each key has one watch, whose read counts the key's elements. It then gives as many clients a *turn* to
//! pop, in their order of arrival. A client has one turn at a time, also if it waits for several keys.
//!
//! Invariant: while a counted element has not been offered, no client of its queue is idle. Deliberately
//! absent: fairness between nodes, which would need state at the key's replicas.

use crate::cause::Cause;
use crate::store::{Scope, StoreError, WatchLoop};
use anser_model::operation::{Command, Reply};
use anser_model::{Key, KeyspaceId};
use anser_proto::watch::{WatchSelection, Watcher};
use foldhash::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a blocking command outwaits temporary failures. A register remembers a pop's result for longer.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(8);
/// A watch outlives its last client by this time, since workers block again every second or two.
const LINGER: Duration = Duration::from_secs(5);
/// The interval between reads while the watch has no ticket, as at a node's limit on tickets.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The limit on the memory of all queues and their places.
const BYTES_MAX: usize = 128 << 20;
/// The memory of a queue and its task, beyond its key.
const QUEUE_BYTES: usize = 2048;
/// The memory of a client's place in one queue.
const PLACE_BYTES: usize = 64;

/// A key has one queue for each type of collection.
type KeyQueues = Vec<Rc<Queue>>;

/// The queues of a gateway.
#[derive(Default)]
pub(crate) struct Blocked {
    queues: RefCell<HashMap<(KeyspaceId, Key), KeyQueues>>,
    arrivals: Cell<u64>,
    clients: Cell<usize>,
    bytes: Cell<usize>,
}

struct Queue {
    key: Key,
    /// The read that counts the elements.
    probe: Command,
    /// In order of arrival.
    clients: RefCell<BTreeMap<u64, Rc<Client>>>,
    /// The elements of the last count for which no turn was given.
    unoffered: Cell<u64>,
    /// When a client last left.
    used_at: Cell<Instant>,
    /// The start of the first count that has failed since the key was last read.
    failing_since: Cell<Option<Instant>>,
}

struct Client {
    scope: Scope,
    state: RefCell<State>,
    woken: Notify,
}

enum State {
    Idle,
    Turn(Rc<Queue>),
    /// The client has taken its turn, or has not asked for one yet.
    Busy,
    Failed(StoreError),
}

/// A client's places in the queues of its keys, until it is dropped.
pub(crate) struct Places {
    blocked: Rc<Blocked>,
    arrival: u64,
    client: Rc<Client>,
    queues: Vec<Rc<Queue>>,
}

impl Blocked {
    /// The number of blocked clients.
    pub(crate) fn clients(&self) -> usize {
        self.clients.get()
    }

    /// Queues a client for each of its keys, which it has just found empty.
    pub(crate) fn join(
        self: &Rc<Self>,
        scope: Scope,
        keys: &[Key],
        probe: &Command,
    ) -> Result<Places, StoreError> {
        let needed: usize = keys.iter().map(|key| PLACE_BYTES + queue_bytes(key)).sum();
        if self.bytes.get() + needed > BYTES_MAX {
            return Err(StoreError::Refused(
                Cause::Limit,
                "this node's clients are blocked on too many keys; block on fewer keys, or use more nodes"
                    .to_owned(),
            ));
        }
        self.bytes.update(|bytes| bytes + keys.len() * PLACE_BYTES);
        self.arrivals.update(|arrivals| arrivals + 1);
        self.clients.update(|clients| clients + 1);
        let arrival = self.arrivals.get();
        let queues: Vec<Rc<Queue>> = keys.iter().map(|key| self.queue(&scope, key, probe)).collect();
        let client = Rc::new(Client { scope, state: RefCell::new(State::Busy), woken: Notify::new() });
        for queue in &queues {
            queue.clients.borrow_mut().insert(arrival, Rc::clone(&client));
            queue.failing_since.set(None);
        }
        Ok(Places { blocked: Rc::clone(self), arrival, client, queues })
    }

    /// Finds a queue, or creates it and starts its watch.
    fn queue(self: &Rc<Self>, scope: &Scope, key: &Key, probe: &Command) -> Rc<Queue> {
        let mut queues = self.queues.borrow_mut();
        let of_key = queues.entry((scope.keyspace.id, key.clone())).or_default();
        if let Some(queue) = of_key.iter().find(|queue| queue.probe == *probe) {
            return Rc::clone(queue);
        }
        let queue = Rc::new(Queue {
            key: key.clone(),
            probe: probe.clone(),
            clients: RefCell::default(),
            unoffered: Cell::new(0),
            used_at: Cell::new(Instant::now()),
            failing_since: Cell::new(None),
        });
        of_key.push(Rc::clone(&queue));
        self.bytes.update(|bytes| bytes + queue_bytes(key));
        tokio::task::spawn_local(Rc::clone(self).watch(Rc::clone(&queue), scope.clone()));
        queue
    }

    async fn watch(self: Rc<Self>, queue: Rc<Queue>, mut scope: Scope) {
        let watcher = Watcher::new(scope.keyspace.name.clone(), WatchSelection::Key(queue.key.clone()), None);
        let mut watch = WatchLoop::new(watcher.polling_every(POLL_INTERVAL));
        loop {
            watch.wait(&scope).await;
            // The watch runs under the grants of the client that has waited longest.
            let first = queue.clients.borrow().values().next().cloned();
            match &first {
                Some(first) => scope = first.scope.clone(),
                None if queue.used_at.get().elapsed() >= LINGER => break,
                None => {}
            }
            let started = Instant::now();
            match Box::pin(queue.count(&scope)).await {
                Ok(elements) => {
                    queue.failing_since.set(None);
                    watch.on_read(None);
                    queue.unoffered.set(elements);
                    queue.give_turns();
                }
                Err(error) if error.is_temporary() && queue.record_failure(started) < OUTAGE_MAX => {
                    watch.on_read_failed();
                }
                Err(error) => {
                    watch.on_read_failed();
                    match error.is_of_caller() {
                        true => first.iter().for_each(|client| client.fail(&error)),
                        false => queue.clients.borrow().values().for_each(|client| client.fail(&error)),
                    }
                }
            }
        }
        self.remove(scope.keyspace.id, &queue);
    }

    fn remove(&self, keyspace: KeyspaceId, queue: &Rc<Queue>) {
        self.bytes.update(|bytes| bytes - queue_bytes(&queue.key));
        let name = (keyspace, queue.key.clone());
        let mut queues = self.queues.borrow_mut();
        let mut others = queues.remove(&name).unwrap_or_default();
        others.retain(|other| !Rc::ptr_eq(other, queue));
        if !others.is_empty() {
            queues.insert(name, others);
        }
    }
}

fn queue_bytes(key: &Key) -> usize {
    QUEUE_BYTES + key.as_bytes().len()
}

impl Queue {
    async fn count(&self, scope: &Scope) -> Result<u64, StoreError> {
        let Scope { store, caller, keyspace, .. } = scope;
        let probe =
            store.execute(caller, keyspace, self.key.clone(), vec![self.probe.clone()], scope.start_by());
        // As in Redis, a key that gets another type does not end the wait.
        Ok(match probe.await?.replies.as_slice() {
            [Reply::Integer(elements)] => u64::try_from(*elements).unwrap_or(0),
            _ => 0,
        })
    }

    /// Records that the count which began at `started` has failed. Returns the length of the outage so far.
    fn record_failure(&self, started: Instant) -> Duration {
        let since = self.failing_since.get().unwrap_or(started);
        self.failing_since.set(Some(since));
        since.elapsed()
    }

    fn give_turns(self: &Rc<Queue>) {
        let clients = self.clients.borrow();
        for client in clients.values() {
            if self.unoffered.get() == 0 {
                break;
            }
            if client.is_idle() {
                self.unoffered.update(|elements| elements - 1);
                client.wake(State::Turn(Rc::clone(self)));
            }
        }
    }
}

impl Client {
    fn is_idle(&self) -> bool {
        matches!(*self.state.borrow(), State::Idle)
    }

    fn wake(&self, state: State) {
        self.state.replace(state);
        self.woken.notify_one();
    }

    fn fail(&self, error: &StoreError) {
        if self.is_idle() {
            self.wake(State::Failed(error.clone()));
        }
    }
}

impl Places {
    /// Waits for a turn, and returns its key. After cancelling this, the caller must drop its places.
    pub(crate) async fn turn(&self) -> Result<Key, StoreError> {
        self.client.state.replace(State::Idle);
        self.queues.iter().for_each(Queue::give_turns);
        self.client.woken.notified().await;
        match self.client.state.replace(State::Busy) {
            State::Turn(queue) => Ok(queue.key.clone()),
            State::Failed(error) => Err(error),
            State::Idle | State::Busy => unreachable!("a blocked client was woken without a turn"),
        }
    }

    /// Gives the turn for a key to the next client, after a pop that failed.
    pub(crate) fn pass_on(&self, key: &Key) {
        if let Some(queue) = self.queues.iter().find(|queue| queue.key == *key) {
            queue.unoffered.update(|elements| elements + 1);
            queue.give_turns();
        }
    }
}

impl Drop for Places {
    fn drop(&mut self) {
        if let State::Turn(unused) = self.client.state.replace(State::Busy) {
            self.pass_on(&unused.key);
        }
        self.blocked.clients.update(|clients| clients - 1);
        self.blocked.bytes.update(|bytes| bytes - self.queues.len() * PLACE_BYTES);
        for queue in &self.queues {
            queue.clients.borrow_mut().remove(&self.arrival);
            queue.used_at.set(Instant::now());
        }
    }
}
