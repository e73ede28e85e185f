//! Connects the [callers](crate::callers) to their nodes: starts random calls, and passes on requests,
//! replies and timers.

use crate::actor::Mail;
use crate::callers::{BatonCall, CallProgram, Process};
use crate::clients::job_queues::{HUGE_BYTES, HUGE_QUEUE, SMALL_BYTES};
use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::observers::job_queues::observe_ending;
use crate::observers::observe_failure;
use crate::operator::OPERATOR;
use crate::oracle::job_queues::{QUEUES, QueueIntent};
use crate::oracle::ledgers::LEDGERS;
use crate::rng::SimRng;
use anser_model::{Key, RingVersion};
use anser_proto::{Address, Body, Envelope, OpId, Role, Version};
use std::rc::Rc;

/// The session number of a node's calls.
pub(crate) const CALLS: u32 = OPERATOR - 2;
/// The mean time between two turns of a gateway, in each of which it gets some calls.
const TURN_US: u64 = 220 * MS;
const CALLS_PER_TURN_MAX: u64 = 4;
/// Most further calls of a turn, which use the keys that expire.
const SCRIPTS_PER_TURN_MAX: u64 = 2;
/// The range of the time for which a call may wait.
const PATIENCE_US: (u64, u64) = (300 * MS, 4 * SECOND);
/// All calls turn to another ledger at this interval.
const FOCUS_US: u64 = 1500 * MS;
/// One in this many runs also has a call on the baton in each turn.
const BATON_RUNS_ONE_IN: u64 = 3;
/// A gateway with this many tasks gets no further requests on job queues, as if all its workers were waiting.
const WORKERS_MAX: usize = 4;
/// One in this many runs has elements that fill a receiver's share. Their proposals are slow to simulate.
const HUGE_RUNS_ONE_IN: u64 = 4;
/// Probability, per million, that a turn in such a run pushes and pops one.
const HUGE_TURNS: u64 = 12_000;
/// Probability, per million, that a push of a gateway is marked as a move.
const MOVES: u64 = 150_000;

/// Starts some calls at a node, and schedules its next turn, until the faults end.
pub(crate) fn take_turn(cluster: &mut Cluster, n: usize) {
    if cluster.is_healed {
        return;
    }
    let mut rng = SimRng::new(cluster.callers.rng.u64(), "turn");
    cluster.schedule.after(rng.wait(TURN_US), Job::Calls(n));
    let node = &cluster.nodes[n];
    if !node.up || node.paused {
        return;
    }
    if cluster.profile.has_queues {
        return work_on_queues(cluster, n, &mut rng);
    }
    let hot = (cluster.now() / FOCUS_US) as usize % LEDGERS;
    if cluster.profile.has_streams {
        return run(cluster, n, |process| {
            for _ in 0..rng.between(1, CALLS_PER_TURN_MAX) {
                let program = process.draw_on_streams(hot, &mut rng);
                process.submit(program, rng.between(PATIENCE_US.0, PATIENCE_US.1));
            }
        });
    }
    let has_baton = cluster.seed.is_multiple_of(BATON_RUNS_ONE_IN);
    // A call that joins a batch which writes takes no unlocked read, so each node keeps to one kind.
    let baton_call = if n.is_multiple_of(2) { BatonCall::Pass } else { BatonCall::Count };
    run(cluster, n, |process| {
        if has_baton {
            process.submit(CallProgram::on_baton(baton_call), PATIENCE_US.1);
        }
        for _ in 0..rng.between(1, CALLS_PER_TURN_MAX) {
            process.submit(CallProgram::random(hot, &mut rng), rng.between(PATIENCE_US.0, PATIENCE_US.1));
        }
        for _ in 0..rng.below(SCRIPTS_PER_TURN_MAX + 1) {
            process
                .submit(CallProgram::on_expiring_keys(&mut rng), rng.between(PATIENCE_US.0, PATIENCE_US.1));
        }
    });
}

/// Whether the job queues of this run get elements that fill a receiver's share.
pub(crate) fn has_huge_elements(cluster: &Cluster) -> bool {
    cluster.seed.is_multiple_of(HUGE_RUNS_ONE_IN)
}

/// The keys of the job queues.
pub(crate) fn queue_keys(cluster: &Cluster) -> Vec<Key> {
    let oracle = &cluster.oracle;
    (0..QUEUES).map(|queue| oracle.slots[oracle.job_queues().slot(queue)].key.clone()).collect()
}

