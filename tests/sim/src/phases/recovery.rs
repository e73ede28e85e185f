//! Ends the faults, and requires the cluster to recover within bounded time.
//!
//! I-16: while a majority of the voters and of each replica set is up, every replica set reaches its target
//! placement. The simulator checks it as `moves_complete`, once all faults have ended.

use super::conditions::{self, CONVERGENCE_US};
use super::job_queues;
use crate::clients::{Client, TransactionProgram};
use crate::cluster::Cluster;
use crate::invariants::{removed_nodes_stay_out, stale_directories_are_detected, transactions_finish};
use crate::kernel::{MS, SECOND, true_wall_ms};
use crate::observers::merkle;
use crate::operator;
use crate::oracle::{Cause, DirectoryState};
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::world::World;
use anser_model::PartitionId;
use anser_model::ring::{Keyspace, MemberState};

/// Time limit for membership views to agree after the faults end.
pub(super) const AGREEMENT_US: u64 = 40 * SECOND;
/// Time limit for all nodes to adopt the newest protocol version. A save to a full disk is retried after a
/// minute.
const UPGRADE_US: u64 = 70 * SECOND;
/// Time limit for rebuilds. Two lost replicas of one partition stop waiting for each other only after 90 s.
const REBUILD_US: u64 = 130 * SECOND;
/// Time limit for rebalancing. It allows for a transfer that gives up on a silent source and uses other
/// replicas.
const MOVES_US: u64 = 130 * SECOND;
/// Interval at which the operator checks for unrecoverable losses.
const ACCEPTANCE_US: u64 = 2 * SECOND;
/// Time limit for correcting a skewed clock, and the number of members that this requires.
const CLOCKS_US: u64 = 15 * SECOND;
const CLOCKS_MIN: usize = 3;
const HOUR_MS: i64 = 3_600_000;
/// Time limit for hinted handoff after the last write.
const HANDOFF_US: u64 = 30 * SECOND;
/// The same limit over a slow link.
const SLOW_CONVERGENCE_US: u64 = 180 * SECOND;
/// Time limit for tombstone GC after convergence.
const GC_US: u64 = 60 * SECOND;

pub(super) fn recover(world: &mut World) {
    world.cluster.recorder.log(|| "the faults are over".to_owned());
    world.faults.heal(&mut world.cluster);
    // As an operator would, restart stopped nodes, and replace the disks of those that stop again.
    world.run_for(3 * SECOND);
    for n in 0..world.cluster.nodes.len() {
        world.cluster.restart_if_stopped(n);
    }
    world.run_for(SECOND);
    replace_stopped(world);
    operator::introduce_all(&mut world.cluster);
    let agreed = world.wait_for(AGREEMENT_US, |cluster| {
        conditions::views_agree(cluster).is_ok()
            && conditions::all_serve(cluster)
            && conditions::surviving_ring_has_spread(cluster)
    });
    let agreed = agreed.map_err(|late| format!("{late}: {}", conditions::not_agreed(&world.cluster)));
    world.cluster.recorder.verify(Invariant::ViewsAgree, agreed);
    await_stale_detection(world);
    await_rebuilt(world);
    await_scrub(world);
    replace_corrupt(world);
    await_moved(world);
    await_removed_nodes(world);
    world.require(Invariant::UpgradesComplete, UPGRADE_US, conditions::all_are_upgraded);
    if world.cluster.profile.samples_clocks() {
        world.require_ok(Invariant::ClientClocksAreCorrected, CLOCKS_US, conditions::client_clocks_are_right);
    }
    skew_clock(world);
    converge(world);
}

pub(super) fn await_removed_nodes(world: &mut World) {
    world.require_ok(Invariant::RemovedNodesStayOut, AGREEMENT_US, |cluster| {
        removed_nodes_stay_out::check_end(&conditions::removed_that_serve(cluster))
    });
}

