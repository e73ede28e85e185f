//! The watches of a profile with groups. In a recovered cluster they must be quiet while idle, report changes
//! promptly, also report them without any notice, and leave nothing behind.

use super::HEALED_TIMEOUT_US;
use super::availability::get_of_all;
use crate::actor::{Actor, SimActor};
use crate::clients::{ContextKind, Intent, OpKind, RegisterIntent, WatchClient, owner, put, unique_value};
use crate::cluster::{Cluster, GROUP_READERS};
use crate::invariants::changes_are_reported::{self, BETWEEN_READS_US_MAX, NOTIFIED_US_MAX};
use crate::invariants::idle_watches_are_quiet::{self, Activity, DRAINED_US_MAX, PERIOD_US};
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::world::World;
use anser_model::types::operation::{Command, Condition, Expiry};

/// The number of bursts of writes to watched keys, and the most writes in one.
const BURSTS: usize = 12;
const BURST_WRITES_MAX: u64 = 4;
/// The number of further bursts, whose notices are all lost.
const UNNOTIFIED_BURSTS: usize = 2;
/// Coordinators that admit fewer operations are overloaded by the watches alone.
const INFLIGHT_MIN: usize = 64;

/// Gives each grouped keyspace the watch of a key and that of a range.
pub(super) fn assign(cluster: &mut Cluster) {
    let mut rng = SimRng::new(cluster.seed, "watches");
    let oracle = &cluster.oracle;
    let watches = oracle.initial.grouped.iter().flat_map(|keyspace| {
        let slots: Vec<usize> =
            oracle.grouped_slots().filter(|slot| oracle.slots[*slot].keyspace == *keyspace).collect();
        let key = WatchClient::of_key(oracle, slots[rng.index(slots.len())]);
        [key, WatchClient::of_range(oracle, *keyspace, &mut rng)]
    });
    let readers = cluster.readers.iter_mut().take(GROUP_READERS);
    for (reader, watch) in readers.rev().zip(watches) {
        reader.watch = Some(watch);
    }
}

pub(super) fn check_watches(world: &mut World) {
    if !world.cluster.profile.has_groups || !world.cluster.profile.has_scanner {
        return;
    }
    // Outlasts the tickets that were armed during the recovery, and the values that were about to expire.
    world.run_for(BETWEEN_READS_US_MAX);
    let before = activity(&world.cluster);
    world.run_for(PERIOD_US);
    let result = idle_watches_are_quiet::check(&before, &activity(&world.cluster));
    world.cluster.recorder.verify(Invariant::IdleWatchesAreQuiet, result);

    let is_overloaded = world.cluster.nodes[0].bounds.inflight < INFLIGHT_MIN;
    let before = activity(&world.cluster);
    check_reports(world, BURSTS, if is_overloaded { BETWEEN_READS_US_MAX } else { NOTIFIED_US_MAX });
    world.cluster.loses_all_notices = true;
    check_reports(world, UNNOTIFIED_BURSTS, BETWEEN_READS_US_MAX);
    if !is_overloaded {
        let result = idle_watches_are_quiet::check_changes(&before, &activity(&world.cluster));
        world.cluster.recorder.verify(Invariant::IdleWatchesAreQuiet, result);
    }

    for reader in &mut world.cluster.readers {
        reader.stopping = true;
    }
    world.require_ok(Invariant::IdleWatchesAreQuiet, DRAINED_US_MAX, |cluster| {
        let hosts = cluster.nodes.iter().flat_map(|node| &node.hosts);
        idle_watches_are_quiet::check_end(hosts.map(tickets_and_waiters).sum())
    });
}

fn watches(cluster: &Cluster) -> impl Iterator<Item = &WatchClient> {
    cluster.readers.iter().filter_map(|reader| reader.watch.as_ref())
}

fn activity(cluster: &Cluster) -> Activity {
    let followed = || watches(cluster).map(|watch| &watch.progress).filter(|progress| progress.has_journals);
    Activity {
        appends: cluster.oracle.appends,
        rounds: watches(cluster).map(|watch| watch.rounds).collect(),
        pages: followed().map(|progress| progress.pages).sum(),
        rescanned_pages: followed().map(|progress| progress.rescanned_pages).sum(),
    }
}

fn tickets_and_waiters(host: &SimActor) -> usize {
    match &host.actor {
        Some(Actor::Coordinator(machine)) => machine.tickets(),
        Some(Actor::Replica(machine)) => machine.waiters(),
        _ => 0,
    }
}

/// Writes watched keys in bursts, whose later writes race the arming and the read that the first one causes.
fn check_reports(world: &mut World, bursts: usize, within: u64) {
    let mut rng = SimRng::new(world.cluster.seed, "watched writes");
    let selections: Vec<Vec<usize>> = watches(&world.cluster).map(|watch| watch.slots.clone()).collect();
    for slots in selections.iter().cycle().take(bursts) {
        let slot = slots[rng.index(slots.len())];
        let Some(c) = script_burst(&mut world.cluster, slot, &mut rng) else { return };
        world.begin(c);
        let bound = BURST_WRITES_MAX * HEALED_TIMEOUT_US;
        world.require(Invariant::HealedClusterIsAvailable, bound, |cluster| cluster.clients[c].is_idle());
        world.require_ok(Invariant::ChangesAreReported, within, |cluster| {
            let mut affected = watches(cluster).filter(|watch| watch.slots.contains(&slot));
            affected.try_for_each(|watch| changes_are_reported::check(&cluster.oracle, &watch.reported, slot))
        });
        if world.cluster.recorder.violation().is_some() {
            return;
        }
    }
}

/// Gives a client some puts and deletes of a key. Returns the client's number, unless none can write the key.
fn script_burst(cluster: &mut Cluster, slot: usize, rng: &mut SimRng) -> Option<usize> {
    let c = match cluster.oracle.slots[slot].is_register {
        true => cluster.clients.iter().position(|client| client.registers.is_some())?,
        false => owner(slot, cluster.clients.len()).unwrap_or(0),
    };
    let client = &mut cluster.clients[c];
    for _ in 0..rng.between(1, BURST_WRITES_MAX) {
        let is_delete = rng.below(4) == 0;
        if let Some(registers) = &mut client.registers {
            let event = cluster.oracle.registers.history.len() + registers.script.len();
            let command = match is_delete {
                true => Command::Delete { condition: Condition::None },
                false => put(unique_value(event), Expiry::Never, Condition::None),
            };
            let intent = RegisterIntent::new(slot, command, HEALED_TIMEOUT_US);
            registers.script.push_back(RegisterIntent { must_succeed: true, ..intent });
        } else {
            let kind = if is_delete { OpKind::Delete } else { OpKind::Put };
            client.script.push_back(Intent {
                kind: kind(ContextKind::Blind),
                level: None,
                ..get_of_all(slot)
            });
        }
    }
    Some(c)
}
