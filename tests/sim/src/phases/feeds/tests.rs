//! The exact events of a change feed on three nodes, when keys are erased and disks are replaced.

use super::{check_mirrors, set_feed};
use crate::clients::{Consumer, ContextKind, Intent, OpKind};
use crate::kernel::{MS, SECOND};
use crate::phases::{availability, conditions, init};
use crate::world::World;
use crate::{Options, Profile, profile};
use anser_model::KeyspaceId;

const KEYSPACE: KeyspaceId = KeyspaceId(1);
const KEYS: usize = 6;
const HOUR_MS: u64 = 3_600_000;
const PUT: OpKind = OpKind::Put(ContextKind::Blind);

/// The events that a consumer needed to catch up.
#[derive(Debug, PartialEq, Eq)]
struct Events {
    changes: usize,
    has_resyncs: bool,
}

/// A cluster without faults, whose one consumer has copied all keys.
fn mirrored(retention_ms: u64) -> World {
    let feed = profile("feed").expect("a known profile");
    let profile =
        Profile { nodes_per_dc: (3, 3), spares: 0, keys: KEYS, loss: 0, late: 0, faults: &[], ..feed };
    let mut world = World::new(1, profile, Options::default());
    for node in &mut world.cluster.nodes {
        node.bounds.replica.pending_max = 4096;
        node.bounds.inflight = 4096;
        node.bounds.requests = 4096;
    }
    init::init_cluster(&mut world);
    let cluster = &mut world.cluster;
    cluster.is_healed = true;
    cluster.clients[0].stopping = true;
    cluster.readers.truncate(2);
    cluster.readers[1].consumer = Some(Consumer::new(&cluster.oracle, KEYSPACE));
    set_feed(&mut world, KEYSPACE, retention_ms);
    write(&mut world, PUT, 0..KEYS);
    assert_eq!(catch_up(&mut world), Events { changes: KEYS, has_resyncs: true });
    world
}

fn write(world: &mut World, kind: OpKind, slots: impl IntoIterator<Item = usize>) {
    let intents = slots.into_iter().map(|slot| Intent { kind, ..availability::get_of_all(slot) });
    availability::do_all(world, intents.collect());
}

/// Deletes a key, and waits until tombstone GC has erased it.
fn erase(world: &mut World, slot: usize) {
    write(world, OpKind::Delete(ContextKind::Blind), [slot]);
    assert_eq!(world.wait_for(30 * SECOND, |cluster| cluster.oracle.merged(slot).is_empty()), Ok(()));
}

fn replace_disk(world: &mut World, n: usize) {
    world.cluster.kill(n, false);
    world.cluster.start_empty(n, MS);
    world.run_for(SECOND);
    let rebuilt = world.wait_for(60 * SECOND, |cluster| {
        conditions::all_are_rebuilt(cluster)
            && cluster.has_all_votes()
            && conditions::ring_versions_agree(cluster)
    });
    assert_eq!(rebuilt, Ok(()));
}

fn catch_up(world: &mut World) -> Events {
    check_mirrors(world);
    assert_eq!(world.cluster.recorder.violation(), None);
    let consumer = world.cluster.readers[1].consumer.as_mut().expect("a consumer");
    Events {
        changes: std::mem::take(&mut consumer.changes),
        has_resyncs: std::mem::take(&mut consumer.resyncs) > 0,
    }
}

#[test]
fn feed_repeats_nothing_after_a_power_failure() {
    let mut world = mirrored(HOUR_MS);
    write(&mut world, PUT, [0]);
    for n in 0..3 {
        world.cluster.kill(n, true);
        world.cluster.start_after(n, MS);
    }
    world.run_for(5 * SECOND);
    assert_eq!(catch_up(&mut world), Events { changes: 1, has_resyncs: false });
}

#[test]
fn feed_repeats_nothing_after_one_replaced_disk() {
    let mut world = mirrored(HOUR_MS);
    write(&mut world, PUT, [0]);
    erase(&mut world, 1);
    replace_disk(&mut world, 2);
    assert_eq!(catch_up(&mut world), Events { changes: 2, has_resyncs: false });
}

#[test]
fn feed_resynchronizes_after_all_purge_markers_were_lost() {
    let mut world = mirrored(HOUR_MS);
    erase(&mut world, 1);
    (0..3).for_each(|n| replace_disk(&mut world, n));
    assert_eq!(catch_up(&mut world), Events { changes: KEYS - 1, has_resyncs: true });
}

#[test]
fn feed_resynchronizes_after_it_was_off() {
    let mut world = mirrored(HOUR_MS);
    set_feed(&mut world, KEYSPACE, 0);
    erase(&mut world, 1);
    set_feed(&mut world, KEYSPACE, HOUR_MS);
    assert_eq!(catch_up(&mut world), Events { changes: KEYS - 1, has_resyncs: true });
}

#[test]
fn feed_resynchronizes_after_its_retention() {
    let mut world = mirrored(2_000);
    erase(&mut world, 1);
    world.run_for(6 * SECOND);
    assert!(catch_up(&mut world).has_resyncs);
}
