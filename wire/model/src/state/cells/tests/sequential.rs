//! I-41: a sequential client that reads and writes quorums of three replicas gets the replies of a plain
//! value, despite delayed messages, restarts, lost directories, plain puts, expiry and tombstone GC.

use super::random::Random;
use super::{Replica, bytes, replicas};
use crate::state::Supersedes;
use crate::types::operation::{Command, Entry, Environment, Kind, Revision, Value, execute};
use crate::{Hlc, KeyState};

struct Cluster {
    replicas: [Replica; 3],
    /// Earlier states, which may still arrive.
    in_flight: Vec<KeyState>,
    expected: Option<Entry>,
    now_ms: u64,
    random: Random,
    erased: usize,
}

impl Cluster {
    fn send(&mut self, from: usize, to: usize) {
        let state = self.replicas[from].state.clone();
        self.replicas[to].merge(&state);
        self.in_flight.push(state);
    }

    /// Merges a quorum at one replica, and returns that replica.
    fn read(&mut self) -> usize {
        let [reader, other, _] = self.random.replicas();
        self.send(other, reader);
        reader
    }

    fn replicate(&mut self, from: usize) {
        let to = (from + 1 + self.random.below(2)) % 3;
        self.send(from, to);
    }

    fn update(&mut self, requests: &[Vec<Command>]) {
        let at = self.read();
        let replica = &mut self.replicas[at];
        let mut stamp = replica.state.newest().max(replica.executor.floor);
        let updated = replica.update(self.now_ms, requests);
        for (command, reply) in requests.iter().flatten().zip(updated.replies.concat()) {
            stamp = stamp.tick(self.now_ms);
            let environment = Environment {
                next_revision: Revision(stamp.0),
                now_ms: self.now_ms,
                default_ttl_ms: replica.executor.default_ttl_ms,
                writer: replica.executor.writer,
                value_bytes_max: replica.executor.value_bytes_max,
                can_page: false,
            };
            assert_eq!(reply, execute(command, &mut self.expected, &environment).0, "{command:?}");
        }
        if updated.is_changed() {
            self.replicate(at);
        }
    }

    /// A plain put or delete, blind or with a context, at a replica that may be stale.
    fn put(&mut self) {
        let reader = self.read();
        let issued =
            self.replicas[reader].state.newest().max(self.replicas[reader].executor.floor).tick(self.now_ms);
        let context = self.replicas[reader].context(self.now_ms).ok();
        let seen = match context {
            Some(context) if self.random.below(2) == 0 => context,
            _ => Supersedes::Older,
        };
        let text = self.random.text();
        let time = self.now_ms + self.random.below(30) as u64;
        let at = self.random.below(3);
        let (value, expires_at_ms) =
            self.random.pick(&[(Some(text), None), (Some(text), Some(time)), (None, None)]);
        self.replicas[at].put(issued, value, expires_at_ms, seen);
        self.replicate(at);
        let revision = Revision(0);
        self.expected =
            value.map(|value| Entry { value: Value::Bytes(bytes(value)), revision, expires_at_ms });
    }

    fn lose_directory(&mut self) {
        let [lost, second, third] = self.random.replicas();
        self.replicas[lost].restart();
        self.replicas[lost].state = KeyState::default();
        self.replicas[lost].executor.writer += 3;
        self.send(second, lost);
        self.send(third, lost);
    }

    fn repair(&mut self) {
        [(1, 0), (2, 0), (0, 1), (0, 2)].into_iter().for_each(|(from, to)| self.send(from, to));
    }

    /// A GC run, whose last step reaches only some replicas.
    fn collect(&mut self) {
        self.repair();
        let held = self.replicas[0].state.clone();
        if held.dead_from_ms().is_none_or(|from_ms| from_ms >= self.now_ms) {
            return;
        }
        if held.needs_purge() {
            assert!(self.replicas[0].purge(self.now_ms) && !self.replicas[0].state.needs_purge());
            return self.repair();
        }
        self.in_flight.clear();
        self.erased += usize::from(held.has_cells());
        for replica in &mut self.replicas {
            replica.executor.floor = Hlc::from_ms(self.now_ms);
            if self.random.below(3) > 0 {
                replica.state = KeyState::default();
            }
        }
    }

    fn check(&mut self) {
        let [first, second, _] = self.random.replicas();
        let mut state = self.replicas[first].state.clone();
        state.merge(&self.replicas[second].state);
        let content = |entry: Entry| (entry.value, entry.expires_at_ms);
        self.expected.take_if(|entry| entry.is_expired(self.now_ms));
        assert_eq!(state.view(self.now_ms).map(content), self.expected.clone().map(content), "{state:?}");
        let shown: Vec<_> =
            state.shown(self.now_ms).into_iter().map(|it| (it.value, it.expires_at_ms)).collect();
        assert_eq!(
            shown,
            Vec::from_iter(self.expected.iter().map(|it| (it.value.render(), it.expires_at_ms)))
        );
        if let Some(entry) = &self.expected {
            assert_eq!(state.dead_from_ms(), entry.expires_at_ms);
        }
    }

    fn step(&mut self, kind: Kind) {
        self.now_ms += self.random.pick(&[0, 0, 1, 2, 15]);
        let at = self.random.below(3);
        match self.random.below(24) {
            0 | 1 => self.put(),
            2 => self.replicas[at].restart(),
            3 => self.lose_directory(),
            4..7 => self.collect(),
            7..10 if !self.in_flight.is_empty() => {
                self.replicas[at].merge(&self.random.pick(&self.in_flight))
            }
            _ => {
                let batch = self.random.batch(kind, self.now_ms);
                self.update(&batch);
            }
        }
        self.check();
    }
}

#[test]
fn sequential_client_gets_the_replies_of_a_plain_value() {
    let mut erased = 0;
    for seed in 0..120 {
        println!("seed {seed}");
        let replicas = replicas();
        let random = Random(seed);
        let mut cluster =
            Cluster { replicas, in_flight: vec![], expected: None, now_ms: 1_000, random, erased };
        cluster.replicas.iter_mut().for_each(|it| it.executor.default_ttl_ms = (seed % 4 == 0).then_some(25));
        let kind = cluster.random.kind();
        (0..60).for_each(|_| cluster.step(kind));
        erased = cluster.erased;
    }
    assert!(erased > 20, "tombstone GC erased only {erased} keys with cells");
}
