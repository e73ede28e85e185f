//! `SELECT`, the commands on all keys of a keyspace, and the gateway's settings.

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::{Setup, TestCluster};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;

fn texts(reply: &Reply) -> Vec<String> {
    let Reply::Array(items) = reply else { panic!("not an array: {reply}") };
    items.iter().map(|item| item.to_string().trim_matches('"').to_owned()).collect()
}

/// The sorted keys of a whole scan that changes its node with every call, and the number of calls.
fn scan(connections: &mut [Connection], options: &str) -> (Vec<String>, usize) {
    let mut cursor = "0".to_owned();
    let mut keys = Vec::new();
    let mut calls = 0;
    while calls == 0 || cursor != "0" {
        let reply = connections[calls % connections.len()].run(&format!("SCAN {cursor} {options}"));
        let Reply::Array(parts) = &reply else { panic!("{reply}") };
        keys.extend(texts(&parts[1]));
        cursor = texts(&reply).swap_remove(0);
        calls += 1;
    }
    keys.sort();
    (keys, calls)
}

#[test]
fn keyspace_commands_see_every_type_through_every_node() {
    let gateways = Gateways::start();
    let mut other = gateways.connect(1, 5);
    other.expect("SET kept v", "OK");
    gateways.cluster.anser(&["get", "db5/kept"]).exits(0);
    for database in [AVAILABLE, LINEARIZABLE] {
        let mut nodes: Vec<Connection> = (0..3).map(|node| gateways.connect(node, database)).collect();
        nodes[0].expect("RANDOMKEY", "nil");
        nodes[0].expect("SET only v", "OK");
        nodes[1].expect("SCAN 0", r#"["0", ["only"]]"#);
        nodes[2].expect("RANDOMKEY", "\"only\"");
        let mut keys: BTreeSet<String> = (0..150).map(|number| format!("s:{number}")).collect();
        let mut lines: Vec<String> = keys.iter().map(|key| format!("SET {key} v")).collect();
        let typed = ["HSET hash f v", "SADD set m", "ZADD zset 1 m", "RPUSH list i", "INCR string"];
        lines.extend(
            typed.into_iter().chain(["DEL only", "SADD emptied m", "SREM emptied m"]).map(String::from),
        );
        assert!(!nodes[0].pipeline(&lines).iter().any(|reply| matches!(reply, Reply::Error(_))));
        keys.extend(["hash", "set", "zset", "list", "string"].map(String::from));

        let (found, calls) = scan(&mut nodes, "COUNT 20");
        assert!(found.iter().eq(&keys) && calls > 2, "{calls} calls: {found:?}");
        assert_eq!(
            scan(&mut nodes, "MATCH s:1?9 COUNT 1000").0,
            ["s:109", "s:119", "s:129", "s:139", "s:149"]
        );
        assert_eq!(scan(&mut nodes, "TYPE zset COUNT 1000").0, ["zset"]);
        assert_eq!(scan(&mut nodes, "TYPE string MATCH *[gt] COUNT 1000").0, ["string"]);
        nodes[0].expect("SCAN 18446744073709551615", r#"["0", []]"#);
        nodes[1].expect("KEYS h*", r#"["hash"]"#);
        nodes[1].expect("DBSIZE", "155");
        nodes[2].expect("FLUSHDB", "OK");
        nodes[0].expect("DBSIZE", "0");
        nodes[0].expect("SET last v", "OK");
    }
    other.expect("EXISTS kept", "1");
    gateways.cluster.anser(&["keyspace", "create", "private"]).exits(0);
    gateways.cluster.anser(&["put", "private/k", "v"]).exits(0);
    other.expect("FLUSHALL", "OK");
    for database in [AVAILABLE, LINEARIZABLE, 5] {
        gateways.connect(2, database).expect("EXISTS last kept", "0");
    }
    gateways.cluster.anser(&["get", "private/k"]).exits(0);
    other.expect("SELECT 16", "-ERR DB index is out of range");
}

#[test]
fn production_settings_refuse_what_dev_allows() {
    let settings = &[
        ("ANSER_REDIS_DEVELOPMENT", "false"),
        ("ANSER_REDIS_FLUSH", "false"),
        ("ANSER_REDIS_CONDITIONAL", "refuse"),
        ("ANSER_REDIS_KEYSPACES", "default,locks"),
        ("ANSER_REDIS_MAX_WAIT", "10s"),
        ("ANSER_LIMITS_MAX_INFLIGHT", "8"),
        ("ANSER_LIMITS_MAX_VALUE", "1KiB"),
    ];
    let cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    let mut redis = Connection::open(cluster.nodes[0].quic);
    let lines: Vec<String> = (0..100).map(|number| format!("SET k{number} v")).collect();
    assert!(redis.pipeline(&lines).iter().all(|reply| *reply == "OK"), "requests wait for admission");
    redis.run("FLUSHDB").is_error("ERR", "[redis] flush");
    redis.run("SETNX lock me").is_error("ERR", "[redis] conditional");
    redis.run(&format!("SET large {}", "x".repeat(1025))).is_error("ERR", "max_value");
    redis.expect("DBSIZE", "100");

    redis.run("SELECT 1").is_error("ERR", "anser keyspace create locks");
    redis.run("SELECT 2").is_error("ERR", "anser keyspace create db2");
    redis.run("SET k0 misdirected").is_error("ERR", "anser keyspace create db2");
    cluster.anser(&["keyspace", "create", "locks", "--mode", "linearizable"]).exits(0);
    redis.expect("SELECT 1", "OK");
    redis.expect("SETNX lock me", "1");
    cluster.anser(&["keyspace", "drop", "locks"]).exits(0);
    redis.run("GET lock").is_error("ERR", "no keyspace locks");
    cluster.anser(&["keyspace", "create", "locks", "--blind", "reject"]).exits(0);
    redis.run("SETNX lock me").is_error("ERR", "[redis] conditional");
    redis.run("INCR n").is_error("ERR", "blind = supersede");
}

#[test]
fn select_gives_a_keyspace_the_mode_that_dev_was_asked_for() {
    let cluster = TestCluster::start_with(&["--nodes", "1", "--linearizable", "db2"]);
    // An early client finds the keyspace absent too.
    cluster.cli("keyspace drop db2 --yes").exits(0);
    let mut redis = Connection::open(cluster.nodes[0].quic);
    redis.expect("SELECT 2", "OK");
    redis.expect("XADD events 1-0 a b", "\"1-0\"");
    redis.expect("SELECT 3", "OK");
    redis.run("XADD events 1-0 a b").is_error("ERR", "cannot hold streams");
}

#[test]
fn dev_continues_without_a_gateway_whose_port_is_taken() {
    let mut cluster = TestCluster::start_with(&["--nodes", "1"]);
    let address = cluster.nodes[0].quic;
    assert_eq!(cluster.table["nodes"][0]["redis"], format!("redis://{address}"));
    cluster.stop();
    let _taken = TcpListener::bind(address).unwrap();
    cluster.run_dev();
    assert!(cluster.table["nodes"][0]["redis"].is_null());
    assert!(
        fs::read_to_string(cluster.scratch().join("dev.log")).unwrap().contains("without its Redis gateway")
    );
    cluster.anser(&["put", "k", "v"]).exits(0);
    assert!(cluster.nodes[0].samples().iter().any(|sample| sample.name == "anser_redis_connections"));
}
