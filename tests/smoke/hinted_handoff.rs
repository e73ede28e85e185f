//! Sloppy quorum and hinted handoff: fallback nodes accept writes while most replicas are down, and deliver
//! them later.

use anser_client::{
    Client, GetError, GetOptions, KeyspaceName, Level, PutError, PutOptions, ShownVersion, Written,
};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::{SOON, TestCluster, block_on, wait_for};
use futures_util::future::join_all;
use std::time::Duration;

/// Enough keys that some lose all their replicas when three of five nodes are down.
const KEYS: usize = 200;

/// Long enough for any request that can succeed.
const TIMEOUT: Duration = Duration::from_secs(5);

async fn put(
    client: &Client,
    keyspace: &KeyspaceName,
    value: &'static str,
) -> Vec<Result<Written, PutError>> {
    let options = PutOptions { timeout: TIMEOUT, ..PutOptions::default() };
    let puts = (0..KEYS)
        .map(async |key| client.put(keyspace, &name(&key.to_string()), value, options.clone()).await);
    join_all(puts).await
}

/// Reads the values of every key with this prefix.
async fn get(client: &Client, prefix: &str, level: Option<Level>) -> Vec<Result<Vec<String>, GetError>> {
    let gets = (0..KEYS).map(async |key| {
        let key = name(&format!("{prefix}{key}"));
        let read = client.get(&keyspace(), &key, GetOptions { level, timeout: TIMEOUT }).await?;
        let text = |shown: &ShownVersion| String::from_utf8_lossy(&shown.value).into_owned();
        Ok(read.versions.iter().map(text).collect())
    });
    join_all(gets).await
}

#[test]
fn fallback_nodes_accept_writes_and_hand_them_off() {
    let mut cluster = TestCluster::start_with(&["--nodes", "5", "--no-restart"]);
    cluster.anser(&["keyspace", "create", "strict", "--quorum", "strict"]).exits(0);
    let strict = KeyspaceName::new("strict").unwrap();
    let meanwhile = vec![Ok(vec!["meanwhile".to_owned()]); KEYS];
    block_on(async {
        let client = cluster.client().await;
        assert!(put(&client, &keyspace(), "before").await.iter().all(Result::is_ok));
        cluster.nodes[1..4].iter().for_each(|node| {
            node.kill();
        });
        cluster.anser(&["put", "at-once", "1"]).exits(0);
        cluster.wait_dead(&[1, 2, 3]);
        let written = put(&client, &keyspace(), "meanwhile").await;
        let receipts = written.into_iter().map(|written| written.unwrap().receipt);
        let fallbacks = receipts.map(|receipt| {
            assert!(receipt.durable + receipt.fallbacks >= 2, "{receipt:?}");
            receipt.fallbacks
        });
        assert_eq!(fallbacks.max(), Some(2), "some keys have no replica left");
        assert_eq!(get(&client, "", None).await, meanwhile);
        // Without a reply from a replica, a key cannot be reported as missing.
        let never = get(&client, "never-", None).await;
        assert!(never.iter().any(|read| matches!(read, Err(GetError::Unavailable { .. }))), "{never:?}");
        let refused = put(&client, &strict, "meanwhile").await;
        let is_sound = |put: &Result<Written, PutError>| match put {
            Ok(written) => written.receipt.fallbacks == 0,
            Err(why) => matches!(why, PutError::Unavailable { .. }),
        };
        assert!(refused.iter().all(is_sound) && refused.iter().any(Result::is_err), "{refused:?}");
    });
    // Hints are durable, so they survive a restart.
    cluster.restart();
    cluster.wait_healthy();
    wait_for("all hints are delivered", SOON, || {
        cluster.nodes.iter().all(|node| node.is_ready() && node.metric("anser_hints_pending", &[]) == 0.0)
    });
    let found = block_on(async { get(&cluster.client().await, "", Some(Level::All)).await });
    assert_eq!(found, meanwhile, "one version each");
}
