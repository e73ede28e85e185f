//! Starts the clients of job queues, and checks the queues of the recovered cluster: beside a dead receiver,
//! after a fast clock, on nearly full disks, and once they are drained.

use super::availability::is_at_rest;
use super::ledgers::are_idle;
use crate::calls;
use crate::clients::Client;
use crate::clients::job_queues::{
    AHEAD_MS, BUSY_QUEUE, HUGE_BYTES, HUGE_QUEUE, LARGE_BYTES, QueueClient, SMALL_BYTES, TIMEOUT_US_MAX,
};
use crate::cluster::Cluster;
use crate::faults::space;
use crate::invariants::{
    elements_are_popped_once, kept_replies_end, low_space_refuses_only_growth, registers_make_progress,
};
use crate::kernel::{MS, SECOND};
use crate::oracle::job_queues::{JobQueues, QUEUES, QueueIntent, popped};
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::workloads::kept_replies;
use crate::world::World;
use anser_machine::DiskSpace;
use anser_model::types::operation::Reply;
use anser_proto::drivers::retry::OpError;

/// The client that runs the requests of the checks. It has the current SDK.
const CLIENT: usize = 1;
/// The timeout of those requests.
const TIMEOUT_US: u64 = 10 * SECOND;
/// The share of runs, per million, in which a large push meets disks that have just filled.
const LARGE_PUSHES_IN_FLIGHT: u64 = 700_000;
/// That push outweighs the outdated register of a replica that is behind, so every replica would grow.
const IN_FLIGHT_ELEMENTS: usize = 8;
/// Time limit for the gateways' requests to end, and then for the kept replies.
const END_US: u64 = 60 * SECOND;
/// The number of pushes that must fail while no majority has space.
const REFUSED_PUSHES: usize = 3;
/// The share of runs, per million, in which only a part of the disks regains its space at first.
const PARTIAL_RECOVERIES: u64 = 500_000;
/// They first wait for the last confirmations and the GC of a drained queue, whose rounds would end a report.
const AFTERMATH_US: u64 = 5 * SECOND;
/// The sync of such a disk takes this much longer, so that its replica votes last.
const LATE_VOTE_US: u64 = 50 * MS;
/// The share of runs, per million, in which a misdated attempt arrives just at its time.
const LATE_ATTEMPTS: u64 = 200_000;
/// That time, which suffices to drop a reply. The key gets a proposal after each pause.
const LATE_ATTEMPT_MS: u64 = 9_000;
const PROPOSAL_PAUSE_MS: u64 = 500;
/// The elements of one pop that drains a queue, and the greatest number of such pops.
const DRAINED_PER_POP: u64 = 100;
const DRAINING_POPS_MAX: usize = 100;

/// Makes all clients but the first work on the queues, in one of the linearizable keyspaces.
pub(super) fn assign(cluster: &mut Cluster) {
    // `--keys` may have lowered their number.
    cluster.oracle.test_new_keyspaces(cluster.profile.keys.max(QUEUES));
    let slots = &cluster.oracle.slots;
    let registers = cluster.oracle.register_slots();
    let chosen = &slots[registers.start + SimRng::new(cluster.seed, "queues").index(registers.len())];
    let first_slot = slots.iter().position(|slot| slot.keyspace == chosen.keyspace).expect("a slot");
    cluster.callers.keyspace = Some(chosen.keyspace_name.clone());
    cluster.oracle.job_queues = Some(JobQueues::new(first_slot));
    for (number, client) in cluster.clients.iter_mut().enumerate().skip(1) {
        client.registers = None;
        client.queues = Some(QueueClient::default());
        kept_replies::assign(client, number);
    }
}

/// Waits for the pops in doubt, and then for the replies of the dead receivers to end.
pub(super) fn await_receivers(world: &mut World) {
    if world.cluster.profile.has_queues {
        world.require(Invariant::PopsAreReceived, END_US, |cluster| {
            are_idle(cluster) && cluster.clients.iter().all(Client::is_idle)
        });
        world.require_ok(Invariant::KeptRepliesEnd, END_US, |cluster| {
            kept_replies_end::check(&cluster.oracle)
        });
    }
}

pub(super) fn check_queues(world: &mut World) {
    if !world.cluster.profile.has_queues || world.cluster.clients.len() <= CLIENT {
        return;
    }
    let rng = &mut SimRng::new(world.cluster.seed, "last jobs");
    // An attempt that its client has left may have a long timeout. It holds a permit of load shedding until
    // then, and a simulated coordinator may have only one.
    let _late = world.wait_for(TIMEOUT_US_MAX, is_at_rest);
    check_low_space(world, rng);
    if calls::has_huge_elements(&world.cluster) {
        check_dead_receiver(world, rng);
    }
    check_fast_clock(world, rng);
    if rng.chance(LATE_ATTEMPTS) {
        check_late_attempt(world, rng);
    }
    for queue in 0..QUEUES {
        for result in drain(world, queue) {
            let checked = registers_make_progress::check_request(&"a pop", result.as_ref().err());
            world.cluster.recorder.verify(Invariant::RegistersMakeProgress, checked);
        }
    }
    let result = elements_are_popped_once::check(&world.cluster.oracle);
    world.cluster.recorder.verify(Invariant::ElementsArePoppedOnce, result);
    await_receivers(world);
}

