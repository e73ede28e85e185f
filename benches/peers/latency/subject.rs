//! A store in the latency comparison: its keys, and the measurement of one turn.
//!
//! `SET` writes the keys 0, 1, 2, ... `GET` reads the first of them, and `DEL` deletes the later ones.

use super::clients::{ClientPool, Deployment};
use super::report::TimedTurn;
use super::rows::{Action, LatencyRow, MANY_CLIENTS};
use crate::REPLY_TIMEOUT;
use crate::network::Network;
use anser_benches::cpu;
use anser_benches::load;
use anser_benches::servers::NODES;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A turn's CPU time lasts until the servers have been nearly idle for this time.
const SETTLE_INTERVAL: Duration = Duration::from_millis(50);

/// A running store.
pub struct Contender<'a> {
    pub name: String,
    pub deployment: Rc<Deployment>,
    network: &'a Network,
    keys: u64,
    /// The number of requests so far.
    sent: RefCell<BTreeMap<Action, u64>>,
}

impl<'a> Contender<'a> {
    pub fn new(name: String, deployment: Deployment, network: &'a Network, keys: u64) -> Contender<'a> {
        Contender { name, deployment: Rc::new(deployment), network, keys, sent: RefCell::default() }
    }

    /// Measures one turn.
    pub async fn turn(&self, row: &LatencyRow, time: Duration) -> TimedTurn {
        self.create_keys(row.action).await;
        let count = row.in_flight.max(u64::from(NODES));
        let clients = ClientPool::connect(&self.deployment, self.network, count).await;
        // These writes warm up the connections, and keep Anser from starting its idle compaction.
        self.send_unmeasured(&clients, Action::Set, count.max(MANY_CLIENTS)).await;

        let requests_max = if row.action == Action::Del { self.keys } else { u64::MAX };
        let sequence = self.sequence(row.action);
        let pool = clients.clone();
        let operation = async move |n: u64| pool.execute(sequence.action, sequence.key(n)).await;
        let servers_before = self.deployment.cpu();
        let client_before = cpu::of_this_thread();
        let end = Instant::now() + time;
        let more = move |n: u64| n == 0 || (n < requests_max && Instant::now() < end);
        let run = self.bounded(time, load::run(row.in_flight, more, operation)).await;
        let client_us = (cpu::of_this_thread() - client_before).as_secs_f64() * 1e6;
        cpu::settle_polling(SETTLE_INTERVAL, || self.deployment.cpu()).await;
        let servers_us = self.deployment.cpu().since(&servers_before).total_us();
        self.sent.borrow_mut().insert(row.action, sequence.first + run.latency_us.len());
        TimedTurn { run, servers_us, client_us }
    }

    /// Writes the keys that a turn needs, unless they exist.
    async fn create_keys(&self, action: Action) {
        let (writer, needed) = match action {
            Action::Get | Action::Set | Action::SdkPut => (Action::Set, self.keys),
            Action::Incr | Action::Hset => (action, self.keys),
            Action::Del => (Action::Set, self.sequence(action).key(self.keys)),
        };
        let missing = needed.saturating_sub(self.sequence(writer).first);
        if missing > 0 {
            let clients = ClientPool::connect(&self.deployment, self.network, MANY_CLIENTS).await;
            self.send_unmeasured(&clients, writer, missing).await;
            cpu::settle_polling(SETTLE_INTERVAL, || self.deployment.cpu()).await;
        }
    }

    async fn send_unmeasured(&self, clients: &Rc<ClientPool>, action: Action, count: u64) {
        let sequence = self.sequence(action);
        let pool = clients.clone();
        let operation = async move |n: u64| pool.execute(action, sequence.key(n)).await;
        let run = self.bounded(Duration::ZERO, load::run(MANY_CLIENTS, move |n| n < count, operation)).await;
        assert_eq!(run.failure, None, "{}: preparing a turn failed", self.name);
        self.sent.borrow_mut().insert(action, sequence.first + count);
    }

    fn sequence(&self, action: Action) -> KeySequence {
        let first = self.sent.borrow().get(&action).copied().unwrap_or(0);
        KeySequence { action, first, keys: self.keys }
    }

    /// Panics if `work` takes much longer than `time`.
    async fn bounded<T>(&self, time: Duration, work: impl Future<Output = T>) -> T {
        let result = tokio::time::timeout(time + REPLY_TIMEOUT, work).await;
        result.unwrap_or_else(|_| panic!("{} stopped responding", self.name))
    }
}

/// The keys of an action's next requests.
#[derive(Clone, Copy)]
struct KeySequence {
    action: Action,
    /// The number of earlier requests.
    first: u64,
    keys: u64,
}

impl KeySequence {
    fn key(self, n: u64) -> u64 {
        let position = self.first + n;
        match self.action {
            Action::Set | Action::SdkPut => position,
            Action::Get | Action::Incr | Action::Hset => load::any_of(self.keys, position),
            Action::Del => self.keys + position,
        }
    }
}
