//! Lets two values expire while a replica is cut off, and renews one of them behind its back.
//!
//! Random faults seldom do that: the clients overwrite a key long before a partition ends.

use super::races::run_intents;
use super::{HEALED_TIMEOUT_US, conditions};
use crate::clients::TypedIntent;
use crate::cluster::Cluster;
use crate::invariants::{expired_values_are_freed, replicas_agree};
use crate::kernel::{MS, SECOND, true_wall_ms};
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::world::World;
use anser_model::Level;
use anser_model::types::operation::{Command, Expiry, KeyCommand, Presence, StringCommand};

/// One run in this many has the phase, since it takes as long as the faults.
const RUNS_PER_PHASE: u64 = 3;
const TTL_MS: u64 = 2_500;
/// An attempt to renew may wait for the replica that is cut off.
const RENEWALS: usize = 3;
const RENEWAL_TIMEOUT_US: u64 = 600 * MS;
/// Time limit for confirming the time, and for freeing a value after the cut.
const FREED_US: u64 = 15 * SECOND;
/// Time limit for membership and anti-entropy after the cut has healed.
const HEALED_US: u64 = 60 * SECOND;

/// Runs before the faults, with the last client and two shared keys.
pub(super) fn expire_during_cut(world: &mut World) {
    let Cluster { oracle, profile, seed, clients, .. } = &world.cluster;
    let mut rng = SimRng::new(*seed, "expiry");
    if !profile.has_gc || rng.below(RUNS_PER_PHASE) > 0 {
        return;
    }
    let client = clients.len() - 1;
    let mut shared = oracle.typed_slots().filter(|slot| !oracle.types.sequential.contains_key(slot));
    let [renewed, expired] = [(); 2].map(|()| shared.next().expect("two shared keys"));
    let replicas = &oracle.slots[renewed].nodes;
    let isolated = replicas[rng.index(replicas.len())];
    world.require(Invariant::ExpiredValuesAreFreed, FREED_US, |cluster| {
        cluster.oracle.members().into_iter().all(|n| cluster.nodes[n].clocks.confirmed_base_ms.is_some())
    });

    let expires_at_ms = true_wall_ms(world.cluster.now()) + TTL_MS;
    for slot in [renewed, expired] {
        run_intents(world, vec![(client, set_everywhere(slot, expires_at_ms))]);
    }
    set_cut(&mut world.cluster, isolated, true);
    for _ in 0..RENEWALS {
        let persist = vec![Command::Key(KeyCommand::Persist)];
        run_intents(world, vec![(client, TypedIntent::new(renewed, persist, RENEWAL_TIMEOUT_US))]);
    }
    world.require_ok(Invariant::ExpiredValuesAreFreed, FREED_US, |cluster| {
        expired_values_are_freed::check(&cluster.oracle, expired)
    });
    // The walk of the other key's shard may be a pass behind.
    world.run_for(SECOND);

    set_cut(&mut world.cluster, isolated, false);
    world.require_ok(Invariant::ViewsAgree, HEALED_US, conditions::views_agree);
    world.require_ok(Invariant::ReplicasConverge, HEALED_US, |cluster| {
        replicas_agree::check(&cluster.oracle, renewed)
    });
}

fn set_everywhere(slot: usize, expires_at_ms: u64) -> TypedIntent {
    let set = StringCommand::Set {
        value: format!("expiring{slot}").into(),
        expiry: Some(Expiry::AtMs(expires_at_ms)),
        presence: Presence::Any,
        returns_old: false,
    };
    let intent = TypedIntent::new(slot, vec![Command::String(set)], HEALED_TIMEOUT_US);
    TypedIntent { write_level: Some(Level::All), must_succeed: true, ..intent }
}

/// Cuts a node off from the other nodes, or restores its links. Clients reach both sides.
fn set_cut(cluster: &mut Cluster, isolated: usize, is_cut: bool) {
    for other in (0..cluster.nodes.len()).filter(|other| *other != isolated) {
        cluster.network.cut(isolated, other, is_cut);
        cluster.network.cut(other, isolated, is_cut);
    }
}
