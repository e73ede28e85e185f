//! The conditions that the phases wait for, and descriptions of those that do not hold.

use crate::actor::{Actor, SHARDS, SimActor};
use crate::cluster::Cluster;
use crate::invariants::{
    client_clocks_are_corrected, clocks_are_corrected, hints_are_delivered, metadata_is_bounded,
    registers_make_progress, replicas_agree, tombstones_are_collected, views_agree,
};
use crate::kernel::{SECOND, true_wall_ms};
use crate::node::Node;
use crate::observers::facts;
use anser_machine::ReplicaSummary;
use anser_model::{Hlc, RingVersion};
use anser_proto::Version;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Time limit for replicas to converge after the last write: two anti-entropy rounds.
pub(super) const CONVERGENCE_US: u64 = 60 * SECOND;

/// Checks that every member's corrected clock is close to the true time.
pub(super) fn clocks_are_right(cluster: &Cluster) -> Result<(), String> {
    let at = cluster.now();
    let mut times = cluster.oracle.members().into_iter().map(|n| (n, cluster.nodes[n].now(at).wall_ms));
    times.try_for_each(|(n, wall_ms)| clocks_are_corrected::check(n, wall_ms, true_wall_ms(at)))
}

/// Checks that every client's corrected clock is close to the true time.
pub(super) fn client_clocks_are_right(cluster: &Cluster) -> Result<(), String> {
    let at = cluster.now();
    let mut times = cluster.clients.iter().map(|client| client.clocks.time_ms(at)).enumerate();
    times.try_for_each(|(c, time_ms)| client_clocks_are_corrected::check(c, time_ms, true_wall_ms(at)))
}

/// Whether every member has adopted the newest protocol version.
pub(super) fn all_are_upgraded(cluster: &Cluster) -> bool {
    facts::all_have_adopted(&cluster.oracle, &cluster.nodes, Version::NEWEST)
}

/// Describes the unfinished moves and the lost votes.
pub(super) fn not_moved(cluster: &Cluster) -> String {
    let lost: Vec<usize> = cluster.lost_votes().collect();
    let moves = &cluster.oracle.newest.moves;
    let voters = cluster.oracle.newest.voters.len();
    format!("{moves:?}; of {voters} voters, nodes {lost:?} have lost their votes")
}

/// Describes the partitions that are still rebuilding.
pub(super) fn not_rebuilt(cluster: &Cluster) -> String {
    let describe = |n: usize| {
        let joining = cluster.nodes[n].summaries.iter().map(|(shard, summary)| (*shard, &summary.joining));
        format!(
            "node {n} is rebuilding {:?}, has {} holes, lost {:?}",
            joining.collect::<Vec<_>>(),
            cluster.nodes[n].summaries.values().map(|summary| summary.holes).sum::<u32>(),
            cluster.oracle.lost[n]
        )
    };
    (0..cluster.nodes.len()).map(describe).collect::<Vec<_>>().join("; ")
}

/// Whether all replicas on all members are serving.
pub(super) fn all_are_rebuilt(cluster: &Cluster) -> bool {
    let full = |node: &Node| {
        let summary = &node.summaries;
        let answers = |summary: &Arc<ReplicaSummary>| {
            summary.joining.is_empty() && summary.gone.is_empty() && summary.holes == 0
        };
        summary.len() == SHARDS as usize && summary.values().all(answers)
    };
    cluster.member_nodes().all(full) && cluster.oracle.lost.iter().all(|lost| lost.is_empty())
}

pub(super) fn hints_are_delivered(cluster: &Cluster) -> Result<(), String> {
    let held = |host: &SimActor| match &host.actor {
        Some(Actor::Replica(machine)) => machine.hinted_trees(),
        _ => 0,
    };
    let held = cluster.member_nodes().map(|node| node.hosts.iter().map(held).sum()).collect::<Vec<usize>>();
    hints_are_delivered::check_end(&held)
}

