//! The end of an unattended run: the cluster must heal by itself, as far as the faults have left it sources.
//!
//! Deliberately absent: the restart of a node that has stopped, and every operator command but the one that
//! the alert of a held removal names.

use super::availability::{self, get_of_all};
use super::recovery::{self, AGREEMENT_US};
use super::{HEALED_TIMEOUT_US, conditions};
use crate::clients::{Client, Intent, RegisterIntent};
use crate::cluster::Cluster;
use crate::invariants::{acked_write_survives, healing_completes};
use crate::kernel::{MS, SECOND};
use crate::node::Presence;
use crate::operator;
use crate::oracle::Cause;
use crate::recorder::{Invariant, Situation};
use crate::setup::REMOVE_AFTER_MS;
use crate::workloads::history;
use crate::world::World;
use anser_model::ring::{Change, MemberChange, MemberChanges};
use anser_model::types::operation::Command;
use anser_model::{KeyState, Level};

/// Time limit for healing. Gaps that overlap wait 90 s for each other, and a move may follow.
const HEALING_US: u64 = 240 * SECOND;
/// The interval at which missing machines are started.
const JOIN_US: u64 = SECOND;

/// Ends the faults, and requires the cluster to heal.
pub(super) fn heal(world: &mut World) {
    world.cluster.recorder.log(|| "the faults are over".to_owned());
    world.faults.heal(&mut world.cluster);
    await_joins(world, Invariant::ViewsAgree, AGREEMENT_US, |cluster| {
        let is_agreed = conditions::views_agree(cluster).is_ok()
            && conditions::all_serve(cluster)
            && conditions::ring_versions_agree(cluster);
        is_agreed.then_some(()).ok_or_else(|| conditions::not_agreed(cluster))
    });
    for client in world.cluster.clients.iter_mut().chain(&mut world.cluster.readers) {
        client.stopping = true;
    }
    world.require(Invariant::HealedClusterIsAvailable, 10 * SECOND, |cluster| {
        cluster.clients.iter().all(Client::is_idle)
    });
    read_intact_keys(world);
    await_joins(world, Invariant::HealingCompletes, HEALING_US, is_healed);
}

/// Whether a gap is left that only an operator can close.
pub(super) fn is_stuck(cluster: &Cluster) -> bool {
    cluster.gaps().iter().any(|gap| gap.cause != Cause::ObsoleteDamage)
}

/// Checks a cluster that waits for its operator: it must serve the other keys, and have lost no write.
pub(super) fn check_stuck(world: &mut World) {
    world.cluster.recorder.sometimes(Situation::HealingStuck);
    read_intact_keys(world);
    let gaps = world.cluster.gaps();
    let Cluster { oracle, recorder, .. } = &mut world.cluster;
    history::check(oracle, recorder);
    for slot in oracle.plain_slots() {
        if oracle.has_intact_quorum(slot, &gaps) {
            // Hints are not delivered to every replica yet.
            let mut merged = KeyState::default();
            oracle.members().into_iter().for_each(|n| _ = merged.merge(oracle.stores[n].durable(slot)));
            recorder
                .verify(Invariant::AckedWriteSurvives, acked_write_survives::check(oracle, slot, &merged));
        }
    }
}

/// Requires the removal of the dead members outside the guard, and the convergence that it allows.
pub(super) fn converge(world: &mut World) {
    let cluster = &mut world.cluster;
    // A run without removal has shown that healing does not depend on it. Now the setting changes.
    for n in 0..cluster.nodes.len() {
        if cluster.nodes[n].bounds.remove_after_ms.is_none() {
            cluster.nodes[n].bounds.remove_after_ms = Some(REMOVE_AFTER_MS);
            cluster.restart(n, 10 * MS);
        }
    }
    await_joins(world, Invariant::HealingCompletes, AGREEMENT_US, only_guarded_members_remain);
    remove_guarded_members(world);
    await_joins(world, Invariant::HealingCompletes, AGREEMENT_US, |cluster| {
        if let Some(n) = dead_members(cluster).first() {
            return Err(format!("the dead node {n} is still a member"));
        }
        conditions::views_agree(cluster)?;
        conditions::all_serve(cluster).then_some(()).ok_or_else(|| conditions::not_agreed(cluster))?;
        is_healed(cluster)
    });
    recovery::await_removed_nodes(world);
    recovery::converge(world);
}

