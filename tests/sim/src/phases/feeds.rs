//! Gives the consumers their change feeds, and requires their mirrors to equal the recovered cluster.
//!
//! The consumers are stopped while the cluster converges, so tombstone GC erases the last deletes unseen.

#[cfg(test)]
mod tests;

use super::conditions;
use crate::clients::Consumer;
use crate::cluster::{CONSUMERS, Cluster};
use crate::invariants::mirrors_converge;
use crate::kernel::SECOND;
use crate::operator::{self, TIMEOUT_MS};
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::setup;
use crate::world::World;
use anser_model::KeyspaceId;
use anser_model::ring::Change;

/// The time for one request to change a feed, and the number of such requests.
const CHANGE_US: u64 = 3 * SECOND;
const CHANGE_ATTEMPTS_MAX: usize = 10;
/// Time limit for all mirrors to catch up.
const CATCH_UP_US: u64 = 40 * SECOND;
/// Probabilities, per million, that a consumer reads at `local_quorum`, and that it starts from the present.
const LOCAL: u64 = 500_000;
const FROM_NOW: u64 = 200_000;

/// Gives each consumer one of the keyspaces of the profile's main workload.
pub(super) fn assign(world: &mut World) {
    let Cluster { oracle, readers, profile, seed, .. } = &mut world.cluster;
    let mut rng = SimRng::new(*seed, "consumers");
    let kinds = [oracle.register_slots(), oracle.typed_slots(), oracle.grouped_slots()];
    let slots = kinds.into_iter().find(|slots| !slots.is_empty()).unwrap_or(oracle.plain_slots());
    for reader in readers.iter_mut().rev().take(CONSUMERS) {
        let keyspace = oracle.slots[slots.start + rng.index(slots.len())].keyspace;
        reader.consumer = Some(Consumer {
            is_local: rng.chance(LOCAL),
            starts_now: !profile.has_types && rng.chance(FROM_NOW),
            ..Consumer::new(oracle, keyspace)
        });
    }
    turn_feeds_on(world);
}

fn turn_feeds_on(world: &mut World) {
    let mut rng = SimRng::new(world.cluster.seed, "retentions");
    let keyspaces: Vec<KeyspaceId> =
        world.cluster.consumers().map(|consumer| consumer.source.keyspace_id).collect();
    for keyspace in keyspaces {
        if world.cluster.oracle.newest.feed_retention_ms(keyspace).is_none() {
            set_feed(world, keyspace, setup::feed_retention_ms(&mut rng));
        }
    }
}

/// Changes a feed, and waits until all nodes know it.
fn set_feed(world: &mut World, keyspace: KeyspaceId, retention_ms: u64) {
    let name =
        world.cluster.oracle.newest.keyspace_by_id(keyspace).expect("a keyspace under test").name.clone();
    let is_set = |cluster: &Cluster| {
        cluster.oracle.newest.feed_retention_ms(keyspace).unwrap_or(0) == retention_ms
            && conditions::ring_versions_agree(cluster)
    };
    for n in world.cluster.oracle.staying_members().into_iter().cycle().take(CHANGE_ATTEMPTS_MAX) {
        let change = Change::Feed { name: name.clone(), retention_ms };
        operator::request_change(&mut world.cluster, n, TIMEOUT_MS.1, change);
        if world.wait_for(CHANGE_US, is_set).is_ok() {
            return;
        }
        operator::restore_votes(&mut world.cluster);
    }
    let message = format!("the feed of {name} cannot be changed");
    world.cluster.recorder.verify(Invariant::HealedClusterIsAvailable, Err(message));
}

/// Restarts the consumers from their cursors, lets them catch up, and stops them again.
pub(super) fn check_mirrors(world: &mut World) {
    if !world.cluster.profile.has_feeds {
        return;
    }
    turn_feeds_on(world);
    let cluster = &mut world.cluster;
    for reader in 0..cluster.readers.len() {
        let client = &mut cluster.readers[reader];
        let Some(consumer) = &mut client.consumer else { continue };
        consumer.crash();
        consumer.rounds_since_event = 0;
        client.delivery = None;
        client.stopping = false;
        cluster.wake_client_after(cluster.clients.len() + reader, 0);
    }
    world.require_ok(Invariant::MirrorsConverge, CATCH_UP_US, have_caught_up);
    for reader in world.cluster.readers.iter_mut().filter(|reader| reader.consumer.is_some()) {
        reader.stopping = true;
    }
}

fn have_caught_up(cluster: &Cluster) -> Result<(), String> {
    for (number, client) in cluster.clients.iter().chain(&cluster.readers).enumerate() {
        let Some(consumer) = &client.consumer else { continue };
        // The first of these rounds is the one that had the last event.
        if consumer.rounds_since_event < 2 {
            return Err(format!("client {number} has not ended a round without events"));
        }
        for (&slot, mirrored) in &consumer.mirror {
            mirrors_converge::check(&cluster.oracle, slot, mirrored, cluster.now())
                .map_err(|why| consumer.explain(&cluster.oracle, number, slot, &why))?;
        }
    }
    Ok(())
}
