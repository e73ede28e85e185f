//! Graceful shutdown: on SIGTERM a node finishes its in-flight requests, so no client sees an error.

use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{READY_WITHIN, STOP_WITHIN, Signal, TestCluster, is_alive, signal, wait_for};

/// Writes that must succeed before and after each stop.
const WRITES: u64 = 300;

#[test]
fn graceful_shutdown_fails_no_request() {
    let cluster = TestCluster::start();
    let load = Load::start(cluster.profile(), "meanwhile", Plan { writers: 16, ..Plan::default() });
    for node in &cluster.nodes {
        load.await_writes(WRITES);
        let pid = node.pid();
        signal(pid, Signal::TERM);
        wait_for("the node has exited", STOP_WITHIN, || !is_alive(pid));
        load.await_writes(WRITES);
        // `anser dev` restarts the node.
        wait_for("the node is ready again", READY_WITHIN, || node.pid() != pid && node.is_ready());
        cluster.wait_healthy();
    }
    load.await_writes(WRITES);
    let ledger = load.end();
    ledger.assert_no_errors();
    cluster.assert_holds(&ledger, None);
}