/// Starts some concurrent requests on job queues at a member.
fn work_on_queues(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    if !cluster.oracle.is_member(n) {
        return;
    }
    let now = cluster.now();
    let stages = if has_huge_elements(cluster) && rng.chance(HUGE_TURNS) {
        // The first pop fills the gateway's share, so the others must wait for its confirmation.
        let sizes = [HUGE_BYTES, SMALL_BYTES, SMALL_BYTES];
        let pops = vec![QueueIntent::pop(HUGE_QUEUE, 1); sizes.len()];
        vec![vec![QueueIntent::push(HUGE_QUEUE, &sizes, rng)], pops]
    } else {
        let count = rng.between(1, CALLS_PER_TURN_MAX);
        let random = |_| {
            let intent = QueueIntent::random(now, rng);
            QueueIntent { is_move: intent.command.stores_data() && rng.chance(MOVES), ..intent }
        };
        vec![(0..count).map(random).collect()]
    };
    let keys = queue_keys(cluster);
    run(cluster, n, |process| {
        if process.tasks() < WORKERS_MAX {
            process.work_on(&keys, stages);
        }
    });
}

/// Passes a coordinator's reply to the calls of its node.
pub(crate) fn observe_reply(cluster: &mut Cluster, n: usize, reply: &Envelope) {
    let boot = cluster.nodes[n].boot;
    cluster.schedule.after(1, Job::CallsResume { node: n, boot, reply: Some(Box::new(reply.clone())) });
}

/// Continues the calls of a node after a reply or a timer.
pub(crate) fn resume(cluster: &mut Cluster, n: usize, reply: Option<Box<Envelope>>) {
    run(cluster, n, |process| process.wiring().replies.extend(reply.map(|reply| (reply.op.seq, reply.body))));
}

/// Lets the process of a running node handle an event, and carries out its effects.
pub(crate) fn run(cluster: &mut Cluster, n: usize, event: impl FnOnce(&mut Process)) {
    let at = cluster.now();
    let mut process = take_process(cluster, n);
    let node = &cluster.nodes[n];
    process.wiring().now = node.now(at);
    process.wiring().at = at;
    process.wiring().is_healed = cluster.is_healed;
    process.wiring().is_member = cluster.oracle.is_member(n);
    let reported = cluster.oracle.reported_protocols.get(&(n, node.boot)).copied();
    process.wiring().protocol = node.disk.min_version().max(reported.unwrap_or(Version::OLDEST));
    event(&mut process);
    process.poll();
    let wakes_at = process.wiring().wakes_at.map(|tick| node.when(tick).max(at + 1));
    process.resumes_at.take_if(|resumes_at| *resumes_at <= at);
    if let Some(wakes_at) = wakes_at.filter(|new| process.resumes_at.is_none_or(|old| *new < old)) {
        process.resumes_at = Some(wakes_at);
        cluster.schedule.at(wakes_at, Job::CallsResume { node: n, boot: process.boot, reply: None });
    }
    process.wiring().situations.drain(..).for_each(|situation| cluster.recorder.sometimes(situation));
    for rid in process.wiring().refused_rids.drain(..) {
        observe_failure(&mut cluster.oracle, &mut cluster.recorder, rid);
    }
    for ending in process.wiring().endings.drain(..) {
        observe_ending(&mut cluster.oracle, &mut cluster.recorder, ending);
    }
    for (seq, deadline, request) in process.wiring().outbox.drain(..) {
        cluster.recorder.log(|| format!("the calls of node {n} send {seq}: {request:?}"));
        let node = &cluster.nodes[n];
        let envelope = Envelope {
            from: Address { node: node.id(), role: Role::Session, slot: CALLS },
            to: Address { node: node.id(), role: Role::Coordinator, slot: 0 },
            op: OpId { generation: 0, seq },
            ring_version: RingVersion(0),
            deadline,
            body: Body::Client(request),
        };
        let receiver = node.coordinator_of(&envelope);
        cluster.post(n, receiver, Mail::Message(Box::new(envelope)));
    }
    cluster.callers.processes.insert(n, process);
}

/// The process of the node's current boot. The calls of an earlier one remain unknown.
fn take_process(cluster: &mut Cluster, n: usize) -> Process {
    let now = cluster.nodes[n].now(cluster.now());
    let boot = cluster.nodes[n].boot;
    let callers = &mut cluster.callers;
    callers.processes.remove(&n).filter(|process| process.boot == boot).unwrap_or_else(|| {
        let keyspace = callers.keyspace.clone().expect("a profile with calls");
        let rng = SimRng::new(callers.rng.u64(), "process");
        Process::new(boot, keyspace, now, Rc::clone(&callers.record), rng)
    })
}
