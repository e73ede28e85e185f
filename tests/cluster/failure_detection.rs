//! Failure detection: peers detect that a node has stopped responding, and that it has recovered.

use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{READY_WITHIN, Setup, TestCluster, wait_for};
use std::time::{Duration, Instant};

/// Limit for detecting a paused node. Only the fastest round must meet it, since the machine may be busy.
const FOUND_WITHIN: Duration = Duration::from_secs(3);
/// Limit for detecting that the node has resumed; also for the fastest round.
const BACK_WITHIN: Duration = Duration::from_secs(5);
/// Each pause of a stuttering node. It runs between the polls of `wait_for`.
const STUTTER_PAUSE: Duration = Duration::from_millis(200);
/// Writes that must succeed in each phase.
const WRITES: u64 = 200;

/// Returns the time until every peer reports node `of` in a wanted state.
fn seen(cluster: &TestCluster, of: usize, wanted: impl Fn(&str) -> bool) -> Duration {
    let begun = Instant::now();
    let name = &cluster.nodes[of].name;
    let mut others: Vec<_> = cluster.nodes.iter().filter(|node| node.name != *name).collect();
    wait_for(&format!("all peers report the new state of {name}"), READY_WITHIN, || {
        others.retain(|node| !wanted(&node.state_of(name)));
        others.is_empty()
    });
    begun.elapsed()
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn paused_node_and_its_recovery_are_detected() {
    let cluster = TestCluster::start_as(Setup { alone: true, ..Setup::default() });
    cluster.wait_healthy();
    let load = Load::start(cluster.profile(), "meanwhile", Plan { writers: 4, ..Plan::default() });
    load.await_writes(WRITES);
    let mut soonest = (Duration::MAX, Duration::MAX);
    for victim in 0..cluster.nodes.len() {
        let stopped = cluster.nodes[victim].pause();
        let found = seen(&cluster, victim, |state| state == "suspect" || state == "dead");
        load.await_writes(WRITES);
        drop(stopped);
        let back = seen(&cluster, victim, |state| state == "alive");
        println!("{}: failure detected in {found:?}, recovery in {back:?}", cluster.nodes[victim].name);
        soonest = (soonest.0.min(found), soonest.1.min(back));
        cluster.wait_healthy();
        load.await_writes(WRITES);
    }
    assert!(
        soonest.0 < FOUND_WITHIN && soonest.1 < BACK_WITHIN,
        "fastest detection of failure and of recovery: {soonest:?}"
    );
    let ledger = load.end();
    ledger.assert_no_errors();
    cluster.assert_holds(&ledger, None);
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn stuttering_node_is_known_to_all_members_until_it_has_recovered() {
    let cluster = TestCluster::start_as(Setup { alone: true, ..Setup::default() });
    cluster.wait_healthy();
    let load = Load::start(cluster.profile(), "meanwhile", Plan { writers: 2, ..Plan::default() });
    let victim = &cluster.nodes[0];
    let warning = format!("{} is paused most of the time", victim.name);
    wait_for("all members warn of the stutter", READY_WITHIN, || {
        let _paused = victim.pause();
        std::thread::sleep(STUTTER_PAUSE);
        cluster.nodes.iter().all(|node| node.log().contains(&warning))
    });
    assert!(cluster.nodes[1].metric("anser_stuttering_members", &[]) > 0.0);
    load.await_writes(WRITES);
    let ledger = load.end();
    wait_for("the reports expire", READY_WITHIN, || {
        cluster.nodes.iter().all(|node| node.metric("anser_stuttering_members", &[]) == 0.0)
    });
    ledger.assert_no_errors();
    cluster.assert_holds(&ledger, None);
}