/// Stops the clients, and requires the replicas to converge and to collect their tombstones.
pub(super) fn converge(world: &mut World) {
    abandon_transaction(&mut world.cluster);
    // The watches continue, since they must not hinder convergence or tombstone GC.
    let readers = world.cluster.readers.iter_mut().filter(|reader| reader.watch.is_none());
    for client in world.cluster.clients.iter_mut().chain(readers) {
        client.stopping = true;
    }
    job_queues::await_receivers(world);
    world.require(Invariant::HealedClusterIsAvailable, 10 * SECOND, |cluster| {
        cluster.clients.iter().all(Client::is_idle)
    });
    merkle::check_trees(&mut world.cluster.view());
    converge_over_slow_link(world);
    world.require_ok(Invariant::HintsAreDelivered, HANDOFF_US, conditions::hints_are_delivered);
    world.require_ok(Invariant::ReplicasConverge, CONVERGENCE_US, conditions::replicas_agree);
    if world.cluster.profile.has_gc {
        world.require_ok(Invariant::TombstonesAreCollected, GC_US, conditions::tombstones_are_collected);
        if world.cluster.profile.has_transactions {
            world.require_ok(Invariant::TransactionsFinish, GC_US, |cluster| {
                transactions_finish::check_replicas(&cluster.oracle, true_wall_ms(cluster.now()))
            });
        }
        if world.cluster.profile.has_registers {
            world.require_ok(Invariant::RegistersMakeProgress, GC_US, conditions::registers_are_collected);
        }
        if world.cluster.profile.has_types {
            world.require_ok(Invariant::MetadataIsBounded, GC_US, conditions::typed_keys_are_collected);
        }
    }
}

/// Gives a client that is about to stop one more transaction, whose intents it will leave behind.
fn abandon_transaction(cluster: &mut Cluster) {
    if let Some(client) = cluster.clients.get_mut(1)
        && cluster.profile.has_transactions
    {
        let reads = vec![cluster.oracle.register_slots().take(cluster.profile.keys.min(2)).collect()];
        client.program =
            Some(TransactionProgram { reads, writes: Vec::new(), timeout_us: SECOND, must_succeed: false });
    }
}

/// Replicas must converge while the link is still slow. The final requests need it at full speed.
fn converge_over_slow_link(world: &mut World) {
    if world.cluster.wan.is_slow {
        world.require_ok(Invariant::ReplicasConverge, SLOW_CONVERGENCE_US, conditions::replicas_agree);
        world.cluster.wan.is_slow = false;
    }
}

/// Makes one node's system clock jump by an hour, and checks that the node's time stays right.
fn skew_clock(world: &mut World) {
    world.require_ok(Invariant::ClocksAreCorrected, CLOCKS_US, conditions::clocks_are_right);
    let members = world.cluster.oracle.members();
    let n = members[SimRng::new(world.cluster.seed, "clock").index(members.len())];
    world.cluster.nodes[n].wall_offset_ms =
        if world.cluster.seed.is_multiple_of(2) { HOUR_MS } else { -HOUR_MS };
    // A timeout is the expected result.
    let _ = world.wait_for(SECOND, |cluster| conditions::clocks_are_right(cluster).is_err());
    world
        .cluster
        .recorder
        .verify(Invariant::ClocksAreCorrected, conditions::clocks_are_right(&world.cluster));
    // Two members have no majority that could correct a lasting error.
    let leaving =
        world.cluster.oracle.newest.roster.iter().filter(|entry| entry.state == MemberState::Leaving);
    if world.cluster.oracle.members().len() < CLOCKS_MIN + leaving.count() {
        return world.cluster.nodes[n].repair_clock();
    }
    // A leaving node may be removed meanwhile, and then has no peers to ask.
    let refuted = world.wait_for(CLOCKS_US, |cluster| {
        cluster.nodes[n].clocks.jumped_at.is_none() || !cluster.oracle.members().contains(&n)
    });
    let refuted = refuted.and_then(|()| conditions::clocks_are_right(&world.cluster));
    world.cluster.recorder.verify(Invariant::ClocksAreCorrected, refuted);
}

fn await_stale_detection(world: &mut World) {
    world.require_ok(Invariant::StaleDirectoriesAreDetected, AGREEMENT_US, |cluster| {
        let stale: Vec<usize> =
            cluster.oracle.members().into_iter().filter(|n| cluster.nodes[*n].is_stale).collect();
        stale_directories_are_detected::check_end(&stale)
    });
}

