//! The last phases: every key of the healed cluster must be available, and its final state correct.

use super::HEALED_TIMEOUT_US;
use super::conditions::{self, CONVERGENCE_US};
use crate::actor::Actor;
use crate::clients::{
    Client, ContextKind, Intent, OpKind, RegisterIntent, TransactionProgram, TypedIntent, availability_probe,
    job_queues, put, unique_value,
};
use crate::cluster::Cluster;
use crate::invariants::{
    acked_write_survives, no_leaked_requests, replicas_agree, transactions_finish, updates_survive,
};
use crate::kernel::{MS, SECOND};
use crate::observers::merkle;
use crate::recorder::Invariant;
use crate::workloads::history;
use crate::world::World;
use anser_model::Level;
use anser_model::types::operation::{Command, Condition, Expiry};

/// Time limit for a request between nodes to be answered or to expire.
const IDLE_US: u64 = 12 * SECOND;
/// The number of contending transactions and of their keys, and the time limit for all to commit.
const CONTENDERS: usize = 3;
const CONTENTION_US: u64 = 20 * SECOND;

/// Reads every key at level all, which repairs its replicas, and checks that they agree. Then writes
/// every key, retrying as if the first reply were lost, and reads it again.
pub(super) fn check_availability(world: &mut World) {
    let slots = world.cluster.oracle.plain_slots();
    let gets: Vec<Intent> = slots.map(get_of_all).collect();
    let put = |get: Intent| Intent {
        kind: OpKind::Put(ContextKind::Token),
        level: None,
        drop_first_ack: true,
        ..get
    };
    do_all(world, gets.clone());
    check_replicas(world);
    do_all(world, gets.into_iter().flat_map(|get| [put(get), get]).collect());
    check_registers_available(world);
    if world.cluster.profile.has_transactions {
        check_transactions_available(world);
    }
    check_types_available(world);
}

pub(crate) fn get_of_all(slot: usize) -> Intent {
    Intent {
        slot,
        kind: OpKind::Get,
        level: Some(Level::All),
        timeout_us: HEALED_TIMEOUT_US,
        must_succeed: true,
        single_attempt: false,
        drop_first_ack: false,
    }
}

/// Runs operations on client 0 within a time limit, then waits for the last read repairs.
pub(crate) fn do_all(world: &mut World, intents: Vec<Intent>) {
    let bound = 2 * HEALED_TIMEOUT_US * (intents.len() as u64 + 1);
    world.cluster.clients[0].script.extend(intents);
    world.begin(0);
    world.require(Invariant::HealedClusterIsAvailable, bound, |cluster| cluster.clients[0].is_idle());
    world.run_for(SECOND);
}

/// Reads every register, writes it with a retry as if the first reply were lost, and reads it again.
fn check_registers_available(world: &mut World) {
    let slots = world.cluster.oracle.register_slots();
    let events = world.cluster.oracle.registers.history.len();
    let script = slots.flat_map(|slot| {
        let write = put(unique_value(events + slot), Expiry::Never, Condition::None);
        [Command::Get, write, Command::Get].map(|command| RegisterIntent {
            must_succeed: true,
            lost_reply_us: (!command.is_read()).then_some(MS),
            ..RegisterIntent::new(slot, command, HEALED_TIMEOUT_US)
        })
    });
    do_all_on_registers(world, script.collect());
}

/// Runs operations on the first client of registers, if there is one, within a time limit.
pub(super) fn do_all_on_registers(world: &mut World, script: Vec<RegisterIntent>) {
    let Some(c) = world.cluster.clients.iter().position(|client| client.registers.is_some()) else { return };
    let client = world.cluster.clients[c].registers.as_mut().expect("a client of registers");
    client.script.extend(script);
    let bound = HEALED_TIMEOUT_US * (client.script.len() as u64 + 1);
    world.begin(c);
    world.require(Invariant::RegistersMakeProgress, bound, |cluster| cluster.clients[c].is_idle());
}