pub(super) fn tombstones_are_collected(cluster: &Cluster) -> Result<(), String> {
    let now = Hlc::from_ms(true_wall_ms(cluster.now()));
    (0..cluster.oracle.slots.len())
        .try_for_each(|slot| tombstones_are_collected::check(&cluster.oracle, slot, now))
}

pub(super) fn replicas_agree(cluster: &Cluster) -> Result<(), String> {
    (0..cluster.oracle.slots.len()).try_for_each(|slot| replicas_agree::check(&cluster.oracle, slot))
}

pub(super) fn all_states_are_durable(cluster: &Cluster) -> bool {
    let oracle = &cluster.oracle;
    (0..oracle.slots.len()).all(|slot| {
        let mut stores = oracle.intact_replicas(slot).map(|n| &oracle.stores[n]);
        stores.all(|store| store.memory(slot).digest() == store.durable(slot).digest())
    })
}

/// The removed nodes that have a ring record and still serve.
pub(super) fn removed_that_serve(cluster: &Cluster) -> Vec<usize> {
    let serves = |n: &usize| {
        cluster.nodes[*n].ring_version > RingVersion(0)
            && cluster.nodes[*n].serving.values().any(|serving| *serving)
    };
    let removed = |n: &usize| cluster.oracle.newest.removed.contains(&cluster.nodes[*n].id());
    (0..cluster.nodes.len()).filter(removed).filter(serves).collect()
}

pub(super) fn ring_versions_agree(cluster: &Cluster) -> bool {
    let newest = cluster.oracle.rings.newest().map(|record| record.ring_version);
    cluster.member_nodes().all(|node| Some(node.ring_version) == newest)
}

/// The newest record may have been lost together with most votes. Members can then agree only on an
/// earlier one, until the operator restores the votes in `await_moved`.
pub(super) fn surviving_ring_has_spread(cluster: &Cluster) -> bool {
    let versions: BTreeSet<RingVersion> = cluster.member_nodes().map(|node| node.ring_version).collect();
    ring_versions_agree(cluster) || (versions.len() == 1 && cluster.has_lost_most_votes())
}

pub(super) fn views_agree(cluster: &Cluster) -> Result<(), String> {
    let views: Vec<_> = cluster.member_nodes().map(|node| (node.id(), node.view.clone())).collect();
    views_agree::check(&views)
}

pub(super) fn all_serve(cluster: &Cluster) -> bool {
    cluster.member_nodes().all(Node::serves)
}

/// Describes the nodes that have not recovered.
pub(super) fn not_agreed(cluster: &Cluster) -> String {
    let steps: Vec<_> =
        cluster.oracle.members().into_iter().map(|n| (n, cluster.nodes[n].ring_version.0)).collect();
    let silent: Vec<usize> =
        cluster.oracle.members().into_iter().filter(|n| !cluster.nodes[*n].serves()).collect();
    let newest = cluster.oracle.newest.ring_version.0;
    let views = views_agree(cluster).err();
    format!("nodes {silent:?} are not serving; ring versions {steps:?}, newest {newest}; {views:?}")
}

/// Checks that tombstone GC has removed every register without a live value.
pub(super) fn registers_are_collected(cluster: &Cluster) -> Result<(), String> {
    let now = Hlc::from_ms(true_wall_ms(cluster.now()));
    cluster
        .oracle
        .register_slots()
        .try_for_each(|slot| registers_make_progress::check_collected(&cluster.oracle, slot, now))
}

/// Checks that tombstone GC has removed every typed key that is absent.
pub(super) fn typed_keys_are_collected(cluster: &Cluster) -> Result<(), String> {
    let now = Hlc::from_ms(true_wall_ms(cluster.now()));
    cluster
        .oracle
        .typed_slots()
        .try_for_each(|slot| metadata_is_bounded::check_collected(&cluster.oracle, slot, now))
}
