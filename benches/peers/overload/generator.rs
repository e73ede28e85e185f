//! Puts new keys through many SDK clients with their default timeout and retries, and records every outcome.

use super::phase::{Outcome, Sample};
use crate::ledger::{Ledger, mix};
use anser_benches::load::{self, key};
use anser_benches::servers::Servers;
use anser_client::{Client, KeyspaceHandle};
use futures_util::future::join_all;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// With 1 kB, a put costs the generator 40 % as much CPU time as the nodes, too much to overload them.
const VALUE_BYTES: usize = 10_000;
/// A put that cannot start within this time is omitted, or the generator's own backlog would prolong the
/// overload.
const LATE_MAX: Duration = Duration::from_millis(250);
/// The clients that connect concurrently.
const CONNECTING_MAX: usize = 8;
const CONNECT_ATTEMPTS_MAX: usize = 5;
/// The requests in flight of the final check.
const VERIFYING_MAX: u64 = 128;

/// Clients that share no connection or socket, and the record of their puts.
pub struct Generator {
    clients: Vec<(Client, KeyspaceHandle)>,
    ledger: Ledger,
    pub samples: RefCell<Vec<Sample>>,
    /// The scheduled times of the puts for which the generator was too late.
    pub omitted: RefCell<Vec<Instant>>,
}

impl Generator {
    /// Connects each client to every node.
    pub async fn connect(servers: &Servers, count: usize) -> Rc<Generator> {
        let mut clients = Vec::new();
        while clients.len() < count {
            let batch = (0..CONNECTING_MAX.min(count - clients.len())).map(|_| connect_fully(servers));
            for client in join_all(batch).await {
                let keyspace = client.keyspace("default");
                clients.push((client, keyspace));
            }
        }
        Rc::new(Generator {
            clients,
            ledger: Ledger::new(VALUE_BYTES),
            samples: RefCell::default(),
            omitted: RefCell::default(),
        })
    }

    /// Keeps `in_flight` puts in flight for `time`, on random clients.
    pub async fn closed_loop(self: &Rc<Self>, in_flight: u64, time: Duration) {
        let generator = self.clone();
        let end = Instant::now() + time;
        let put = async move |_: u64| {
            generator.put(Instant::now()).await;
            Ok::<(), String>(())
        };
        load::run(in_flight, move |n| n < in_flight || Instant::now() < end, put).await;
    }

    /// Starts puts at a fixed rate for `time`, on random clients, however many are in flight. The SDK's
    /// timeout bounds their number.
    pub async fn open_loop(self: &Rc<Self>, per_second: f64, time: Duration, puts: &mut JoinSet<()>) {
        let pace = load::Pace::start(per_second);
        let end = pace.due(0) + time;
        for n in (0..).take_while(|n| pace.due(*n) < end) {
            pace.wait(n).await;
            let generator = self.clone();
            puts.spawn_local(async move { generator.put(pace.due(n)).await });
            while let Some(finished) = puts.try_join_next() {
                finished.unwrap();
            }
        }
        tokio::time::sleep_until(end.into()).await;
    }

    async fn put(&self, due: Instant) {
        let n = self.ledger.keys();
        let sent = Instant::now();
        if sent - due > LATE_MAX {
            return self.omitted.borrow_mut().push(due);
        }
        let (write, value) = self.ledger.write(n);
        let (_, keyspace) = &self.clients[mix(n) as usize % self.clients.len()];
        let outcome = match keyspace.put(key(n), value).send().await {
            Ok(_) => {
                self.ledger.acknowledged(write);
                Outcome::Acknowledged
            }
            Err(error) if error.is_unknown() => Outcome::Unknown,
            Err(error) => Outcome::Failed(error.kind()),
        };
        self.samples.borrow_mut().push(Sample { key: n, due, sent, finished: Instant::now(), outcome });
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
            let get = generator.clients[0].1.get(key(n)).timeout(crate::REQUEST_TIMEOUT);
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
