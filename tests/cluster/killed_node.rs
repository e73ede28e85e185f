//! One killed node: stored data reads back unchanged, and no request fails that the other nodes can serve.

use crate::sample_data::{self, SampleRows};
use anser_client::{Client, GetOptions, Level, PutOptions};
use anser_testkit::ledger::{Load, Plan, first, keyspace, name, read_all};
use anser_testkit::{READY_WITHIN, SOON, TestCluster, block_on, wait_for};
use std::collections::BTreeMap;

/// Writes that must succeed after each kill.
const WRITES: u64 = 300;

/// Imports a table with `anser load`, and stores files through the SDK.
async fn fill(cluster: &TestCluster, client: &Client) -> BTreeMap<String, Vec<u8>> {
    let table = cluster.scratch().join("table.json");
    let rows = sample_data::write_table(&table);
    let words = ["load", table.to_str().unwrap(), "--key-field", "code", "--json"];
    let report = cluster.anser(&words).exits(0).json();
    assert_eq!((&report["loaded"], &report["failed"]), (&rows.len().into(), &0.into()), "{report}");
    let files: SampleRows = sample_data::files();
    let options = PutOptions { timeout: SOON, ..PutOptions::default() };
    for (path, content) in &files {
        client.put(&keyspace(), &name(path), content.clone(), options.clone()).await.unwrap();
    }
    rows.into_iter().chain(files).collect()
}

async fn reads_back(client: &Client, stored: &BTreeMap<String, Vec<u8>>, level: Option<Level>) {
    let read = read_all(client, stored.keys().cloned().collect(), level).await;
    let wrong: Vec<String> = read
        .into_iter()
        .filter_map(|(key, found)| match found {
            Ok(found)
                if found.value().is_some_and(|value| stored.get(&key).is_some_and(|is| value == is)) =>
            {
                None
            }
            Ok(found) => Some(format!("{key}: {} versions, or the wrong value", found.versions.len())),
            Err(why) => Some(format!("{key}: {why}")),
        })
        .collect();
    assert!(wrong.is_empty(), "{} of {} keys: {}", wrong.len(), stored.len(), first(&wrong));
}

#[test]
fn nothing_fails_while_a_node_is_down() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    block_on(async {
        let client = cluster.client().await;
        let stored = fill(&cluster, &client).await;
        let load = Load::start(cluster.profile(), "down", Plan::default());
        load.await_writes(WRITES);
        cluster.nodes[1].kill();
        load.await_writes(WRITES);
        reads_back(&client, &stored, None).await;
        load.await_writes(WRITES);
        let ledger = load.end();
        ledger.assert_no_errors();
        ledger.check(&client, None).await;
        assert!(cluster.nodes[1].states()[0].1 == "silent", "the killed node stays down");
        // A client that connects while the node is down also works.
        let late = cluster.client().await;
        reads_back(&late, &stored.into_iter().take(100).collect(), None).await;
    });
}

#[test]
#[ignore = "writes and verifies many keys"]
fn a_killed_node_comes_back_with_its_data() {
    let cluster = TestCluster::start();
    block_on(async {
        let client = cluster.client().await;
        let stored = fill(&cluster, &client).await;
        for victim in 0..cluster.nodes.len() {
            let load = Load::start(cluster.profile(), &format!("round-{victim}"), Plan::default());
            load.await_writes(WRITES);
            let node = &cluster.nodes[victim];
            let killed = node.kill();
            load.await_writes(WRITES);
            wait_for("the killed node is started again", READY_WITHIN, || node.pid() != killed);
            cluster.wait_healthy();
            let ledger = load.end();
            ledger.assert_no_errors();
            ledger.check(&client, Some(Level::All)).await;
        }
        reads_back(&client, &stored, Some(Level::All)).await;
        let options = GetOptions { level: Some(Level::Count(3)), timeout: SOON };
        let found = client.get(&keyspace(), &name("x-00000"), options).await.unwrap();
        assert_eq!(found.receipt.answered, 3);
    });
}
