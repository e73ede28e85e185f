//! Creating, altering and dropping keyspaces, also while nodes are down, and last-write-wins conflicts.

use anser_client::{GetOptions, KeyspaceName, Level, PutOptions};
use anser_testkit::ledger::name;
use anser_testkit::{CommandOutput, SOON, TestCluster, block_on, wait_for};
use futures_util::future::join_all;
use serde_json::json;
use std::time::{Duration, Instant};

/// Concurrent writers per key, and the number of keys.
const RACERS: usize = 10;
const RACES: usize = 200;
/// Limit for creating a keyspace just after a node was killed.
const CREATED_WITHIN: Duration = Duration::from_secs(1);
/// A busy machine may exceed that limit in one cluster, but a wait for the killed node does in all.
const CLUSTERS_MAX: usize = 4;

fn keyspace(cluster: &TestCluster, words: &[&str]) -> CommandOutput {
    cluster.anser(&[&["keyspace"], words].concat())
}

/// Kills a node of a new cluster and creates the keyspace `logs`. Returns the cluster unless that was slow.
fn create_after_a_kill() -> Option<TestCluster> {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.nodes[2].kill();
    let begun = Instant::now();
    keyspace(&cluster, &["create", "logs", "--ttl", "30d"]).exits(0);
    let took = begun.elapsed();
    println!("the keyspace was created in {took:?}");
    (took < CREATED_WITHIN).then_some(cluster)
}

#[test]
fn keyspace_changes_tolerate_a_dead_node_but_need_a_majority() {
    let cluster = (0..CLUSTERS_MAX).find_map(|_| create_after_a_kill()).expect("every creation was slow");
    cluster.anser(&["put", "logs/a", "1"]).exits(0);
    assert_eq!(cluster.anser(&["get", "logs/a"]).exits(0).text(), "1");
    keyspace(&cluster, &["create", "logs"]).exits(5);
    keyspace(&cluster, &["alter", "logs", "--quorum", "strict", "--ttl", "off"]).exits(0);
    let shown = keyspace(&cluster, &["show", "logs", "--json"]).exits(0).json();
    assert_eq!(
        (&shown["quorum"], &shown["ttl"], &shown["replicas"]),
        (&json!("strict"), &json!(null), &json!(3))
    );
    assert_eq!(cluster.anser(&["get", "logs/a"]).exits(0).text(), "1", "altering keeps the data");

    std::thread::scope(|scope| {
        let race = || keyspace(&cluster, &["create", "one"]).code;
        let racers = [scope.spawn(race), scope.spawn(race)];
        let mut codes = racers.map(|racer| racer.join().unwrap());
        codes.sort_unstable();
        assert_eq!(codes, [0, 5], "exactly one of two concurrent creations succeeds");
    });

    cluster.nodes[1].kill();
    keyspace(&cluster, &["create", "more"]).exits(3);
    assert!(keyspace(&cluster, &["list", "--json"]).exits(0).json().as_array().unwrap().len() == 3);
}

#[test]
fn a_dropped_keyspace_is_gone_on_all_nodes_also_after_a_restart() {
    let mut cluster = TestCluster::start();
    keyspace(&cluster, &["create", "logs", "--set-order", "timestamp"]).exits(0);
    check_options(&cluster);
    cluster.anser(&["put", "logs/a", "1", "--consistency", "all"]).exits(0);
    let dropped = keyspace(&cluster, &["drop", "logs", "--json"]).exits(0).json();
    assert_eq!(dropped, json!({"name": "logs", "dropped": true}));
    cluster.anser(&["get", "logs/a"]).exits(2);
    keyspace(&cluster, &["drop", "logs"]).exits(2);
    keyspace(&cluster, &["drop", "default"]).exits(2);
    keyspace(&cluster, &["create", "logs"]).exits(0);
    cluster.restart();
    cluster.anser(&["get", "logs/a"]).exits(1);
    assert_eq!(set_order(&cluster, "logs"), "executor", "options are dropped with their keyspace");
    assert_eq!(set_order(&cluster, "default"), "timestamp");
}

fn set_order(cluster: &TestCluster, name: &str) -> serde_json::Value {
    keyspace(cluster, &["show", name, "--json"]).exits(0).json()["set_order"].clone()
}

/// Expects `logs` in timestamp order, and leaves both it and `default` so.
fn check_options(cluster: &TestCluster) {
    assert_eq!(set_order(cluster, "logs"), "timestamp");
    cluster.cli("keyspace alter logs --set-order executor").exits(0);
    assert!(!cluster.cli("keyspace list").exits(0).text().contains("set_order"));
    cluster.cli("keyspace alter logs --set-order timestamp").exits(0);
    let altered = cluster.cli("keyspace alter default --set-order timestamp --ttl 7d").exits(0);
    assert!(altered.text().contains(" set_order=timestamp ttl=7d "), "{}", altered.text());
    cluster.cli("keyspace alter logs --set-order executor --replicas 2").refused(2, &["--set-order and"]);

    // A refused option leaves everything else undone.
    let remedy = ["use an available keyspace"];
    cluster.cli("keyspace create bank --mode linearizable --set-order timestamp").refused(2, &remedy);
    cluster.cli("keyspace create bank --mode linearizable --set-order executor").exits(0);
    cluster.cli("keyspace alter bank --set-order timestamp").refused(2, &remedy);
    cluster.cli("keyspace alter bank --set-order timestamp --ttl 7d").refused(2, &remedy);
    assert_eq!(cluster.cli("keyspace show bank --json").exits(0).json()["ttl"], json!(null));
}

#[test]
fn last_write_wins_keeps_only_the_newest_version() {
    let cluster = TestCluster::start();
    keyspace(&cluster, &["create", "counters", "--conflicts", "last_write_wins"]).exits(0);
    let counters = KeyspaceName::new("counters").unwrap();
    block_on(async {
        let mut clients = Vec::new();
        for _ in 0..RACERS {
            clients.push(cluster.client().await);
        }
        let mut last = Vec::new();
        for race in 0..RACES {
            let key = name(&format!("key-{race}"));
            let options = PutOptions { timeout: SOON, ..PutOptions::default() };
            let put = async |racer: usize, client: &anser_client::Client| {
                client.put(&counters, &key, format!("{racer}"), options.clone()).await.unwrap();
            };
            let racing = clients.iter().enumerate().map(|(racer, client)| put(racer, client));
            join_all(racing).await;
            // A write that starts after all others have finished must win.
            if race % 2 == 0 {
                put(RACERS, &clients[0]).await;
                last.push(race);
            }
        }
        let all = GetOptions { level: Some(Level::All), timeout: SOON };
        for race in 0..RACES {
            let found = clients[0].get(&counters, &name(&format!("key-{race}")), all.clone()).await.unwrap();
            let values: Vec<_> = found.versions.iter().map(|version| version.value.clone()).collect();
            assert_eq!(values.len(), 1, "{race}: {values:?}");
            if last.contains(&race) {
                assert_eq!(values[0], RACERS.to_string(), "{race}");
            }
        }
    });
    let equal = || cluster.anser(&["repair", "counters", "--json"]).json()["repaired"] == 0;
    wait_for("the replicas agree", SOON, equal);
}
