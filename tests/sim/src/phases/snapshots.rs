//! Requires a snapshot of the recovered cluster, and that its pins end even if the client dies.

use crate::clients::SnapshotClient;
use crate::invariants::pins_end_in_time;
use crate::kernel::SECOND;
use crate::recorder::Invariant;
use crate::world::World;
use anser_proto::queries::pin::PIN_LEASE_US;

/// Time limit for a snapshot, and for the end of all pins. Abandoned pins may have to expire first.
const SNAPSHOT_US: u64 = PIN_LEASE_US + 20 * SECOND;
/// One in this many seeds waits for the leases, which takes as long as all the rest of a run.
const WAITING_SEEDS: u64 = 8;

pub(super) fn check_snapshots(world: &mut World) {
    let cluster = &mut world.cluster;
    let Some(reader) = cluster.readers.iter().position(|reader| reader.snapshots.is_some()) else { return };
    let leaves_pins = cluster.seed.is_multiple_of(WAITING_SEEDS);
    let client = &mut cluster.readers[reader];
    client.snapshots = Some(SnapshotClient { is_asked: true, leaves_pins, ..SnapshotClient::default() });
    client.delivery = None;
    client.stopping = false;
    cluster.wake_client_after(cluster.clients.len() + reader, 0);
    world.require(Invariant::HealedClusterIsAvailable, SNAPSHOT_US, |cluster| {
        cluster.readers[reader].snapshots.as_ref().is_some_and(|client| !client.is_asked)
    });
    if leaves_pins {
        world.require_ok(Invariant::PinsEndInTime, SNAPSHOT_US, |cluster| {
            let mut running = cluster.nodes.iter().enumerate().filter(|(_, node)| node.up);
            running.try_for_each(|(n, node)| pins_end_in_time::check_end(n, node.disk.pins()))
        });
    }
}
