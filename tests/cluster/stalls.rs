//! A node does not execute the writes that reached its QUIC port while it was stalled.

use anser_testkit::{SOON, TestCluster, block_on};
use std::time::Duration;

/// The client gives up after this time, which is also long enough for a stall.
const PAUSE: Duration = Duration::from_millis(2500);

#[test]
fn write_that_waited_through_a_stall_is_not_executed() {
    let cluster = TestCluster::start_with(&["--nodes", "1", "--linearizable", "cp"]);
    let node = &cluster.nodes[0];
    block_on(async {
        let client = cluster.client().await;
        let keyspaces = ["default", "cp"].map(|name| client.keyspace(name));
        for keys in &keyspaces {
            keys.put("before", "v").timeout(SOON).await.unwrap();
        }

        let paused = node.pause();
        let abandoned = keyspaces.iter().map(|keys| keys.put("abandoned", "v").timeout(PAUSE).into_future());
        for result in futures_util::future::join_all(abandoned).await {
            result.expect_err("the node is paused");
        }
        drop(paused);

        for keys in &keyspaces {
            keys.put("after", "v").timeout(SOON).await.unwrap();
            assert!(keys.get("abandoned").timeout(SOON).await.unwrap().is_none());
        }
    });
    assert!(node.metric("anser_stalls_total", &[]) >= 1.0);
}
