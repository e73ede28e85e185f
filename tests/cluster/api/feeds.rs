//! One cursor of a change feed passes through the HTTP API, the SDK and the command line.

use anser_client::ErrorKind;
use anser_client::feed::FeedCursor;
use anser_testkit::api_client::Http;
use anser_testkit::{SOON, TestCluster, block_on, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, thread};

#[test]
fn feed_reports_writes_and_deletes_through_each_interface() {
    // With one replica, no late copy of a write can repeat an event.
    let cluster = crate::redis::security::start(&[]);
    let post = |keyspace: &str, body: Value| {
        let line = format!("POST /v1/feed/{keyspace}?timeout=30s");
        Http::open(cluster.nodes[0].http).call(&line, &[], body.to_string().as_bytes())
    };
    for command in ["put kept 1", "put removed 2", "keyspace create other --feed 1h"] {
        cluster.cli(command).exits(0);
    }
    assert_eq!(post("default", json!({})).expect(400).json()["type"], "urn:anser:problem:no-feed");
    cluster.cli("feed default").refused(2, &["--feed"]);
    cluster.cli("keyspace alter default --feed 1h").exits(0);
    wait_for("the feed serves", SOON, || post("default", json!({ "cursor": "now" })).status == 200);

    let mut batch = json!({ "cursor": null });
    let mut keys = Vec::new();
    while batch["caught_up"] != true {
        batch = post("default", json!({ "cursor": batch["cursor"], "limit": 2 })).expect(200).json();
        let (resync, changes) = batch["events"].as_array().unwrap().split_last().unwrap();
        assert_eq!(resync["event"], "resync");
        for change in changes {
            assert!((resync["from"].as_str()..resync["to"].as_str()).contains(&change["position"].as_str()));
            keys.push(change["key"].as_str().unwrap().to_owned());
        }
    }
    keys.sort();
    assert_eq!(keys, ["kept", "removed"]);
    let cursor = batch["cursor"].as_str().unwrap();
    for wrong in [cursor, "nonsense"] {
        let problem = post("other", json!({ "cursor": wrong })).expect(400).json();
        assert_eq!(problem["type"], "urn:anser:problem:bad-cursor");
    }
    post("default", json!({ "part": "0/2" })).refused(400, "part");
    post("default", json!({ "consistency": "one" })).refused(400, "majority");

    cluster.cli("del removed").exits(0);
    cluster.cli("put added 3").exits(0);
    let cursor = block_on(continue_with_sdk(&cluster, cursor.parse().unwrap()));

    cluster.cli("put added 4").exits(0);
    let file = cluster.scratch().join("cursor");
    fs::write(&file, format!("{cursor}\n")).unwrap();
    let printed =
        cluster.anser(&["feed", "default", "--cursor-file", file.to_str().unwrap()]).exits(0).text();
    let lines: Vec<Value> = printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 2, "{printed}");
    assert_eq!(lines[0]["versions"][0]["value"], "4");
    wait_over_http(&cluster, &lines[1]["cursor"]);
}

/// A waiting request ends when its time has passed, or with the next write.
fn wait_over_http(cluster: &TestCluster, cursor: &Value) {
    let address = cluster.nodes[0].http;
    let read = |wait: &str| {
        let body = json!({ "cursor": cursor, "wait": wait }).to_string();
        Http::open(address).call("POST /v1/feed/default?timeout=30s", &[], body.as_bytes()).expect(200).json()
    };
    thread::scope(|scope| {
        let waiting = scope.spawn(|| read("30s"));
        let started = Instant::now();
        let idle = read("1s");
        assert!(started.elapsed() >= Duration::from_secs(1));
        assert_eq!(idle["events"], json!([]));
        assert_eq!(idle["outlasts_retention"], false);
        cluster.cli("put awaited 5").exits(0);
        assert_eq!(waiting.join().unwrap()["events"][0]["key"], "awaited");
    });
}

async fn continue_with_sdk(cluster: &TestCluster, cursor: FeedCursor) -> FeedCursor {
    let client = cluster.client().await;
    let mut foreign = client.keyspace("other").feed().after(cursor.clone());
    assert_eq!(foreign.next().await.unwrap().unwrap_err().kind(), ErrorKind::BadCursor);
    assert!(foreign.next().await.is_none());
    let keyspace = client.keyspace("default").text();
    let mut feed = keyspace.feed().after(cursor);
    let mut changes = BTreeMap::new();
    loop {
        let batch = feed.next().await.unwrap().unwrap();
        assert!(batch.resyncs.is_empty());
        for change in &batch.changes {
            changes.insert(change.key.to_string(), change.value(&keyspace).unwrap());
        }
        if batch.is_caught_up {
            assert_eq!(json!(changes), json!({ "added": "3", "removed": null }));
            return batch.cursor;
        }
    }
}