/// Has several clients change the same keys at once, each locking them in another order.
fn check_transactions_available(world: &mut World) {
    let oracle = &world.cluster.oracle;
    let keyspace = oracle.slots[oracle.register_slots().start].keyspace;
    let slots = oracle.register_slots().filter(|slot| oracle.slots[*slot].keyspace == keyspace);
    let mut slots: Vec<usize> = slots.take(CONTENDERS).collect();
    for c in (1..world.cluster.clients.len()).take(CONTENDERS) {
        slots.rotate_left(1);
        world.cluster.clients[c].program = Some(TransactionProgram {
            reads: slots.iter().map(|slot| vec![*slot]).collect(),
            writes: slots.clone(),
            timeout_us: CONTENTION_US,
            must_succeed: true,
        });
        world.begin(c);
    }
    world.require(Invariant::TransactionsFinish, CONTENTION_US, |cluster| {
        cluster.clients.iter().all(Client::is_idle)
    });
    world.require_ok(Invariant::TransactionsFinish, CONVERGENCE_US, |cluster| {
        transactions_finish::check_replicas(&cluster.oracle, u64::MAX)
    });
}

/// Updates and reads every typed key.
fn check_types_available(world: &mut World) {
    let Some(c) = world.cluster.clients.iter().position(|client| client.typed.is_some()) else { return };
    let intents = world.cluster.oracle.typed_slots().flat_map(|slot| {
        availability_probe().map(|commands| TypedIntent {
            must_succeed: true,
            ..TypedIntent::new(slot, commands, HEALED_TIMEOUT_US)
        })
    });
    let client = world.cluster.clients[c].typed.as_mut().expect("a client of typed keys");
    client.script.extend(intents);
    let bound = HEALED_TIMEOUT_US * (client.script.len() as u64 + 1);
    world.begin(c);
    world.require(Invariant::HealedClusterIsAvailable, bound, |cluster| cluster.clients[c].is_idle());
    world.run_for(SECOND);
}

fn check_replicas(world: &mut World) {
    if world.cluster.profile.has_gc {
        // Replicas collect a tombstone at different times, and a rival proposer may still be in its round.
        let _late = world.wait_for(CONVERGENCE_US, |cluster| {
            conditions::replicas_agree(cluster).is_ok() && conditions::all_states_are_durable(cluster)
        });
    }
    for slot in 0..world.cluster.oracle.slots.len() {
        world
            .cluster
            .recorder
            .verify(Invariant::ReplicasAgree, replicas_agree::check(&world.cluster.oracle, slot));
    }
    merkle::check_trees(&mut world.cluster.view());
    merkle::compare_roots(&mut world.cluster.view());
}

pub(super) fn check_final_state(world: &mut World) {
    history::check(&world.cluster.oracle, &mut world.cluster.recorder);
    for slot in 0..world.cluster.oracle.slots.len() {
        let Cluster { oracle, recorder, .. } = &mut world.cluster;
        let merged = oracle.merged(slot);
        if oracle.slots[slot].is_typed {
            recorder.verify(Invariant::UpdatesSurvive, updates_survive::check_end(oracle, slot, &merged));
        } else {
            recorder
                .verify(Invariant::AckedWriteSurvives, acked_write_survives::check(oracle, slot, &merged));
        }
    }
    check_replicas(world);
    // Anti-entropy keeps sending requests. Only a leaked one outlasts this wait. A client of job queues may
    // have left an attempt that has a long timeout.
    let idle_us = if world.cluster.profile.has_queues { job_queues::TIMEOUT_US_MAX } else { IDLE_US };
    let _late = world.wait_for(idle_us, is_at_rest);
    for n in 0..world.cluster.nodes.len() {
        let now = world.cluster.nodes[n].tick(world.cluster.now());
        for actor in 0..world.cluster.nodes[n].hosts.len() {
            let host = &mut world.cluster.nodes[n].hosts[actor];
            host.expire(now);
            let operations = match &host.actor {
                Some(Actor::Coordinator(machine)) => machine.inflight(),
                _ => 0,
            };
            let result =
                no_leaked_requests::check(&format!("actor {actor} of node {n}"), operations, host.requests());
            world.cluster.recorder.verify(Invariant::NoLeakedRequests, result);
        }
    }
}

/// Whether no actor has an unanswered request.
pub(super) fn is_at_rest(cluster: &Cluster) -> bool {
    cluster.nodes.iter().flat_map(|node| &node.hosts).all(|host| host.requests() == 0)
}
