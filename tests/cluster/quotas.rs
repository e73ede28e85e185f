//! A keyspace at its quota refuses additions until keys are deleted or the quota is raised, and its
//! neighbours and consumers continue.

use crate::redis::{AVAILABLE, Connection, Gateways, LINEARIZABLE, PATIENT};
use anser_testkit::api_client::Http;
use anser_testkit::ledger::scatter;
use anser_testkit::{SOON, Setup, TestCluster, wait_for};
use serde_json::Value;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);
const QUOTA_BYTES: f64 = (1 << 20) as f64;
const VALUE_BYTES: u64 = 32 << 10;
/// Enough to exceed the quota on the node with the greatest weight.
const KEYS: u64 = 56;
const NEIGHBOUR: u32 = 1;

/// Bytes that cannot be compressed.
fn blob(seed: u64) -> Vec<u8> {
    (0..VALUE_BYTES / 8).flat_map(|at| scatter(seed << 32 | at).to_le_bytes()).collect()
}

/// Returns the reply.
fn set_blob(connection: &mut Connection, number: u64) -> String {
    connection.call(&[b"SET".to_vec(), format!("blob{number}").into_bytes(), blob(number)]).to_string()
}

fn listed(cluster: &TestCluster, name: &str) -> Value {
    let all = cluster.cli("keyspace list --json").exits(0).json();
    all.as_array().unwrap().iter().find(|one| one["name"] == name).unwrap().clone()
}

fn full_nodes(cluster: &TestCluster, name: &str) -> f64 {
    cluster.metric("anser_keyspace_full", &[("keyspace", name), ("limit", "quota")])
}

/// Waits until every node gives this answer to a write of the key `refused`, and deletes that key. The
/// proposer of another key may learn of the quota later.
fn wait_for_answer(gateways: &Gateways, database: u32, start: &str) {
    for node in 0..gateways.cluster.nodes.len() {
        let mut connection = gateways.connect(node, database);
        wait_for(start, PATIENCE, || connection.run("SET refused 1").to_string().contains(start));
    }
    let reply = gateways.connect(0, database).run("DEL refused").to_string();
    assert!(["0", "1"].contains(&reply.as_str()), "{reply}");
}

#[test]
fn quota_refuses_additions_on_five_unequal_nodes_until_keys_are_deleted_or_it_is_raised() {
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "5"], ..PATIENT });
    let cluster = &gateways.cluster;
    // The heaviest node has a replica of every key, and reaches the quota alone.
    cluster.cli("cluster weight n1 1000").exits(0);
    cluster.cli("keyspace create db1").exits(0);
    cluster.cli("keyspace alter db1 --quota 10").refused(2, &["at least 1MiB"]);
    cluster.wait_ring_known();
    let mut neighbour = gateways.connect(1, NEIGHBOUR);
    (0..4 * KEYS).for_each(|number| assert_eq!(set_blob(&mut neighbour, number), "OK"));
    gateways.connect(1, LINEARIZABLE).expect("RPUSH jobs a b c d", "4");

    let keyspaces = [("default", AVAILABLE), ("db2", LINEARIZABLE)];
    for (name, database) in keyspaces {
        let mut connection = gateways.connect(2, database);
        (0..KEYS).for_each(|number| assert_eq!(set_blob(&mut connection, number), "OK"));
        cluster.cli(&format!("keyspace alter {name} --quota 1MiB")).exits(0);
    }
    for (name, database) in keyspaces {
        wait_for_answer(&gateways, database, &format!("OOM keyspace {name} has reached its quota"));
        let mut connection = gateways.connect(4, database);
        connection.run("SET refused 1").is_error("OOM", &format!("anser keyspace alter {name} --quota"));
        connection.run("INCR refused").is_error("OOM", name);
        cluster.cli(&format!("put {name}/refused 1")).refused(3, &["has reached its quota"]);
        connection.expect("EXISTS refused blob0", "1");
        assert_eq!(listed(cluster, name)["full"], "quota");
        assert!((1.0..5.0).contains(&full_nodes(cluster, name)), "the light nodes are below the quota");
    }
    assert_eq!(listed(cluster, "db1")["full"], Value::Null);
    neighbour.expect("SET other 1", "OK");
    queue_is_drained_and_nothing_bypasses_the_quota(&gateways);

    for (_, database) in keyspaces {
        let mut connection = gateways.connect(3, database);
        (0..KEYS * 3 / 4).for_each(|number| connection.expect(&format!("DEL blob{number}"), "1"));
    }
    for (name, database) in keyspaces {
        wait_for_answer(&gateways, database, "OK");
        assert!(cluster.nodes[0].metric("anser_keyspace_bytes", &[("keyspace", name)]) < QUOTA_BYTES);
    }

    for remedy in ["1GiB", "off"] {
        cluster.cli("keyspace alter db1 --quota 1MiB").exits(0);
        wait_for_answer(&gateways, NEIGHBOUR, "OOM");
        cluster.cli(&format!("keyspace alter db1 --quota {remedy}")).exits(0);
        wait_for("no node is full", SOON, || full_nodes(cluster, "db1") == 0.0);
        wait_for_answer(&gateways, NEIGHBOUR, "OK");
        assert_eq!(listed(cluster, "db1")["quota"], remedy);
    }
}

fn queue_is_drained_and_nothing_bypasses_the_quota(gateways: &Gateways) {
    let mut worker = gateways.connect(3, LINEARIZABLE);
    let mut run_script = |script: &str| worker.call(&["EVAL", script, "2", "jobs", "busy"]);
    run_script("redis.call('LLEN', KEYS[2]); return redis.call('RPUSH', KEYS[1], 'e')")
        .is_error("OOM", "its quota");
    assert_eq!(run_script("return redis.call('RPUSH', KEYS[2], redis.call('LPOP', KEYS[1]))"), "1");
    worker.run("RPUSH jobs e").is_error("OOM", "its quota");
    assert!(worker.run("LMOVE jobs busy LEFT RIGHT").to_string().contains('b'));
    assert!(worker.run("LPOP jobs").to_string().contains('c'));
    worker.expect("LREM busy 1 a", "1");
    worker.expect("LLEN jobs", "1");
    // The gateway marks every attempt of such a write as a retry.
    let mut http = Http::open(gateways.cluster.nodes[1].http);
    http.put("kv/db2/refused", &["Idempotency-Key: one"], b"1").refused(503, "has reached its quota");
}

/// I-635: a restore writes all keys, although they exceed the saved quota.
#[test]
fn restore_sets_the_quota_last_and_warns_if_the_data_exceeds_it() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    cluster.cli("keyspace create logs --set-order timestamp").exits(0);
    for number in 0..KEYS {
        cluster.anser_with_input(&["put", &format!("logs/{number}")], &blob(number)).exits(0);
    }
    for (quota, copy, is_exceeded) in [("1MiB", "small", true), ("1GiB", "large", false)] {
        cluster.cli(&format!("keyspace alter logs --quota {quota}")).exits(0);
        let backup = cluster.cli("backup -").exits(0).out;
        let restored =
            cluster.anser_with_input(&["restore", "-", "--keyspace", "logs", "--into", copy], &backup);
        let warnings = restored.exits(0).warnings();
        assert_eq!(warnings.contains("exceeds its quota"), is_exceeded, "{warnings}");
        assert!(!warnings.contains("differs"), "{warnings}");
        let shown = listed(&cluster, copy);
        assert_eq!([&shown["quota"], &shown["set_order"]], [quota, "timestamp"]);
        assert!(cluster.cli(&format!("get {copy}/{}", KEYS - 1)).exits(0).out == blob(KEYS - 1));
    }
}
