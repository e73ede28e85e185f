//! A node that stops on SIGTERM leaves no update with an unknown outcome.

use anser_client::Client;
use anser_testkit::{SOON, Setup, Signal, TestCluster, block_on, is_alive, signal};
use futures_util::future::join_all;
use std::cell::Cell;

const COUNTERS: usize = 48;
const INCREMENTS_MAX: i64 = 10_000;

#[test]
fn every_increment_succeeds_while_its_executor_stops() {
    // Runs alone: a drained node refuses requests only for a moment, which a starved client can miss.
    let cluster = TestCluster::start_as(Setup { words: &["--no-restart"], alone: true, ..Setup::default() });
    cluster.wait_healthy();
    let pid = cluster.nodes[1].pid();
    let increments = Cell::new(0);
    let count = async |number: usize| {
        // With its own client, each increment follows a probe of its executor.
        let db = Client::builder().profile(cluster.profile_path()).timeout(SOON).connect().await.unwrap();
        let counter = db.counter("default", format!("counter{number}"));
        for expected in 1..INCREMENTS_MAX {
            assert_eq!(counter.add(1).await.unwrap(), expected);
            increments.set(increments.get() + 1);
            if increments.get() == 10 * COUNTERS {
                signal(pid, Signal::TERM);
            }
            if !is_alive(pid) {
                return;
            }
        }
        panic!("the node did not stop");
    };
    block_on(join_all((0..COUNTERS).map(count)));
}
