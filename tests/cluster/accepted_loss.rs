//! Permanent data loss: `cluster accept-loss` reports what remains, and the cluster resumes once an operator
//! accepts the loss.

use anser_client::{Client, GetOptions, KeyspaceName, Level, PutOptions};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::{SOON, TestCluster, block_on, wait_for};
use futures_util::future::join_all;
use serde_json::json;
use std::time::Duration;

const KEYS: usize = 500;
/// The timeout of reads of which some must fail. Long enough for those that can succeed.
const REFUSED_AFTER: Duration = Duration::from_secs(5);

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn cluster_recovers_from_one_of_three_data_directories() {
    let mut cluster = TestCluster::start();
    cluster.put_all(Level::All, (0..KEYS).map(|key| (format!("key-{key}"), key.to_string().into())));
    cluster.anser(&["cluster", "accept-loss"]).exits(0);
    cluster.stop();
    for node in &cluster.nodes[1..] {
        node.wipe();
    }
    cluster.run_dev();
    let losses = || cluster.anser(&["cluster", "accept-loss", "--json"]).exits(0).json();
    wait_for("both rebuilds wait for each other", SOON, || {
        losses()["waiting"] == json!([{"whole": ["n1"], "partitions": 256}])
    });
    assert_eq!(losses()["votes_lost"], true);
    cluster.anser(&["get", "key-0", "--timeout", "1s"]).exits(4);
    cluster.anser(&["keyspace", "create", "logs"]).exits(3);

    cluster.anser(&["cluster", "accept-loss", "--yes"]).exits(0);
    cluster.wait_healthy();
    block_on(async {
        let client = cluster.client().await;
        let all = GetOptions { level: Some(Level::All), timeout: SOON };
        for key in 0..KEYS {
            let found = client.get(&keyspace(), &name(&format!("key-{key}")), all.clone()).await.unwrap();
            assert_eq!(found.versions[0].value, key.to_string());
        }
    });
    cluster.anser(&["keyspace", "create", "logs"]).exits(0);
    assert_eq!(
        losses(),
        json!({"waiting": [], "gone": [], "away": [], "given_up": [], "old": [], "votes_lost": false, "accepted": false})
    );
}

/// A node that loses a keyspace's only replicas still rebuilds the other keyspaces, and keyspaces created
/// later are unaffected.
#[test]
fn lost_sole_replicas_do_not_block_other_keyspaces() {
    let mut cluster = TestCluster::start();
    cluster.anser(&["keyspace", "create", "one", "--replicas", "1"]).exits(0);
    let only = KeyspaceName::new("one").unwrap();
    let read_all = async |client: &Client, keyspace: &KeyspaceName, timeout| {
        let keys: Vec<_> = (0..KEYS / 5).map(|key| name(&format!("key-{key}"))).collect();
        let options = || GetOptions { level: Some(Level::All), timeout };
        let mut found = [0, 0, 0];
        for result in join_all(keys.iter().map(|key| client.get(keyspace, key, options()))).await {
            match result {
                Ok(read) if read.versions.is_empty() => found[1] += 1,
                Ok(_) => found[0] += 1,
                Err(_) => found[2] += 1,
            }
        }
        found
    };
    block_on(async {
        let client = cluster.client().await;
        let all = PutOptions { level: Some(Level::All), timeout: SOON, ..PutOptions::default() };
        for keyspace in [&keyspace(), &only] {
            for key in 0..KEYS / 5 {
                client.put(keyspace, &name(&format!("key-{key}")), "x", all.clone()).await.unwrap();
            }
        }
    });
    cluster.stop();
    cluster.nodes[1].wipe();
    cluster.run_dev();
    wait_for("the node is rebuilt", SOON, || {
        let partitions = &cluster.nodes[1].page("/api/v1/cluster")["this_node"]["partitions"];
        partitions["serving"] == 256 && partitions["joining"] == 0
    });
    let losses = |words: &[&str]| {
        let command = [&["cluster", "accept-loss", "--json"], words].concat();
        cluster.anser(&command).exits(0).json()
    };
    let lost = losses(&[]);
    assert_eq!((&lost["waiting"], &lost["gone"][0]["keyspace"]), (&json!([]), &json!("one")), "{lost}");
    cluster.anser(&["keyspace", "create", "later", "--replicas", "1"]).exits(0);
    block_on(async {
        let client = cluster.client().await;
        let all = KEYS / 5;
        assert_eq!(read_all(&client, &keyspace(), SOON).await, [all, 0, 0]);
        assert_eq!(read_all(&client, &KeyspaceName::new("later").unwrap(), SOON).await, [0, all, 0]);
        let [found, empty, refused] = read_all(&client, &only, REFUSED_AFTER).await;
        assert!(found > 0 && refused > 0 && empty == 0, "{found} {empty} {refused}");

        // The surviving keys hold no number, so only an increment that starts from nothing could succeed.
        let increment =
            |key| client.counter("one", format!("key-{key}")).add(1).timeout(REFUSED_AFTER).send();
        let increments = (0..KEYS / 5).map(increment);
        assert!(join_all(increments).await.iter().all(Result::is_err));

        assert_eq!(losses(&["--yes"])["accepted"], true);
        wait_for("no loss is reported", SOON, || losses(&[])["gone"] == json!([]));
        assert_eq!(read_all(&client, &only, SOON).await, [found, refused, 0]);
    });
    cluster.wait_healthy();
}

#[test]
fn cluster_recovers_once_a_lost_majority_is_abandoned() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.anser(&["put", "k", "kept", "--consistency", "all"]).exits(0);
    cluster.anser(&["cluster", "accept-loss", "--without", "n2"]).refused(2, &["n2 is up"]);
    cluster.nodes[1].kill();
    cluster.anser(&["cluster", "accept-loss", "--without", "n2"]).refused(2, &["remove n2 --dead"]);
    cluster.nodes[2].kill();
    wait_for("the voters have no majority", SOON, || {
        cluster.anser(&["cluster", "remove", "n2", "--dead"]).code == 3
    });
    cluster.wait_dead(&[1, 2]);
    cluster.anser(&["get", "k", "--timeout", "1s"]).exits(3);

    let lost = cluster.anser(&["cluster", "accept-loss", "--without", "n2", "n3", "--json"]).exits(0).json();
    assert_eq!(
        [&lost["waiting"], &lost["votes_lost"], &lost["accepted"], &lost["given_up"]],
        [&json!([]), &json!(true), &json!(false), &json!(["n2", "n3"])]
    );
    cluster.anser(&["cluster", "accept-loss", "--yes", "--without", "n2", "n3"]).exits(0);
    wait_for("the key is readable", SOON, || cluster.anser(&["get", "k", "--timeout", "1s"]).out == b"kept");
    cluster.anser(&["keyspace", "create", "logs", "--replicas", "1"]).exits(0);
}
