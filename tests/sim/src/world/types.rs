//! Typed keys in available keyspaces: the creation of their keyspaces, and their checks on a healed cluster.
//!
//! [`requests`] drives the clients, [`batches`] observes the replicas that execute commands, [`states`]
//! checks every state that is stored or sent, and [`writers`] follows syncs and writer IDs. [`races`] runs
//! before the faults.

mod batches;
mod races;
mod requests;
mod states;
mod writers;

pub(super) use batches::ReplicaRequests;

use super::World;
use crate::clients::{TypedClient, TypedIntent, availability_probe};
use crate::invariants::metadata_is_bounded;
use crate::kernel::SECOND;
use crate::node::true_wall_ms;
use crate::oracle::TYPED_KEYSPACE;
use crate::recorder::checks::Invariant;
use crate::rng::SimRng;
use anser_model::ring::{Change, Durability, Properties, QuorumKind};
use anser_model::{Hlc, KeyspaceName};

/// The clients that each have a key to themselves, counted after the first client.
const SEQUENTIAL_CLIENTS: usize = 2;
/// The strict keyspace, which has the keys of those clients.
const STRICT_KEYSPACE: &str = "typed_strict";
/// Timeout of a request on a healed cluster.
const HEALED_TIMEOUT_US: u64 = 4 * SECOND;
/// Time limit for purging and collecting absent keys after the last write.
const COLLECTION_US: u64 = 60 * SECOND;

impl World {
    /// Creates the keyspaces of typed keys in a new cluster, and gives the clients their keys.
    pub(crate) fn create_typed_keyspaces(&mut self) {
        let mut rng = SimRng::new(self.seed, "typed keyspaces");
        let strict = Properties { quorum: Some(QuorumKind::Strict), ..Properties::default() };
        // With two replicas, every quorum would need a slow disk.
        let replicas_min = if self.profile.has_slowdowns() { 3 } else { 2 };
        let expiring = Properties {
            ttl_ms: Some(rng.between(300, 2500)),
            quorum: strict.quorum,
            ..self.spread(rng.between(replicas_min, 5))
        };
        let quick = Properties { durability: Some(Durability::Interval), ..Properties::default() };
        self.create_available(vec![
            (TYPED_KEYSPACE, Properties::default()),
            (STRICT_KEYSPACE, strict),
            ("typed_ttl", expiring),
            ("typed_quick", quick),
        ]);
        let is_strict = |slot: &usize| self.oracle.slots[*slot].keyspace_name.as_str() == STRICT_KEYSPACE;
        let own: Vec<usize> = self.oracle.typed_slots().filter(is_strict).take(SEQUENTIAL_CLIENTS).collect();
        let mut shared: Vec<usize> = self.oracle.typed_slots().filter(|slot| !own.contains(slot)).collect();
        rng.shuffle(&mut shared);
        for (index, client) in self.clients.iter_mut().skip(1).enumerate() {
            client.typed = Some(match own.get(index) {
                Some(slot) => TypedClient::sequential(*slot),
                None => TypedClient::concurrent(shared.clone()),
            });
        }
        self.oracle.types.sequential.extend(own.into_iter().map(|slot| (slot, vec![None])));
    }

    /// Creates available keyspaces in a new cluster, and puts their keys under test.
    pub(crate) fn create_available(&mut self, keyspaces: Vec<(&str, Properties)>) {
        for (name, properties) in keyspaces {
            let name = KeyspaceName::new(name).expect("a valid name");
            self.create_keyspace(&name, Change::CreateKeyspace { name: name.clone(), properties });
        }
        self.oracle.test_new_keyspaces(self.profile.keys);
    }

    /// Waits until tombstone GC has removed every typed key that is absent.
    pub(crate) fn await_typed_keys_collected(&mut self) {
        let check = |world: &World| {
            let now = Hlc::from_ms(true_wall_ms(world.now()));
            let mut slots = world.oracle.typed_slots();
            slots.try_for_each(|slot| metadata_is_bounded::check_collected(&world.oracle, slot, now))
        };
        if self.profile.has_types {
            let collected = self.wait_for(COLLECTION_US, |world| check(world).is_ok());
            let collected = collected.or_else(|late| check(self).map_err(|why| format!("{late}: {why}")));
            self.verify(Invariant::MetadataIsBounded, collected);
        }
    }

    /// Updates and reads every typed key.
    pub(crate) fn check_types_available(&mut self) {
        let Some(c) = self.clients.iter().position(|client| client.typed.is_some()) else { return };
        let intents = self.oracle.typed_slots().flat_map(|slot| {
            availability_probe().map(|commands| TypedIntent {
                must_succeed: true,
                ..TypedIntent::new(slot, commands, HEALED_TIMEOUT_US)
            })
        });
        let client = self.clients[c].typed.as_mut().expect("a client of typed keys");
        client.script.extend(intents);
        let bound = HEALED_TIMEOUT_US * (client.script.len() as u64 + 1);
        self.begin(c);
        let answered = self.wait_for(bound, |world| world.clients[c].is_idle());
        self.verify(Invariant::HealedClusterIsAvailable, answered);
        self.run_until(self.now() + SECOND);
    }
}
