//! A delete of a group or a prefix removes exactly its keys, whatever they hold, and can be resumed.

use anser_client::{Client, ErrorKind, KeyspaceHandle, Level};
use anser_testkit::{READY_WITHIN, Running, SOON, Signal, TestCluster, block_on, signal, wait_for};
use serde_json::json;
use std::fs;
use std::time::Duration;

/// More than the deletes in flight.
const KEYS: u64 = 300;
/// Enough for an interruption to arrive before the end.
const MANY_KEYS: u64 = 3000;
/// Keys that resemble those of the group `ada`.
const NEIGHBOURS: [&str; 3] = ["{ad}a", "{adam}1", "ada"];

fn keyspace(client: &Client, name: &str) -> KeyspaceHandle {
    client.keyspace(name).with_timeout(READY_WITHIN)
}

async fn fill(keyspace: &KeyspaceHandle, prefix: &str, count: u64) {
    let items = (0..count).map(|number| (format!("{prefix}{number}"), "v"));
    keyspace.put_many(items).concurrency(256).await.into_result().unwrap();
}

fn count(cluster: &TestCluster, keys: &str) -> u64 {
    cluster.cli(&format!("scan {keys} --count")).exits(0).text().trim().parse().unwrap()
}

#[test]
fn groups_and_prefixes_are_counted_deleted_and_resumed() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.cli("keyspace create events --grouped").exits(0);
    cluster.cli("keyspace create orders --grouped --mode linearizable").exits(0);
    cluster.cli("keyspace create careful --grouped").exits(0);
    cluster.wait_ring_known();
    cluster.wait_healthy();
    block_on(async {
        let client = cluster.client().await;
        keys_of_every_kind_are_deleted(&cluster, &client).await;
        fill(&keyspace(&client, "default"), "tmp/", KEYS).await;
        fill(&keyspace(&client, "events"), "{big}", MANY_KEYS).await;
        let empty = keyspace(&client, "default").delete_prefix("").await.unwrap_err();
        assert_eq!(empty.kind(), ErrorKind::InvalidInput);
    });
    bad_arguments_delete_nothing(&cluster);
    command_counts_until_it_is_confirmed(&cluster);
    let left = interrupted_command_leaves_the_rest(&cluster);
    block_on(failed_call_is_repeated(&cluster, left));

    cluster.cli("access grant client events read").exits(0);
    wait_for("the grant applies", SOON, || cluster.cli("get default/tmp").code == 6);
    assert_eq!(cluster.cli("del --group events/adam --json").exits(0).json()["count"], 1);
    cluster.cli("del --group events/adam --yes").refused(6, &["certificate"]);
}

async fn keys_of_every_kind_are_deleted(cluster: &TestCluster, client: &Client) {
    for name in ["events", "orders", "careful"] {
        let keys = keyspace(client, name);
        fill(&keys, "{ada}", KEYS).await;
        keys.put_many(NEIGHBOURS.map(|key| (key, "v"))).await.into_result().unwrap();
        // In a linearizable keyspace, a collection of this size has pages.
        let members = (0..200).map(|number| format!("{number:01000}"));
        keys.set("{ada}set").insert_all(members).await.unwrap();
        if name != "orders" {
            keys.put("{ada}0", "sibling").sibling().await.unwrap();
        }
        if name == "careful" {
            cluster.cli("keyspace alter careful --blind reject").exits(0);
            cluster.wait_ring_known();
        }
        assert_eq!(keys.delete_group("ada").dry_run().await.unwrap(), KEYS + 1, "{name}");
        let mut reported = 0;
        let deleted = keys.delete_group("ada").on_progress(|done| reported = done.keys).await.unwrap();
        assert_eq!((deleted, reported), (KEYS + 1, KEYS + 1), "{name}");
        assert_eq!(count(cluster, name), NEIGHBOURS.len() as u64, "{name}");
        assert_eq!(keys.delete_group("ada").await.unwrap(), 0, "{name}");
    }
}

fn bad_arguments_delete_nothing(cluster: &TestCluster) {
    for option in ["--prefix", "--group"] {
        for name in ["", "default/"] {
            cluster.anser(&["del", option, name, "--yes"]).refused(2, &["is empty", "keyspace drop"]);
        }
    }
    cluster.cli("del --prefix tmp/1 --yes").refused(2, &["no keyspace tmp", "default/tmp/"]);
    cluster.cli("del --group tmp --yes").refused(2, &["not grouped"]);
    cluster.cli("del --group events/{big} --yes").refused(2, &["without its braces"]);
    for line in ["del", "del --yes", "del k --yes", "del k --prefix t", "del --prefix t --context none --yes"]
    {
        cluster.cli(line).exits(2);
    }
}

fn command_counts_until_it_is_confirmed(cluster: &TestCluster) {
    let counted = cluster.cli("del --prefix default/tmp/").exits(0).reports(&["--yes", "not atomic"]);
    assert_eq!(counted.text(), format!("found {KEYS} keys of the prefix default/tmp/\n"));
    let deleted = cluster.cli("del --prefix default/tmp/2 --yes --json").exits(0);
    assert_eq!(deleted.json(), json!({ "count": 111, "deleted": true }));
    assert_eq!(count(cluster, "default"), KEYS - 111);
    let deleted = cluster.cli("del --prefix orders/{ad --yes").exits(0);
    assert_eq!(deleted.text(), "deleted 2 keys of the prefix orders/{ad\n");
}

/// Returns the number of keys that are left.
fn interrupted_command_leaves_the_rest(cluster: &TestCluster) -> u64 {
    let log = cluster.scratch().join("del.log");
    let mut command = cluster.command();
    let mut running = Running::logged(command.args(["del", "--group", "events/big", "--yes"]), log.clone());
    block_on(async {
        let keys = keyspace(&cluster.client().await, "events");
        let has_begun = async { while keys.get("{big}0").await.unwrap().is_some() {} };
        tokio::time::timeout(READY_WITHIN, has_begun).await.unwrap();
        signal(running.id(), Signal::INT);
    });
    assert_eq!(running.wait().unwrap().code(), Some(130));
    assert!(fs::read_to_string(log).unwrap().contains("run the command again"));
    let left = count(cluster, "events/{big}");
    assert!((1..MANY_KEYS).contains(&left), "{left}");
    left
}

async fn failed_call_is_repeated(cluster: &TestCluster, left: u64) {
    let client = cluster.client().await;
    let keys = client.keyspace("events");
    let (sender, mut progress) = tokio::sync::watch::channel(0);
    let delete =
        keys.delete_group("big").level(Level::All).on_progress(move |done| _ = sender.send(done.keys));
    let kill = async {
        progress.wait_for(|keys| *keys > 0).await.unwrap();
        cluster.nodes[2].kill();
    };
    let (result, ()) = tokio::join!(delete.timeout(Duration::from_millis(500)).send(), kill);
    let error = result.unwrap_err();
    assert!(error.is_unknown() && error.to_string().contains("repeat the delete"), "{error}");

    assert!((1..left).contains(&keys.delete_group("big").await.unwrap()));
    assert_eq!(count(cluster, "events"), NEIGHBOURS.len() as u64);
}