/// Uses the busy queue while one replica is low on space, then a majority, and then none.
fn check_low_space(world: &mut World, rng: &mut SimRng) {
    let oracle = &world.cluster.oracle;
    let mut replicas = oracle.slots[oracle.job_queues().slot(BUSY_QUEUE)].nodes.clone();
    rng.shuffle(&mut replicas);
    let majority = replicas.len() / 2 + 1;
    let minority = replicas.len() - majority;
    let low_space = space::low(rng);
    let push = |rng: &mut SimRng| QueueIntent::push(BUSY_QUEUE, &[SMALL_BYTES, 3_000, SMALL_BYTES], rng);
    let succeed = |world: &mut World, name: &str, low: usize, intent: QueueIntent| {
        let checked = low_space_refuses_only_growth::check_success(name, low, &run(world, intent));
        world.cluster.recorder.verify(Invariant::LowSpaceRefusesOnlyGrowth, checked);
    };

    // These replicas miss the next pushes, so a later pop makes them grow.
    set_space(world, &replicas[..minority], low_space);
    succeed(world, "a push", minority, push(rng));
    succeed(world, "a large push", minority, QueueIntent::push(BUSY_QUEUE, &[LARGE_BYTES], rng));
    succeed(world, "a pop", minority, QueueIntent::pop(BUSY_QUEUE, 1));
    succeed(world, "a push", minority, push(rng));

    // A push that is applied before the proposer knows of the shortage must not block the key.
    set_space(world, &replicas[..majority], low_space);
    let mut results = Vec::new();
    if rng.chance(LARGE_PUSHES_IN_FLIGHT) {
        // A disk without compaction's share has no room for it, so its proposal must be superseded.
        results.push(run(world, QueueIntent::push(BUSY_QUEUE, &[LARGE_BYTES; IN_FLIGHT_ELEMENTS], rng)));
        let with_room = if low_space.free_bytes > space::LOW_SPACE_BYTES { minority } else { 0 };
        let checked = low_space_refuses_only_growth::check_refusals(&results, with_room);
        world.cluster.recorder.verify(Invariant::LowSpaceRefusesOnlyGrowth, checked);
    }
    results.extend((0..minority + REFUSED_PUSHES).map(|_| run(world, push(rng))));
    let checked = low_space_refuses_only_growth::check_refusals(&results, minority);
    world.cluster.recorder.verify(Invariant::LowSpaceRefusesOnlyGrowth, checked);
    // Nodes with low space measure it regularly.
    set_space(world, &replicas[..majority], low_space);
    succeed(world, "a pop", majority, QueueIntent::pop(BUSY_QUEUE, 1));
    succeed(world, "a move", majority, QueueIntent { is_move: true, ..push(rng) });
    let large_move = QueueIntent { is_move: true, ..QueueIntent::push(BUSY_QUEUE, &[LARGE_BYTES], rng) };
    if low_space.free_bytes > space::LOW_SPACE_BYTES {
        succeed(world, "a large move", majority, large_move);
    } else {
        let checked = low_space_refuses_only_growth::check_refusals(&[run(world, large_move)], 0);
        world.cluster.recorder.verify(Invariant::LowSpaceRefusesOnlyGrowth, checked);
    }
    for result in drain(world, BUSY_QUEUE) {
        let checked = low_space_refuses_only_growth::check_success("a pop", majority, &result);
        world.cluster.recorder.verify(Invariant::LowSpaceRefusesOnlyGrowth, checked);
    }

    // A proposer trusts a report for a second.
    let old_report_us = SECOND + 100 * MS;
    if rng.chance(PARTIAL_RECOVERIES) {
        let recovered = &replicas[minority..majority];
        let delay_syncs = |world: &mut World, delay_us| {
            recovered.iter().for_each(|n| world.cluster.nodes[*n].disk.sync_delay_us = delay_us);
        };
        world.run_for(AFTERMATH_US);
        set_space(world, recovered, DiskSpace::default());
        world.run_for(old_report_us);
        delay_syncs(world, LATE_VOTE_US);
        succeed(world, "a push after an old report", minority, push(rng));
        delay_syncs(world, 0);
    }
    set_space(world, &replicas, DiskSpace::default());
    world.run_for(old_report_us);
    succeed(world, "a push", 0, push(rng));
}

