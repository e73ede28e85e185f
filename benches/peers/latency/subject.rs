//! A store in the latency comparison: its keys, and the measurement of one turn.
//!
//! `SET` writes the keys 0, 1, 2, ... `GET` reads the first of them, and `DEL` deletes the later ones.

use super::clients::{ClientPool, Deployment};
use super::poisson;
use super::report::TimedTurn;
use super::rows::{Action, Arrivals, LatencyRow, MANY, MANY_CLIENTS};
use crate::REPLY_TIMEOUT;
use crate::network::Network;
use anser_benches::cpu;
use anser_benches::load;
use anser_benches::servers::NODES;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The clients of an open loop. If all are busy, a request waits, which counts as latency.
const OPEN_LOOP_CLIENTS: u64 = 192;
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
    capacities: RefCell<BTreeMap<Action, f64>>,
}

impl<'a> Contender<'a> {
    pub fn new(name: String, deployment: Deployment, network: &'a Network, keys: u64) -> Contender<'a> {
        Contender {
            name,
            deployment: Rc::new(deployment),
            network,
            keys,
            sent: RefCell::default(),
            capacities: RefCell::default(),
        }
    }

    /// The throughput of a row's action with many clients. It is measured once.
    pub async fn capacity(&self, row: &LatencyRow, time: Duration) -> f64 {
        let known = self.capacities.borrow().get(&row.action).copied();
        if let Some(capacity) = known {
            return capacity;
        }
        let turn = self.turn(&LatencyRow { arrivals: MANY, ..*row }, None, time, 0).await;
        assert_eq!(turn.run.failure, None, "{}: measuring the capacity failed", self.name);
        self.capacities.borrow_mut().insert(row.action, turn.per_second());
        turn.per_second()
    }

    /// Measures one turn. With a `rate`, it is an open loop, whose arrivals follow from `seed`.
    pub async fn turn(&self, row: &LatencyRow, rate: Option<f64>, time: Duration, seed: u64) -> TimedTurn {
        let in_flight = match row.arrivals {
            Arrivals::Closed(in_flight) => in_flight,
            Arrivals::PerSecond(_) | Arrivals::CapacityShare(_) => OPEN_LOOP_CLIENTS,
        };
        self.create_keys(row.action).await;
        let count = in_flight.max(u64::from(NODES));
        let clients = ClientPool::connect(&self.deployment, self.network, count).await;
        // These writes warm up the connections, and keep Anser from starting its idle compaction.
        self.send_unmeasured(&clients, Action::Set, count.max(MANY_CLIENTS)).await;

        let requests_max = if row.action == Action::Del { self.keys } else { u64::MAX };
        let sequence = self.sequence(row.action);
        let pool = clients.clone();
        let operation = async move |n: u64| pool.execute(sequence.action, sequence.key(n)).await;
        let [seconds_before, commits_before] = self.deployment.commits();
        let servers_before = self.deployment.cpu();
        let client_before = cpu::of_this_thread();
        let (run, lag_us) = if let Some(rate) = rate {
            let schedule = poisson::schedule(rate, time, seed);
            let (run, lag_us) = self.bounded(time, poisson::run(schedule, operation)).await;
            (run, Some(lag_us))
        } else {
            let end = Instant::now() + time;
            let more = move |n: u64| n == 0 || (n < requests_max && Instant::now() < end);
            (self.bounded(time, load::run(in_flight, more, operation)).await, None)
        };
        let client_us = (cpu::of_this_thread() - client_before).as_secs_f64() * 1e6;
        cpu::settle_polling(SETTLE_INTERVAL, || self.deployment.cpu()).await;
        let servers_us = self.deployment.cpu().since(&servers_before).total_us();
        let [seconds, commits] = self.deployment.commits();
        let commit_ms = 1e3 * (seconds - seconds_before) / (commits - commits_before);
        self.sent.borrow_mut().insert(row.action, sequence.first + run.latency_us.len());
        TimedTurn { run, lag_us, servers_us, client_us, commit_ms }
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
