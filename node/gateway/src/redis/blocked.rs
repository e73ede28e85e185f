//! The queues of clients that are blocked in a pop, or in a read of streams.
//!
//! Each key has one watch, whose read counts the key's elements. It then gives as many clients a *turn* to
//! pop, in their order of arrival. A client has one turn at a time, also if it waits for several keys.
//! All threads share the queues. A watch runs on the thread of the client that has created its queue.
//!
//! A consumer group has its own queue, whose elements are its undelivered entries. The other readers of a
//! stream take nothing away, so all whose position precedes its last entry get a turn at once.
//!
//! The pops of the turns keep that order, whichever threads run them (module `order`).
//!
//! A count may include the element of a pop that is still running. That element is withheld until the pop
//! ends, or the next client would race for it.
//!
//! Invariant: apart from those waits, no client of a queue is idle while a counted element is unoffered.
//! Deliberately absent: fairness between nodes, which would need state at the key's replicas.

mod order;
mod places;
pub(super) mod turn;
mod watch;

pub(super) use order::PopKind;

use crate::auth::Caller;
use crate::cause::Cause;
use crate::lock::lock;
use crate::store::{Keyspace, Scope, Store, StoreError};
use anser_model::types::operation::{Command, Reply, StreamCommand, StreamId, StreamReply};
use anser_model::{Key, KeyspaceId};
use anser_proto::Envelope;
use foldhash::HashMap;
use order::PopOrder;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a blocking command outwaits temporary failures. A register remembers a pop's result for longer.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(8);
/// A watch outlives its last client by this time, since workers block again every second or two.
const LINGER: Duration = Duration::from_secs(5);
/// A count withholds nothing for a turn of this age, whose client may be stuck on an unavailable key.
/// An unchanged key is next counted when the ticket of its watch expires. A later pop waits as long for it.
const STALLED_TURN_AGE: Duration = Duration::from_secs(1);
/// The limit on the memory of all queues and their places.
const BYTES_MAX: usize = 128 << 20;
/// The memory of a queue and its task, beyond its key.
const QUEUE_BYTES: usize = 2048;
/// The memory of a client's place in one queue.
const PLACE_BYTES: usize = 128;

/// The queues of a node.
#[derive(Default)]
pub(crate) struct Blocked(Mutex<QueueTable>);

/// One lock covers all queues, since a turn in one of them makes its client busy in the others.
#[derive(Default)]
struct QueueTable {
    /// A key has one queue for each probe.
    by_key: HashMap<(KeyspaceId, Key), Vec<QueueId>>,
    queues: HashMap<QueueId, Queue>,
    clients: HashMap<ArrivalRank, Client>,
    created_queues: u64,
    arrivals: u64,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct QueueId(u64);

/// Identifies a client, and orders it among the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ArrivalRank(u64);

/// What a client waits for in one queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueDemand {
    /// Its turn uses up this many counted elements. If it takes fewer, that change leads to a new count.
    Elements(u64),
    /// A stream's entries with a greater ID.
    EntriesAfter(StreamId),
}

struct Queue {
    key: Key,
    /// The read that counts the elements, or finds a stream's last entry.
    probe: Command,
    clients: BTreeMap<ArrivalRank, QueueDemand>,
    order: PopOrder,
    /// The clients with an unfinished turn from before the last count, and when they got it.
    /// One element is withheld for each.
    old_turns: BTreeMap<ArrivalRank, Instant>,
    /// The clients with an unfinished turn from the last count, and when they got it.
    new_turns: BTreeMap<ArrivalRank, Instant>,
    /// The elements of the last count for which no turn was given.
    unoffered: u64,
    /// The ID of a stream's last entry, if the last probe has found one.
    last_entry: Option<StreamId>,
    /// The readers that this probe has woken. If the entry has since expired, further turns would spin.
    woken_readers: BTreeSet<ArrivalRank>,
    /// When a client last left.
    used_at: Instant,
    /// The start of the first count that has failed since the key was last read.
    failing_since: Option<Instant>,
}

struct Client {
    caller: Caller,
    keyspace: Keyspace,
    state: State,
    woken: Arc<Notify>,
}

enum State {
    Idle,
    Turn(Key),
    /// The client has taken its turn.
    Busy,
    Failed(StoreError),
}

/// A client's places in the queues of its keys, until it is dropped.
pub(crate) struct Places {
    blocked: Arc<Blocked>,
    store: Store,
    arrival: ArrivalRank,
    woken: Arc<Notify>,
    queues: Vec<QueueId>,
}

impl Blocked {
    /// The number of blocked clients.
    pub(crate) fn clients(&self) -> usize {
        lock(&self.0).clients.len()
    }

    /// Ranks a command before its first request. The replies to those reach the threads in any order.
    pub(crate) fn arrive(&self) -> ArrivalRank {
        let mut table = lock(&self.0);
        table.arrivals += 1;
        ArrivalRank(table.arrivals)
    }