/// A receiver dies with a full share. The next pop must not wait until its reply is dropped.
fn check_dead_receiver(world: &mut World, rng: &mut SimRng) {
    drain(world, HUGE_QUEUE);
    let push = QueueIntent::push(HUGE_QUEUE, &[HUGE_BYTES, SMALL_BYTES], rng);
    let last_pop = QueueIntent { is_abandoned: true, ..QueueIntent::pop(HUGE_QUEUE, 1) };
    let result = run(world, push).and_then(|_| run(world, last_pop));
    let result = result.and_then(|_| run_within_own_timeout(world, QueueIntent::pop(HUGE_QUEUE, 1)));
    let checked =
        registers_make_progress::check_request(&"a pop beside a dead receiver", result.as_ref().err());
    world.cluster.recorder.verify(Invariant::DeadReceiversStallNothing, checked);
}

/// A pop is in doubt, and its first timestamp is in the future. Neither it nor the next pop may wait for that
/// time, although its reply may fill its receiver's share.
fn check_fast_clock(world: &mut World, rng: &mut SimRng) {
    drain(world, HUGE_QUEUE);
    let bytes = if calls::has_huge_elements(&world.cluster) { HUGE_BYTES } else { SMALL_BYTES };
    let push = QueueIntent::push(HUGE_QUEUE, &[bytes, SMALL_BYTES], rng);
    let ahead_ms = AHEAD_MS[rng.index(AHEAD_MS.len())];
    let misdated = QueueIntent { ahead_ms, ..QueueIntent::pop(HUGE_QUEUE, 1) };
    let result = run(world, push).and_then(|_| run(world, misdated));
    let result = result.and_then(|_| run_within_own_timeout(world, QueueIntent::pop(HUGE_QUEUE, 1)));
    let checked = registers_make_progress::check_request(&"a pop after a fast clock", result.as_ref().err());
    world.cluster.recorder.verify(Invariant::RegistersMakeProgress, checked);
}

/// The first attempt of a pop is dated in the future, and stays in transit until then. A retry has popped
/// long before. `requests_apply_once` fails if the first attempt pops too.
fn check_late_attempt(world: &mut World, rng: &mut SimRng) {
    let push = |rng: &mut SimRng| QueueIntent::push(HUGE_QUEUE, &[SMALL_BYTES], rng);
    let pop = QueueIntent::pop(HUGE_QUEUE, 1);
    let mut intents =
        vec![push(rng), QueueIntent { ahead_ms: LATE_ATTEMPT_MS, delay_us: LATE_ATTEMPT_MS * MS, ..pop }];
    intents.extend((0..LATE_ATTEMPT_MS / PROPOSAL_PAUSE_MS).map(|_| push(rng)));
    for intent in intents {
        let checked = registers_make_progress::check_request(
            &"a request beside a late attempt",
            run(world, intent).as_ref().err(),
        );
        world.cluster.recorder.verify(Invariant::RegistersMakeProgress, checked);
        world.run_for(PROPOSAL_PAUSE_MS * MS);
    }
}

fn set_space(world: &mut World, nodes: &[usize], disk_space: DiskSpace) {
    for n in nodes {
        space::publish(&mut world.cluster, *n, disk_space);
    }
}

/// Pops until a queue is empty or a pop fails, and returns all results.
fn drain(world: &mut World, queue: usize) -> Vec<Result<Vec<Reply>, OpError>> {
    let mut results = Vec::new();
    for _ in 0..DRAINING_POPS_MAX {
        let result = run(world, QueueIntent::pop(queue, DRAINED_PER_POP));
        let has_elements = result.as_ref().is_ok_and(|replies| !popped(replies).is_empty());
        results.push(result);
        if !has_elements {
            break;
        }
    }
    results
}

/// Runs one request with a generous timeout.
fn run(world: &mut World, intent: QueueIntent) -> Result<Vec<Reply>, OpError> {
    run_within_own_timeout(world, QueueIntent { timeout_us: TIMEOUT_US, ..intent })
}

/// Runs one request: a move at a gateway, and any other at a client. After a violation, it has no replies.
fn run_within_own_timeout(world: &mut World, intent: QueueIntent) -> Result<Vec<Reply>, OpError> {
    let cluster = &mut world.cluster;
    cluster.oracle.job_queues_mut().last_result = None;
    if intent.is_move {
        let n = cluster.oracle.staying_members()[0];
        let keys = calls::queue_keys(cluster);
        calls::run(cluster, n, |process| process.work_on(&keys, vec![vec![intent]]));
    } else {
        cluster.clients[CLIENT].queues.as_mut().expect("a client of queues").script = Some(intent);
        // A client that is confirming replies continues with its script by itself.
        if cluster.clients[CLIENT].delivery.is_none() {
            world.begin(CLIENT);
        }
    }
    world.require(Invariant::RegistersMakeProgress, END_US, |cluster| {
        cluster.oracle.job_queues().last_result.is_some()
    });
    world.cluster.oracle.job_queues_mut().last_result.take().unwrap_or(Ok(Vec::new()))
}
