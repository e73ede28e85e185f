//! `anser cluster top` names the busiest keys, groups and clients of every kind of client, on several request
//! threads. It shows keys only to an operator that may read them (I-641).

use crate::access::{issue, run_as};
use crate::redis::{AVAILABLE, Gateways, LINEARIZABLE};
use anser_client::Client;
use anser_testkit::api_client::Http;
use anser_testkit::{SOON, Setup, TestCluster, block_on};
use serde_json::{Value, json};
use std::thread;

const LARGE_BYTES: usize = 20_000;
const PIPELINED_READS: usize = 40;
const SETTINGS: &[(&str, &str)] = &[
    ("ANSER_LIMITS_REQUEST_THREADS", "2"),
    ("ANSER_TESTING_REQUEST_TIMEOUT", "15s"),
    ("ANSER_LOG_SLOW_REQUEST", "1ms"),
];

/// The count of a name in a ranking; 0 if it has no row.
fn count(ranking: &Value, keyspace: &str, name: &str) -> u64 {
    let mut rows = ranking["rows"].as_array().unwrap().iter();
    let row = rows.find(|row| row["keyspace"] == keyspace && row["name"] == name);
    row.map_or(0, |row| row["count"].as_u64().unwrap())
}

/// Sends requests through every interface, until `is_done`.
async fn send_requests(gateways: &Gateways, is_done: impl Fn() -> bool) {
    let cluster = &gateways.cluster;
    let sdk = Client::builder().profile(cluster.dir.join("web.toml")).timeout(SOON).connect().await.unwrap();
    let mut plain = gateways.connect(0, AVAILABLE);
    let mut pipelined = gateways.connect(0, AVAILABLE);
    let mut transactions = gateways.connect(1, LINEARIZABLE);
    let mut http = Http::open(cluster.nodes[2].http);
    while !is_done() {
        sdk.keyspace("rooms").put("{secret-room}sdk", "v").await.unwrap();
        sdk.keyspace("default").get("secret-large").await.unwrap();
        plain.expect("SET secret-\x1b[2J v", "OK");
        pipelined.pipeline(&["GET secret-hot"; PIPELINED_READS]);
        transactions.pipeline(&["MULTI", "INCR secret-block", "INCR secret-other", "EXEC"]);
        transactions.call(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "secret-script"]);
        http.get("kv/default/secret-large").expect(200);
        http.get("kv/default/secret-http").expect(404);
    }
}

fn check_figures(top: &Value) {
    assert_eq!(top["sampled_members"], json!(["n1", "n2", "n3"]), "{top}");
    let keys = &top["keys"]["by_requests"];
    assert_eq!(keys["rows"][0]["name"], "secret-hot", "{top}");
    for (keyspace, key) in [
        ("rooms", "{secret-room}sdk"),
        ("default", "secret-\x1b[2J"),
        ("default", "secret-http"),
        ("db2", "secret-block"),
        ("db2", "secret-script"),
    ] {
        assert!(count(keys, keyspace, key) > 0, "{key:?} is missing: {top}");
    }
    assert!(count(&top["groups"]["by_requests"], "rooms", "{secret-room}") > 0, "{top}");
    assert_eq!(top["keys"]["by_bytes"]["rows"][0]["name"], "secret-large", "{top}");
    for client in ["web", "default"] {
        assert!(count(&top["clients"]["by_bytes"], "default", client) > LARGE_BYTES as u64, "{top}");
    }
}

fn check_that_nodes_show_no_key(cluster: &TestCluster) {
    for node in &cluster.nodes {
        let metrics = Http::open(node.http).call("GET /metrics", &[], b"").expect(200).body;
        for text in [String::from_utf8(metrics).unwrap(), node.page("/console/state").to_string(), node.log()]
        {
            assert!(!text.contains("secret-"), "{text}");
        }
    }
}

#[test]
fn top_names_the_keys_of_all_clients_to_operators_that_may_read_them() {
    let gateways =
        Gateways::start_as(Setup { words: &["--no-restart"], settings: SETTINGS, ..Setup::default() });
    let cluster = &gateways.cluster;
    issue(cluster, "client", "web");
    issue(cluster, "operator", "night-shift");
    cluster.cli("keyspace create rooms --grouped").exits(0);
    cluster.cli("access grant night-shift default read").exits(0);
    cluster.wait_ring_known();
    Http::open(cluster.nodes[0].http).put("kv/default/secret-large", &[], &[b'v'; LARGE_BYTES]);
    run_as(cluster, "web", "cluster top").refused(6, &["operator"]);

    let (full, restricted) = thread::scope(|scope| {
        let full = scope.spawn(|| cluster.cli("cluster top --for 3s --json"));
        let restricted = scope.spawn(|| run_as(cluster, "night-shift", "cluster top --for 3s"));
        block_on(send_requests(&gateways, || full.is_finished() && restricted.is_finished()));
        (full.join().unwrap(), restricted.join().unwrap())
    });
    check_figures(&full.exits(0).json());
    let restricted = restricted.exits(0);
    assert!(restricted.err.contains("keys and groups of db2, rooms are omitted"), "{}", restricted.err);
    let text = restricted.text();
    assert!(text.contains("secret-hot") && text.contains(r"secret-\u{1b}[2J"), "{text}");
    assert!(!text.contains("secret-room") && !text.contains("secret-block"), "{text}");
    check_that_nodes_show_no_key(cluster);

    cluster.take_down(&[2]);
    let partial = cluster.cli("cluster top --for 1s --json").exits(0);
    assert!(partial.err.contains("no sample from n3"), "{}", partial.err);
    assert_eq!(partial.json()["omitted_members"], json!([{ "name": "n3", "reason": "no_answer" }]));
}