fn dead_members(cluster: &Cluster) -> Vec<usize> {
    let is_gone = |n: &usize| cluster.nodes[*n].presence == Presence::Gone;
    cluster.oracle.members().into_iter().filter(is_gone).collect()
}

/// Every live member must have confirmed. A dead one may remain only if it has raised an alert, and could
/// have met a quorum with nodes that were dead or wiped before they confirmed.
fn only_guarded_members_remain(cluster: &Cluster) -> Result<(), String> {
    let record = &cluster.oracle.newest;
    let dead = dead_members(cluster);
    for n in cluster.oracle.members() {
        let node = &cluster.nodes[n];
        if !dead.contains(&n) {
            if record.confirmations.awaited_from(&node.entry.member).is_some() {
                return Err(format!("node {n} has not confirmed"));
            }
        } else if record.held_removal(&node.id(), |_| false).is_none() {
            return Err(format!("the dead node {n} is outside the guard, but still a member"));
        } else if !cluster.oracle.attrition.alerted.contains(&n) {
            return Err(format!("the removal of node {n} is held, but raises no alert"));
        }
    }
    Ok(())
}

/// Acts on the alerts, since tombstone GC waits for the dead members.
fn remove_guarded_members(world: &mut World) {
    let end = world.cluster.now() + AGREEMENT_US;
    while world.cluster.now() < end && world.cluster.recorder.violation().is_none() {
        let cluster = &mut world.cluster;
        let dead = dead_members(cluster);
        if dead.is_empty() {
            return;
        }
        let Some(at) = cluster.oracle.members().into_iter().find(|n| cluster.nodes[*n].up) else { return };
        let changes = dead.iter().map(|n| (cluster.nodes[*n].entry.name.clone(), MemberChange::RemoveDead));
        let changes = MemberChanges { changes: changes.collect(), since: None, fewer_replicas: false };
        operator::request_change(cluster, at, JOIN_US / MS, Change::Members(changes));
        world.run_for(JOIN_US);
    }
}

fn is_healed(cluster: &Cluster) -> Result<(), String> {
    if cluster.oracle.newest.maintenance.is_some() {
        return Err("the maintenance window has not ended".to_owned());
    }
    let gaps = cluster.gaps();
    healing_completes::check(&cluster.oracle, &cluster.nodes, &gaps)?;
    if gaps.iter().any(|gap| gap.cause != Cause::ObsoleteDamage) {
        return Ok(());
    }
    if cluster.oracle.newest.target.is_some() || !conditions::ring_versions_agree(cluster) {
        return Err(format!("the ring has not settled: {}", conditions::not_moved(cluster)));
    }
    if operator::is_joining(cluster) {
        return Err("a new machine has not joined".to_owned());
    }
    conditions::all_are_rebuilt(cluster).then_some(()).ok_or_else(|| conditions::not_rebuilt(cluster))
}

/// Like [`World::require_ok`], while new machines join wherever too few are left.
fn await_joins(
    world: &mut World,
    invariant: Invariant,
    within: u64,
    check: impl Fn(&Cluster) -> Result<(), String>,
) {
    let end = world.cluster.now() + within;
    while world.cluster.now() < end && world.cluster.recorder.violation().is_none() {
        operator::start_machines(&mut world.cluster, false);
        if world.wait_for(JOIN_US, |cluster| check(cluster).is_ok()).is_ok() {
            break;
        }
    }
    let result = check(&world.cluster).map_err(|why| format!("not within {} s: {why}", within / SECOND));
    world.cluster.recorder.verify(invariant, result);
}

/// Reads every key that lies outside the gaps of a quorum. Each read must succeed.
fn read_intact_keys(world: &mut World) {
    let gaps = world.cluster.gaps();
    let oracle = &world.cluster.oracle;
    let is_intact = |slot: &usize| oracle.has_intact_quorum(*slot, &gaps);
    let get = |slot| Intent { level: Some(Level::Quorum), ..get_of_all(slot) };
    let gets: Vec<Intent> = oracle.plain_slots().filter(is_intact).map(get).collect();
    let read = |slot| RegisterIntent {
        must_succeed: true,
        ..RegisterIntent::new(slot, Command::Get, HEALED_TIMEOUT_US)
    };
    let reads: Vec<RegisterIntent> = oracle.register_slots().filter(is_intact).map(read).collect();
    world.cluster.recorder.sometimes_if(Situation::ReadBesideGap, !gaps.is_empty());
    availability::do_all(world, gets);
    availability::do_all_on_registers(world, reads);
}