    /// Whether at least `count` clients that came before `arrival` wait for a key.
    pub(crate) fn has_earlier(
        &self,
        arrival: ArrivalRank,
        keyspace: KeyspaceId,
        key: &Key,
        probe: &Command,
        count: usize,
    ) -> bool {
        let table = lock(&self.0);
        let queue = table.find(keyspace, key, probe).and_then(|id| table.queues.get(&id));
        queue.map_or(0, |queue| queue.clients.range(..arrival).take(count).count()) == count
    }

    /// Queues a client for each of its keys, in which it has just found nothing to take.
    pub(crate) fn join(
        self: &Arc<Self>,
        arrival: ArrivalRank,
        scope: Scope,
        keys: &[(&Key, QueueDemand)],
        probe: &Command,
    ) -> Result<Places, StoreError> {
        let needed: usize = keys.iter().map(|(key, _)| PLACE_BYTES + queue_bytes(key)).sum();
        let mut table = lock(&self.0);
        if table.bytes + needed > BYTES_MAX {
            return Err(StoreError::Refused(
                Cause::Limit,
                "this node's clients are blocked on too many keys; block on fewer keys, or use more nodes"
                    .to_owned(),
            ));
        }
        table.bytes += keys.len() * PLACE_BYTES;
        let woken = Arc::new(Notify::new());
        let client = Client {
            caller: scope.caller.clone(),
            keyspace: scope.keyspace.clone(),
            // It is idle at once, or a later client of another thread could overtake it.
            state: State::Idle,
            woken: Arc::clone(&woken),
        };
        table.clients.insert(arrival, client);
        let mut queues = Vec::with_capacity(keys.len());
        let mut unwatched = Vec::new();
        for &(key, demand) in keys {
            let id = table.find(scope.keyspace.id, key, probe).unwrap_or_else(|| {
                let id = table.create(scope.keyspace.id, key, probe);
                unwatched.push((id, key.clone()));
                id
            });
            let queue = table.queue(id);
            // A command may name a stream twice, with different positions.
            queue.clients.entry(arrival).and_modify(|other| *other = demand.min(*other)).or_insert(demand);
            queue.failing_since = None;
            table.give_turns(id);
            table.wake_if_behind(id, arrival);
            queues.push(id);
        }
        drop(table);
        for (id, key) in unwatched {
            tokio::task::spawn_local(Arc::clone(self).watch(id, key, probe.clone(), scope.clone()));
        }
        Ok(Places { blocked: Arc::clone(self), store: scope.store, arrival, woken, queues })
    }
}

fn queue_bytes(key: &Key) -> usize {
    QUEUE_BYTES + key.as_bytes().len()
}

impl QueueTable {
    fn queue(&mut self, id: QueueId) -> &mut Queue {
        self.queues.get_mut(&id).unwrap_or_else(|| unreachable!("a queue outlives its clients"))
    }

    fn client(&mut self, arrival: ArrivalRank) -> &mut Client {
        self.clients.get_mut(&arrival).unwrap_or_else(|| unreachable!("a client exists while it has places"))
    }

    fn find(&self, keyspace: KeyspaceId, key: &Key, probe: &Command) -> Option<QueueId> {
        let of_key = self.by_key.get(&(keyspace, key.clone()))?;
        of_key.iter().copied().find(|id| self.queues.get(id).is_some_and(|queue| queue.probe == *probe))
    }

    fn create(&mut self, keyspace: KeyspaceId, key: &Key, probe: &Command) -> QueueId {
        self.created_queues += 1;
        let id = QueueId(self.created_queues);
        let queue = Queue {
            key: key.clone(),
            probe: probe.clone(),
            clients: BTreeMap::new(),
            order: PopOrder::default(),
            old_turns: BTreeMap::new(),
            new_turns: BTreeMap::new(),
            unoffered: 0,
            last_entry: None,
            woken_readers: BTreeSet::new(),
            used_at: Instant::now(),
            failing_since: None,
        };
        self.queues.insert(id, queue);
        self.by_key.entry((keyspace, key.clone())).or_default().push(id);
        self.bytes += queue_bytes(key);
        id
    }

    /// Returns whether the queue was removed. This is one step, so no client joins a queue without a watch.
    fn remove_if_unused(&mut self, keyspace: KeyspaceId, id: QueueId) -> bool {
        let queue = self.queue(id);
        if !queue.clients.is_empty() || queue.used_at.elapsed() < LINGER {
            return false;
        }
        let key = queue.key.clone();
        self.queues.remove(&id);
        self.bytes -= queue_bytes(&key);
        let name = (keyspace, key);
        let mut others = self.by_key.remove(&name).unwrap_or_default();
        others.retain(|other| *other != id);
        if !others.is_empty() {
            self.by_key.insert(name, others);
        }
        true
    }

    /// Lets a watch run under the grants of the client that has waited longest. Returns that client.
    fn adopt_first_login(&mut self, id: QueueId, scope: &mut Scope) -> Option<ArrivalRank> {
        let first = *self.queue(id).clients.keys().next()?;
        let client = self.client(first);
        scope.caller = client.caller.clone();
        scope.keyspace = client.keyspace.clone();
        Some(first)
    }

