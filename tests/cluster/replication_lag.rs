//! The replication lag of a real node follows the state of each peer.

use anser_testkit::{READY_WITHIN, TestCluster, wait_for};

#[test]
fn lag_grows_behind_a_silent_peer_and_clears_when_it_returns() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    let lag = |peer: usize| {
        cluster.nodes[0].metric("anser_replication_lag_seconds", &[("peer", &cluster.nodes[peer].name)])
    };
    wait_for("anti-entropy runs", READY_WITHIN, || {
        cluster.nodes[0].metric("anser_sync_rounds_total", &[]) > 0.0
    });
    let stopped = cluster.nodes[1].pause();
    wait_for("only the silent peer has lag", READY_WITHIN, || lag(1) > 1.0 && lag(2) < 1.0);
    drop(stopped);
    wait_for("the lag clears", READY_WITHIN, || lag(1) < 1.0);
}
