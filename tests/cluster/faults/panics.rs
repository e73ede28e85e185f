//! Actor panics under load: no acknowledged write is lost, and the other actors keep running.

use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{READY_WITHIN, SOON, TestCluster, TestNode, http, wait_for};

/// Writes that must succeed before and after each panic.
const WRITES: u64 = 200;
/// Panics per actor.
const PANICS: usize = 3;
const ACTORS: [&str; 3] = ["membership", "coordinator", "replica"];

fn restarts(node: &TestNode, actor: &str) -> f64 {
    node.metric("anser_actor_restarts_total", &[("actor", actor), ("cause", "panic")])
}

fn handled(node: &TestNode, actor: &str) -> f64 {
    node.metric("anser_actor_messages_total", &[("actor", actor)])
}

/// Makes an actor panic, and waits until it has restarted and every actor handles messages.
fn inject_panic(node: &TestNode, actor: &str) {
    let before = restarts(node, actor);
    let (status, _) =
        http(node.http, "POST", &format!("/faults/panic/{actor}/0")).expect("the node responds");
    assert_eq!(status, 204, "{actor}");
    wait_for(&format!("{actor} has restarted"), SOON, || restarts(node, actor) > before);
    for other in ACTORS {
        let so_far = handled(node, other);
        wait_for(&format!("{other} is running after {actor} panicked"), SOON, || {
            handled(node, other) > so_far
        });
    }
    wait_for("the node is ready again", READY_WITHIN, || node.is_ready());
    let actors = node.page("/api/v1/actors");
    let found = actors.as_array().unwrap().iter().find(|shown| shown["actor"] == actor).unwrap();
    assert_eq!(found["state"], "up", "{actors}");
    assert!(found["restarts"].as_u64().is_some_and(|restarts| restarts > 0), "{actors}");
    assert!(found["last_panic"].is_string(), "{actors}");
}

#[test]
fn any_actor_may_panic_under_load() {
    let cluster = TestCluster::start();
    let load = Load::start(cluster.profile(), "meanwhile", Plan::default());
    let pids = cluster.pids();
    for actor in ACTORS {
        for i in 0..PANICS {
            load.await_writes(WRITES);
            inject_panic(&cluster.nodes[i % cluster.nodes.len()], actor);
            load.await_writes(WRITES);
        }
    }
    let missing = http(cluster.nodes[0].http, "POST", "/faults/panic/replica/99").unwrap().0;
    assert_eq!(missing, 404);
    cluster.wait_healthy();
    let ledger = load.end();
    ledger.assert_valid_reads();
    cluster.assert_holds(&ledger, None);
    assert_eq!(pids, cluster.pids(), "no process exited");
    // Requests in flight in the actor may end as unknown; all others succeed.
    let total = ledger.acknowledged();
    assert!(ledger.failures.len() * 20 < total, "{} failures for {total} new keys", ledger.failures.len());
    println!("{total} new keys; {} operations failed: {:?}", ledger.failures.len(), ledger.failures.first());
}