    fn record_probe(&mut self, id: QueueId, reply: Reply) {
        let queue = self.queue(id);
        queue.last_entry = None;
        let is_of_group = matches!(&queue.probe, Command::Stream { command, .. }
            if matches!(**command, StreamCommand::Group { .. }));
        let elements = match reply {
            Reply::Integer(elements) => u64::try_from(elements).unwrap_or(0),
            // Each consumer meets the error in its own read, and passes the turn on (I-268).
            Reply::Rejected(_) if is_of_group => 1,
            // As in Redis, a key that gets another type ends no other wait.
            _ => 0,
        };
        if let Reply::Stream(reply) = reply
            && let StreamReply::Id(last_entry) = *reply
        {
            queue.last_entry = Some(last_entry);
            queue.woken_readers.clear();
            let readers: Vec<ArrivalRank> = queue.clients.keys().copied().collect();
            readers.into_iter().for_each(|reader| self.wake_if_behind(id, reader));
        }
        self.record_count(id, elements);
    }

    /// Gives a turn to an idle reader of a stream, if its position precedes the last entry.
    fn wake_if_behind(&mut self, id: QueueId, reader: ArrivalRank) {
        if let Some(queue) = self.queues.get_mut(&id)
            && let Some(QueueDemand::EntriesAfter(position)) = queue.clients.get(&reader)
            && queue.last_entry > Some(*position)
            && let Some(client) = self.clients.get_mut(&reader)
            && client.is_idle()
            && queue.woken_readers.insert(reader)
        {
            client.wake(State::Turn(queue.key.clone()));
        }
    }

    fn record_count(&mut self, id: QueueId, elements: u64) {
        let queue = self.queue(id);
        queue.failing_since = None;
        queue.unoffered = elements;
        queue.old_turns.append(&mut queue.new_turns);
        queue.old_turns.retain(|_, given_at| given_at.elapsed() < STALLED_TURN_AGE);
        self.give_turns(id);
    }

    /// Records the failure of a count that began at `started`, under the login of `first`.
    fn record_failure(
        &mut self,
        id: QueueId,
        first: Option<ArrivalRank>,
        started: Instant,
        error: &StoreError,
    ) {
        let queue = self.queue(id);
        if error.is_temporary() {
            let since = queue.failing_since.get_or_insert(started);
            if since.elapsed() < OUTAGE_MAX {
                return;
            }
        }
        let affected = if error.is_of_caller() {
            BTreeSet::from_iter(first)
        } else {
            queue.clients.keys().copied().collect()
        };
        for arrival in affected {
            if let Some(client) = self.clients.get_mut(&arrival)
                && client.is_idle()
            {
                client.wake(State::Failed(error.clone()));
            }
        }
    }

    fn give_turns(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        for (arrival, demand) in &queue.clients {
            let QueueDemand::Elements(share) = *demand else { break };
            if queue.unoffered <= queue.old_turns.len() as u64 {
                break;
            }
            if let Some(client) = self.clients.get_mut(arrival)
                && client.is_idle()
            {
                queue.new_turns.insert(*arrival, Instant::now());
                queue.order.add(*arrival);
                queue.unoffered = queue.unoffered.saturating_sub(share);
                client.wake(State::Turn(queue.key.clone()));
            }
        }
    }

    /// Offers any element that was withheld for a client, since its pop may have preceded the count. Returns
    /// the requests that have waited for that client.
    fn end_turn(&mut self, places: &Places) -> Vec<Envelope> {
        let mut requests = Vec::new();
        for id in &places.queues {
            let queue = self.queue(*id);
            queue.old_turns.remove(&places.arrival);
            queue.new_turns.remove(&places.arrival);
            queue.order.remove(places.arrival);
            requests.extend(queue.order.advance());
        }
        // Separately, since a command may name a key twice, and this may start its next turn.
        for id in &places.queues {
            self.give_turns(*id);
        }
        requests
    }

    /// The queue in which a client waits for a key.
    fn queue_of(&mut self, places: &Places, key: &Key) -> QueueId {
        let found = places.queues.iter().copied().find(|id| self.queue(*id).key == *key);
        found.unwrap_or_else(|| unreachable!("a turn is for one of its client's keys"))
    }

    /// Offers an element of a key again. `places` are those of the client that had the turn.
    fn pass_on(&mut self, places: &Places, key: &Key) {
        let id = self.queue_of(places, key);
        let queue = self.queue(id);
        queue.old_turns.remove(&places.arrival);
        if queue.new_turns.remove(&places.arrival).is_some() {
            queue.unoffered += 1;
        }
        self.give_turns(id);
    }
}

impl Client {
    fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    fn wake(&mut self, state: State) {
        self.state = state;
        // The notification is kept if the client does not wait for it yet.
        self.woken.notify_one();
    }
}

#[cfg(test)]
mod tests;
