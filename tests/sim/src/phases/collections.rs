//! Starts the clients of paged collections, and checks the collections of the recovered cluster.

use crate::clients::CollectionClient;
use crate::cluster::Cluster;
use crate::invariants::unused_pages_are_deleted;
use crate::kernel::SECOND;
use crate::oracle::collections::{COLLECTIONS, Collections};
use crate::oracle::streams::{STREAMS, queue_key, stream_key};
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::workloads::kept_replies;
use crate::world::World;
use anser_model::types::operation::{Command, KeyCommand};

/// Time limit for the requests of a check.
pub(super) const REQUESTS_US: u64 = 40 * SECOND;
/// Time limit for tombstone GC to resume lost flushes and sweeps, and for those to end.
const UPKEEP_US: u64 = 60 * SECOND;

/// Makes all clients but the first work on collections, in one of the linearizable keyspaces.
pub(super) fn assign(cluster: &mut Cluster) {
    let slots = &cluster.oracle.slots[cluster.oracle.register_slots()];
    let slot = &slots[SimRng::new(cluster.seed, "collections").index(slots.len())];
    let keys = if cluster.profile.has_streams {
        cluster.callers.keyspace = Some(slot.keyspace_name.clone());
        (0..STREAMS.len()).map(stream_key).chain([queue_key()]).collect()
    } else {
        (0..COLLECTIONS.len()).map(Collections::key).collect()
    };
    cluster.oracle.collections = Some(Collections::new(slot.keyspace, keys));
    for (number, client) in cluster.clients.iter_mut().enumerate().skip(1) {
        client.registers = None;
        client.collections = Some(CollectionClient::default());
        kept_replies::assign(client, number);
    }
}

/// Reads every collection, which usually resumes no work, and then deletes it. No unused page may remain.
pub(super) fn check_collections(world: &mut World) {
    let Some(c) = world.cluster.clients.iter().position(|client| client.collections.is_some()) else {
        return;
    };
    for command in [KeyCommand::Read, KeyCommand::Delete] {
        let client = world.cluster.clients[c].collections.as_mut().expect("a client of collections");
        let commands = [command, KeyCommand::Observe].map(Command::Key);
        let history = world.cluster.oracle.collections.as_ref().expect("a profile with collections");
        client.script.extend(history.keys.iter().map(|key| (key.clone(), commands.to_vec())));
        client.must_succeed = true;
        world.begin(c);
        world.require(Invariant::RegistersMakeProgress, REQUESTS_US, |cluster| cluster.clients[c].is_idle());
        world.require_ok(Invariant::UnusedPagesAreDeleted, UPKEEP_US, |cluster| {
            let history = cluster.oracle.collections.as_ref().expect("a profile with collections");
            unused_pages_are_deleted::check(history, &cluster.oracle.newest)
        });
    }
}
