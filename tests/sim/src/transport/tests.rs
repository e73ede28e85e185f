//! Tests the bytes that writes cost on the links.

use crate::clients::{ContextKind, Intent, OpKind};
use crate::kernel::SECOND;
use crate::phases::{availability, init};
use crate::profile::Profile;
use crate::world::World;
use crate::{Options, profile};
use anser_model::Level;

/// An upper bound on the size of a relay's frame without its key state.
const HEADER_BYTES_MAX: u64 = 128;

/// Two data centres of three nodes, without faults or random operations.
fn two_sites() -> World {
    let wan = profile("wan").expect("a known profile");
    let calm = Profile { extra_dcs: 0, nodes_per_dc: (3, 3), keys: 50, loss: 0, late: 0, faults: &[], ..wan };
    let mut world = World::new(1, calm, Options::default());
    init::init_cluster(&mut world);
    world.run_for(2 * SECOND);
    world.cluster.clients.iter_mut().for_each(|client| client.stopping = true);
    world.cluster.wan.bytes.clear();
    world
}

/// Writes every key once. Each write must succeed.
fn write_all(world: &mut World, level: Level) {
    let put = |slot| Intent {
        kind: OpKind::Put(ContextKind::Blind),
        level: Some(level),
        ..availability::get_of_all(slot)
    };
    let puts = (0..world.cluster.oracle.slots.len()).map(put).collect();
    availability::do_all(world, puts);
    assert_eq!(world.cluster.recorder.violation(), None);
}

#[test]
fn a_write_crosses_the_link_once() {
    for level in [Level::LocalQuorum, Level::All] {
        let mut world = two_sites();
        write_all(&mut world, level);
        let slots = 0..world.cluster.oracle.slots.len();
        let states: u64 =
            slots.clone().map(|slot| world.cluster.oracle.merged(slot).encode().len() as u64).sum();
        let sent: u64 =
            ["relay", "replicate"].iter().filter_map(|kind| world.cluster.wan.bytes.get(kind)).sum();
        let once = states..states + slots.len() as u64 * HEADER_BYTES_MAX;
        assert!(once.contains(&sent), "{level}: {:?} for {states} bytes", world.cluster.wan.bytes);
    }
}
