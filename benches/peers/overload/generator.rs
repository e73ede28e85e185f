//! Sends the requests of a scenario through many clients, and records every outcome.
//!
//! Deliberately absent: the timing of requests, which is up to [`load`].

use super::phase::{Outcome, Sample};
use super::pool::Pool;
use super::scenario::Scenario;
use crate::ledger::{Ledger, mix};
use anser_benches::load::{self, key};
use anser_benches::servers::{NODES, Servers};
use anser_client::{Client, KeyspaceHandle, Level};
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The keys that gets choose from.
const READ_KEYS: u64 = 2_000;
/// A request that cannot start within this time is omitted, or the generator's own backlog would prolong the
/// overload.
const LATE_MAX: Duration = Duration::from_millis(250);
/// The clients that connect concurrently.
const CONNECTING_MAX: usize = 8;
const CONNECT_ATTEMPTS_MAX: usize = 5;
/// The requests in flight of the final check.
const VERIFYING_MAX: u64 = 128;

/// Clients that share no connection or socket, and the record of their requests.
pub struct Generator {
    scenario: Scenario,
    pool: Option<Pool>,
    requests: Cell<u64>,
    clients: Vec<(Client, KeyspaceHandle)>,
    ledger: Ledger,
    pub samples: RefCell<Vec<Sample>>,
    /// The scheduled times of the requests for which the generator was too late.
    pub omitted: RefCell<Vec<Instant>>,
}

impl Generator {
    /// Opens the connections, and writes the keys that gets need. Each SDK client connects to every node.
    pub async fn connect(servers: &Servers, scenario: Scenario) -> Rc<Generator> {
        let Scenario { uses_gateway, connections, .. } = scenario;
        let pool = if uses_gateway { Some(Pool::connect(servers, connections).await) } else { None };
        let clients = connect_clients(servers, if uses_gateway { 1 } else { connections }).await;
        let with_keyspace = |client: Client| (client.clone(), client.keyspace("default"));
        let clients: Vec<_> = clients.into_iter().map(with_keyspace).collect();
        let ledger = Ledger::new(scenario.value_bytes);
        if scenario.is_get {
            for n in 0..READ_KEYS {
                let (write, value) = ledger.write(n);
                clients[0]
                    .1
                    .put(key(n), value)
                    .level(Level::All)
                    .timeout(crate::REQUEST_TIMEOUT)
                    .await
                    .unwrap();
                ledger.acknowledged(write);
            }
        }
        Rc::new(Generator {
            scenario,
            pool,
            requests: Cell::new(0),
            clients,
            ledger,
            samples: RefCell::default(),
            omitted: RefCell::default(),
        })
    }

    /// Keeps `in_flight` requests in flight for `time`, on random clients.
    pub async fn closed_loop(self: &Rc<Self>, in_flight: u64, time: Duration) {
        let generator = self.clone();
        let end = Instant::now() + time;
        let send = async move |_: u64| {
            generator.send(Instant::now()).await;
            Ok::<(), String>(())
        };
        load::run(in_flight, move |n| n < in_flight || Instant::now() < end, send).await;
    }

    /// Starts requests at a fixed rate for `time`, on random clients, however many are in flight. The SDK's
    /// timeout bounds their number.
    pub async fn open_loop(self: &Rc<Self>, per_second: f64, time: Duration, tasks: &mut JoinSet<()>) {
        let send = |due: Instant| {
            let generator = self.clone();
            async move { generator.send(due).await }
        };
        load::open_loop(per_second, time, tasks, send).await;
    }

    async fn send(&self, due: Instant) {
        let sent = Instant::now();
        if sent - due > LATE_MAX {
            return self.omitted.borrow_mut().push(due);
        }
        let n = self.requests.replace(self.requests.get() + 1);
        let (_, keyspace) = &self.clients[mix(n) as usize % self.clients.len()];
        let outcome = if self.scenario.is_get {
            self.get(keyspace, n % READ_KEYS).await
        } else {
            self.put(keyspace, n).await
        };
        self.samples.borrow_mut().push(Sample { key: n, due, sent, finished: Instant::now(), outcome });
    }

    async fn put(&self, keyspace: &KeyspaceHandle, n: u64) -> Outcome {
        let Scenario { level, timeout, .. } = self.scenario;
        let (write, value) = self.ledger.write(n);
        let outcome = match &self.pool {
            Some(pool) => pool.set(key(n).as_bytes(), &value, timeout).await,
            None => match keyspace.put(key(n), value).level(level).timeout(timeout).send().await {
                Ok(_) => Outcome::Acknowledged,
                Err(error) if error.is_unknown() => Outcome::Unknown,
                Err(error) => Outcome::Failed(error.kind()),
            },
        };
        if outcome == Outcome::Acknowledged {
            self.ledger.acknowledged(write);
        }
        outcome
    }

    /// Panics if the value is wrong.
    async fn get(&self, keyspace: &KeyspaceHandle, n: u64) -> Outcome {
        let Scenario { level, timeout, .. } = self.scenario;
        let read = self.ledger.read(n);
        match keyspace.get(key(n)).level(level).timeout(timeout).send().await {
            Ok(found) => {
                self.ledger.check(read, found.as_deref()).unwrap();
                Outcome::Acknowledged
            }
            Err(error) => Outcome::Failed(error.kind()),
        }
    }

    /// The attempts of all clients, and the number of them that nodes refused.
    pub fn attempts(&self) -> (u64, u64) {
        let counts = self.clients.iter().map(|(client, _)| client.counts());
        counts.fold((0, 0), |(attempts, refused), counts| {
            (attempts + counts.attempts, refused + counts.refused)
        })
    }

    /// Reads every key. Panics unless each acknowledged put is there, and no failed one.
    pub async fn verify(self: &Rc<Self>) {
        let generator = self.clone();
        let count = self.samples.borrow().len() as u64;
        let check = async move |at: u64| {
            let Sample { key: n, outcome, .. } = generator.samples.borrow()[at as usize];
            let read = generator.ledger.read(n);
            // The read must overlap the replicas that acknowledged the put.
            let level = if generator.scenario.level == Level::Count(1) { Level::All } else { Level::Quorum };
            let get = generator.clients[0].1.get(key(n)).level(level).timeout(crate::REQUEST_TIMEOUT);
            match (outcome, get.send().await.map_err(|error| error.to_string())?) {
                (Outcome::Failed(kind), Some(_)) => {
                    Err(format!("key {n} exists, but its put failed as {kind:?}"))
                }
                (_, found) => generator.ledger.check(read, found.as_deref()),
            }
        };
        let run = load::run(VERIFYING_MAX, move |at| at < count, check).await;
        assert_eq!(run.failed, 0, "the check of {count} keys failed: {:?}", run.failure);
    }
}

/// Connects enough clients for this many connections in total, each to every node.
async fn connect_clients(servers: &Servers, connections: usize) -> Vec<Client> {
    let count = connections.div_ceil(usize::from(NODES));
    let mut clients = Vec::new();
    while clients.len() < count {
        let batch = (0..CONNECTING_MAX.min(count - clients.len())).map(|_| connect_fully(servers));
        clients.extend(join_all(batch).await);
    }
    clients
}

/// Connects a client. The SDK dials a node only when it needs it, so this sends a request to every node.
async fn connect_fully(servers: &Servers) -> Client {
    let client = servers.client().await;
    for _ in 0..CONNECT_ATTEMPTS_MAX {
        if client.undelivered_hints(&[]).await.silent.is_empty() {
            return client;
        }
    }
    panic!("a client cannot connect to every node");
}
