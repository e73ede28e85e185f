//! The first phase: initializes the cluster, and creates the keyspaces of the profile's workloads.

use super::{collections, conditions, expiry, feeds, job_queues, races, watches};
use crate::clients::TypedClient;
use crate::invariants::groups_have_one_position;
use crate::kernel::{MS, SECOND};
use crate::operator::{self, LINEARIZABLE_KEYSPACES, TIMEOUT_MS};
use crate::oracle::TYPED_KEYSPACE;
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::world::World;
use anser_model::KeyspaceName;
use anser_model::ring::{Change, Durability, Properties, QuorumKind};
use anser_proto::Version;

/// Time limit for creating a keyspace.
const CREATION_US: u64 = 10 * SECOND;
/// The clients that each have a key to themselves, counted after the first client.
const SEQUENTIAL_CLIENTS: usize = 2;
/// The strict keyspace, which has the keys of those clients.
const STRICT_KEYSPACE: &str = "typed_strict";
/// Time limit for initializing the cluster.
const INIT_US: u64 = 10 * SECOND;

/// Starts all processes, and initializes the cluster on each.
pub(crate) fn init_cluster(world: &mut World) {
    for n in 0..world.cluster.nodes.len() {
        world.cluster.start_after(n, 1 + n as u64 * MS);
    }
    let loss = world.cluster.network.loss;
    let late = world.cluster.network.late;
    world.cluster.network.loss = 0;
    world.cluster.network.late = 0;
    world.require(Invariant::ViewsAgree, INIT_US, |cluster| {
        cluster.initialized.iter().all(|initialized| *initialized) && conditions::views_agree(cluster).is_ok()
    });
    if world.cluster.profile.is_unattended {
        allow_joins(world);
    }
    if world.cluster.profile.has_groups {
        create_grouped(world);
        watches::assign(&mut world.cluster);
    } else if world.cluster.profile.has_registers {
        create_linearizable(world, &LINEARIZABLE_KEYSPACES);
    }
    if world.cluster.profile.has_collections {
        collections::assign(&mut world.cluster);
    }
    if world.cluster.profile.has_calls()
        && !world.cluster.profile.has_streams
        && !world.cluster.profile.has_queues
    {
        create_ledgers(world);
    }
    // Job queues need the newest protocol, unless the run begins with mixed versions.
    let is_uniform = world.cluster.nodes.iter().all(|node| node.protocol == Version::NEWEST);
    let has_queues = world.cluster.profile.has_queues;
    if has_queues && is_uniform {
        world.require(Invariant::UpgradesComplete, INIT_US, conditions::all_are_upgraded);
    }
    if has_queues {
        job_queues::assign(&mut world.cluster);
    }
    if world.cluster.profile.has_types {
        create_typed_keyspaces(world);
        races::race_commands(world);
        expiry::expire_during_cut(world);
    }
    if world.cluster.profile.has_feeds {
        feeds::assign(world);
    }
    world.cluster.network.loss = loss;
    world.cluster.network.late = late;
}

/// Sets a join policy for every data centre, and waits until all nodes have them.
fn allow_joins(world: &mut World) {
    let changes = operator::join_policies(&world.cluster.oracle);
    let dcs = changes.len();
    for change in changes {
        operator::request_change(&mut world.cluster, 0, TIMEOUT_MS.1, change);
    }
    world.require(Invariant::HealedClusterIsAvailable, CREATION_US, |cluster| {
        cluster.oracle.newest.join_policies.len() == dcs && conditions::ring_versions_agree(cluster)
    });
}

/// Creates linearizable keyspaces in a new cluster, and puts their keys under test.
pub(crate) fn create_linearizable(world: &mut World, keyspaces: &[(&str, u64)]) {
    for (name, replicas) in keyspaces {
        let name = KeyspaceName::new(*name).expect("a valid name");
        let properties = operator::spread(&world.cluster.oracle, *replicas);
        create_keyspace(world, &name, Change::CreateLinearizable { name: name.clone(), properties });
    }
    world.cluster.oracle.test_new_keyspaces(world.cluster.profile.keys);
}

/// Creates the keyspace of the ledgers. They have their own history, and so no slots.
fn create_ledgers(world: &mut World) {
    let name = KeyspaceName::new("ledgers").expect("a valid name");
    let properties = operator::spread(&world.cluster.oracle, 3);
    create_keyspace(world, &name, Change::CreateLinearizable { name: name.clone(), properties });
    world.cluster.callers.keyspace = Some(name);
}