fn await_rebuilt(world: &mut World) {
    let end = world.cluster.now() + REBUILD_US;
    let mut rebuilt = world.wait_for(ACCEPTANCE_US, conditions::all_are_rebuilt);
    while rebuilt.is_err() && world.cluster.now() < end && world.cluster.recorder.violation().is_none() {
        operator::accept_losses(&mut world.cluster);
        operator::restore_votes(&mut world.cluster);
        rebuilt = world.wait_for(ACCEPTANCE_US, conditions::all_are_rebuilt);
    }
    let rebuilt = rebuilt.map_err(|_| {
        format!("not within {} s: {}", REBUILD_US / SECOND, conditions::not_rebuilt(&world.cluster))
    });
    world.cluster.recorder.verify(Invariant::LostReplicasAreRebuilt, rebuilt);
}

fn await_moved(world: &mut World) {
    let have_moved = |cluster: &Cluster| {
        cluster.oracle.newest.target.is_none() && conditions::ring_versions_agree(cluster)
    };
    let end = world.cluster.now() + MOVES_US;
    let mut moved = world.wait_for(ACCEPTANCE_US, have_moved);
    while moved.is_err() && world.cluster.now() < end && world.cluster.recorder.violation().is_none() {
        operator::restore_votes(&mut world.cluster);
        moved = world.wait_for(ACCEPTANCE_US, have_moved);
    }
    let moved = moved.map_err(|_| {
        format!("not within {} s: {}", MOVES_US / SECOND, conditions::not_moved(&world.cluster))
    });
    world.cluster.recorder.verify(Invariant::MovesComplete, moved);
}

/// Replaces the disk of each node on which corruption of a sole replica keeps a shard from starting.
fn replace_stopped(world: &mut World) {
    world.cluster.refresh_directories();
    for n in world.cluster.oracle.members() {
        if world.cluster.nodes[n].has_stopped_shard()
            && world.cluster.oracle.directories[n] == DirectoryState::Corrupt
        {
            replace_disk(world, n);
        }
    }
}

/// Requires the nodes to find and repair the damage in their tables, unless it may lie in a sole replica.
fn await_scrub(world: &mut World) {
    world.require_ok(Invariant::HealingCompletes, REBUILD_US, |cluster| {
        let record = &cluster.oracle.newest;
        let is_sole =
            |keyspace: &Keyspace| record.placement.replicas(&keyspace.replicas, PartitionId(0)).count() == 1;
        let has_sole_replicas = cluster.oracle.may_have_sole_replicas || record.keyspaces.iter().any(is_sole);
        match cluster.gaps().iter().find(|gap| matches!(gap.cause, Cause::Damage | Cause::Hole)) {
            Some(gap) if !has_sole_replicas => Err(format!("{gap:?} remains")),
            Some(_) | None => Ok(()),
        }
    });
    await_rebuilt(world);
}

/// Replaces each disk with corruption that only a restart would find, and waits for the rebuild.
fn replace_corrupt(world: &mut World) {
    world.cluster.refresh_directories();
    for n in 0..world.cluster.nodes.len() {
        if world.cluster.oracle.directories[n] == DirectoryState::Corrupt
            && world.cluster.recorder.violation().is_none()
        {
            replace_disk(world, n);
            await_rebuilt(world);
        }
    }
}

fn replace_disk(world: &mut World, n: usize) {
    world.cluster.kill(n, false);
    world.cluster.start_empty(n, MS);
    world.run_for(SECOND);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::phases::init;
    use crate::{Options, profile};
    use anser_model::DirectoryId;
    use anser_model::ring::Record;
    use std::sync::Arc;

    #[test]
    fn operator_restores_the_votes_after_the_sole_voter_lost_the_newest_ring_record() {
        let mut world = World::new(1, profile("calm").expect("a known profile"), Options::default());
        init::init_cluster(&mut world);
        let cluster = &mut world.cluster;
        let mut record = Record::clone(&cluster.oracle.newest);
        record.ring_version = record.ring_version.next();
        record.voters = vec![cluster.nodes[0].entry.member];
        cluster.oracle.newest = cluster.oracle.rings.adopt(&Arc::new(record));
        assert!(!conditions::surviving_ring_has_spread(cluster));

        // The voter has rejoined with a new directory, and adopted the earlier record of its peers.
        cluster.nodes[0].entry.member.folder = DirectoryId([1; 16]);
        assert!(conditions::surviving_ring_has_spread(cluster));
        operator::restore_votes(cluster);
        assert_eq!(cluster.oracle.rings.asked, 1);
    }
}
