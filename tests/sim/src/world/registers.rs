//! Linearizable keyspaces: their creation, the changes of their replication factors, and their checks on a
//! healed cluster.
//!
//! [`requests`] drives the clients, [`history`] records their view, and [`consensus`] observes the replicas.

mod consensus;
pub(crate) mod history;
mod requests;
#[cfg(test)]
mod tests;

pub(super) use consensus::Consensus;

use super::World;
use super::operators::TIMEOUT_MS;
use crate::clients::{RegisterIntent, put, unique_value};
use crate::invariants::registers_make_progress;
use crate::kernel::{MS, SECOND};
use crate::node::true_wall_ms;
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Injected;
use crate::rng::SimRng;
use anser_model::operation::{Command, Condition, Expiry};
use anser_model::ring::{Change, DcName, Properties, Replicas, ReplicationChange};
use anser_model::{Hlc, KeyspaceName};
use std::collections::BTreeMap;

/// The linearizable keyspaces of a run, with their initial numbers of replicas.
pub(crate) const KEYSPACES: [(&str, u64); 2] = [("bank", 3), ("wide", 5)];
/// Time limit for creating a keyspace.
const CREATION_US: u64 = 10 * SECOND;
/// Timeout of an operation on a healed cluster.
const HEALED_TIMEOUT_US: u64 = 4 * SECOND;
/// Time limit for settling and collecting registers after the last write.
const COLLECTION_US: u64 = 60 * SECOND;

impl World {
    /// Creates linearizable keyspaces in a new cluster, and puts their keys under test.
    pub(crate) fn create_linearizable(&mut self, keyspaces: &[(&str, u64)]) {
        for (name, replicas) in keyspaces {
            let name = KeyspaceName::new(*name).expect("a valid name");
            let properties = self.spread(*replicas);
            self.create_keyspace(&name, Change::CreateLinearizable { name: name.clone(), properties });
        }
        self.oracle.test_new_keyspaces(self.profile.keys);
    }

    /// Requests a change that creates a keyspace, and waits until all nodes have it.
    pub(super) fn create_keyspace(&mut self, name: &KeyspaceName, change: Change) {
        self.request_change(0, TIMEOUT_MS.1, change);
        let created = self.wait_for(CREATION_US, |world| {
            world.oracle.newest.keyspace(name).is_some() && world.ring_versions_agree()
        });
        self.verify(Invariant::HealedClusterIsAvailable, created);
    }

    /// The properties of a keyspace with up to `replicas` replicas, spread evenly over the data centres.
    pub(super) fn spread(&self, replicas: u64) -> Properties {
        let serving = self.serving_nodes();
        let mut counts: BTreeMap<DcName, u8> = BTreeMap::new();
        let places = (0..replicas).flat_map(|turn| serving.iter().filter(move |(_, nodes)| turn < **nodes));
        for (dc, _) in places.take(usize::try_from(replicas).expect("few")) {
            *counts.entry(dc.clone()).or_default() += 1;
        }
        Properties { replicas: Some(Replicas::Table(counts.into_iter().collect())), ..Properties::default() }
    }

    /// Requests three to five replicas for a linearizable keyspace at node `n`.
    pub(crate) fn change_register_replicas(&mut self, n: usize, rng: &mut SimRng) {
        if !self.nodes[n].up {
            return;
        }
        self.coverage.inject(Injected::ReplicationChange);
        let name = KeyspaceName::new(KEYSPACES[rng.index(KEYSPACES.len())].0).expect("a valid name");
        let properties = self.spread(rng.between(3, 5));
        let change = ReplicationChange { name, properties, since: None, fewer_replicas: true };
        let timeout_ms = rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1);
        self.request_change(n, timeout_ms, Change::Replication(Box::new(change)));
    }

    /// Waits until tombstone GC has removed every register without a live value.
    pub(crate) fn await_registers_collected(&mut self) {
        let check = |world: &World| {
            let now = Hlc::from_ms(true_wall_ms(world.now()));
            let mut slots = world.oracle.register_slots();
            slots.try_for_each(|slot| registers_make_progress::check_collected(&world.oracle, slot, now))
        };
        if !self.oracle.register_slots().is_empty() {
            let collected = self.wait_for(COLLECTION_US, |world| check(world).is_ok());
            let collected = collected.or_else(|late| check(self).map_err(|why| format!("{late}: {why}")));
            self.verify(Invariant::RegistersMakeProgress, collected);
        }
    }

    /// Reads every register, writes it with a retry as if the first reply were lost, and reads it again.
    pub(crate) fn check_registers_available(&mut self) {
        let Some(c) = self.clients.iter().position(|client| client.registers.is_some()) else { return };
        let slots = self.oracle.register_slots();
        let events = self.oracle.registers.history.len();
        let script = slots.flat_map(|slot| {
            let write = put(unique_value(events + slot), Expiry::Never, Condition::None);
            [Command::Get, write, Command::Get].map(|command| RegisterIntent {
                must_succeed: true,
                lost_reply_us: (!command.is_read()).then_some(MS),
                ..RegisterIntent::new(slot, command, HEALED_TIMEOUT_US)
            })
        });
        let client = self.clients[c].registers.as_mut().expect("a client of registers");
        client.script.extend(script);
        let bound = HEALED_TIMEOUT_US * (client.script.len() as u64 + 1);
        self.begin(c);
        let answered = self.wait_for(bound, |world| world.clients[c].is_idle());
        self.verify(Invariant::RegistersMakeProgress, answered);
    }
}