/// Creates two grouped keyspaces in a new cluster, and puts their keys under test.
fn create_grouped(world: &mut World) {
    let is_linearizable = world.cluster.profile.has_registers;
    let keyspaces = if is_linearizable {
        LINEARIZABLE_KEYSPACES
            .map(|(name, replicas)| (name, operator::spread(&world.cluster.oracle, replicas)))
    } else {
        let strict = Properties { quorum: Some(QuorumKind::Strict), ..Properties::default() };
        [("grouped", Properties::default()), ("grouped_strict", strict)]
    };
    for (name, properties) in keyspaces {
        let name = KeyspaceName::new(name).expect("a valid name");
        create_keyspace(
            world,
            &name,
            Change::CreateGrouped { name: name.clone(), properties, is_linearizable },
        );
    }
    let cluster = &mut world.cluster;
    cluster.oracle.test_new_keyspaces(cluster.profile.keys);
    let result = groups_have_one_position::check(&cluster.oracle, &cluster.oracle.newest);
    cluster.recorder.verify(Invariant::GroupsHaveOnePosition, result);
    // A hot key belongs in a group. The clients of registers already count from the first register.
    if !is_linearizable {
        let grouped = cluster.oracle.grouped_slots();
        for hot in cluster.clients.iter_mut().filter_map(|client| client.hot.as_mut()) {
            *hot = grouped.start + *hot % grouped.len();
        }
    }
}

/// Requests a change that creates a keyspace, and waits until all nodes have it.
fn create_keyspace(world: &mut World, name: &KeyspaceName, change: Change) {
    operator::request_change(&mut world.cluster, 0, TIMEOUT_MS.1, change);
    world.require(Invariant::HealedClusterIsAvailable, CREATION_US, |cluster| {
        cluster.oracle.newest.keyspace(name).is_some() && conditions::ring_versions_agree(cluster)
    });
}

/// Creates the keyspaces of typed keys in a new cluster, and gives the clients their keys.
fn create_typed_keyspaces(world: &mut World) {
    let mut rng = SimRng::new(world.cluster.seed, "typed keyspaces");
    let strict = Properties { quorum: Some(QuorumKind::Strict), ..Properties::default() };
    // With two replicas, every quorum would need a slow disk.
    let replicas_min = if world.cluster.profile.has_slowdowns() { 3 } else { 2 };
    let expiring = Properties {
        ttl_ms: Some(rng.between(300, 2500)),
        quorum: strict.quorum,
        ..operator::spread(&world.cluster.oracle, rng.between(replicas_min, 5))
    };
    let quick = Properties { durability: Some(Durability::Interval), ..Properties::default() };
    create_available(
        world,
        vec![
            (TYPED_KEYSPACE, Properties::default()),
            (STRICT_KEYSPACE, strict),
            ("typed_ttl", expiring),
            ("typed_quick", quick),
        ],
    );
    let is_strict =
        |slot: &usize| world.cluster.oracle.slots[*slot].keyspace_name.as_str() == STRICT_KEYSPACE;
    let own: Vec<usize> =
        world.cluster.oracle.typed_slots().filter(is_strict).take(SEQUENTIAL_CLIENTS).collect();
    let mut shared: Vec<usize> =
        world.cluster.oracle.typed_slots().filter(|slot| !own.contains(slot)).collect();
    rng.shuffle(&mut shared);
    for (index, client) in world.cluster.clients.iter_mut().skip(1).enumerate() {
        client.typed = Some(match own.get(index) {
            Some(slot) => TypedClient::sequential(*slot),
            None => TypedClient::concurrent(shared.clone()),
        });
    }
    world.cluster.oracle.types.sequential.extend(own.into_iter().map(|slot| (slot, vec![None])));
}

/// Creates available keyspaces in a new cluster, and puts their keys under test.
pub(crate) fn create_available(world: &mut World, keyspaces: Vec<(&str, Properties)>) {
    for (name, properties) in keyspaces {
        let name = KeyspaceName::new(name).expect("a valid name");
        create_keyspace(world, &name, Change::CreateKeyspace { name: name.clone(), properties });
    }
    world.cluster.oracle.test_new_keyspaces(world.cluster.profile.keys);
}
