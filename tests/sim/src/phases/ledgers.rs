//! Checks that combined calls succeed on the recovered cluster, and checks all calls against the ledgers.

use crate::callers::CallProgram;
use crate::calls;
use crate::cluster::Cluster;
use crate::invariants::{calls_are_serializable, commits_match_evaluations, guesses_are_confirmed};
use crate::kernel::SECOND;
use crate::oracle::ledgers::CallFate;
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::world::World;

/// The number of contending gateways, and of the calls at each.
const GATEWAYS: usize = 3;
const CALLS: usize = 4;
/// The time for which those calls may wait.
const PATIENCE_US: u64 = 20 * SECOND;
/// Time limit for all calls and reads to end.
const IDLE_US: u64 = 40 * SECOND;

pub(super) fn are_idle(cluster: &Cluster) -> bool {
    let mut processes = cluster.callers.processes.iter();
    processes.all(|(n, process)| process.is_idle() || process.boot != cluster.nodes[*n].boot)
}

pub(super) fn check_ledgers(world: &mut World) {
    if world.cluster.callers.keyspace.is_none() || world.cluster.profile.has_queues {
        return;
    }
    let members = world.cluster.oracle.staying_members();
    let mut rng = SimRng::new(world.cluster.seed, "last calls");
    let earlier = world.cluster.callers.record.borrow().calls.len();
    let has_streams = world.cluster.profile.has_streams;
    for n in members.iter().take(GATEWAYS) {
        calls::run(&mut world.cluster, *n, |process| {
            for _ in 0..CALLS {
                let program = if has_streams {
                    process.draw_on_streams(0, &mut rng)
                } else {
                    CallProgram::random(0, &mut rng)
                };
                process.submit(program, PATIENCE_US);
            }
        });
    }
    world.require(Invariant::TransactionsFinish, IDLE_US, are_idle);
    calls::run(&mut world.cluster, members[0], |process| process.read_ledgers());
    world.require(Invariant::TransactionsFinish, IDLE_US, are_idle);
    let Cluster { callers, recorder, .. } = &mut world.cluster;
    let record = callers.record.borrow();
    recorder.verify(Invariant::CommitsMatchEvaluations, commits_match_evaluations::check(&record.calls));
    let Some(ledgers) = &record.ledgers else {
        return recorder.verify(Invariant::TransactionsFinish, Err("a ledger cannot be read".to_owned()));
    };
    let confirmed = guesses_are_confirmed::check(&record.calls, ledgers);
    if confirmed.is_ok() {
        recorder
            .verify(Invariant::CallsAreSerializable, calls_are_serializable::check(&record.calls, ledgers));
    }
    recorder.verify(Invariant::GuessesAreConfirmed, confirmed);
    let failed = record.calls[earlier..].iter().find(|call| !matches!(call.fate, CallFate::Confirmed(_)));
    let result = failed.map_or(Ok(()), |call| Err(format!("a call on a healed cluster ended as {call:?}")));
    recorder.verify(Invariant::TransactionsFinish, result);
}
