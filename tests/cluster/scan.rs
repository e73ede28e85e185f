//! A scan lists each key exactly once, through the SDK and `anser scan`, whatever happens to the nodes.

use crate::members::{start_new_node, start_node};
use anser_client::scan::{Cursor, Scan};
use anser_client::{Bytes, ErrorKind, KeyspaceHandle, Level};
use anser_testkit::load::concurrently;
use anser_testkit::{READY_WITHIN, SOON, TestCluster, block_on};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// The number of keys unless `ANSER_SCAN_KEYS` is set.
const KEYS_DEFAULT: usize = 2_000;
/// The number of concurrent writes.
const WRITES_MAX: usize = 256;
/// A page may have to wait until its partition has moved to the new node.
const PAGE_WITHIN: Duration = Duration::from_secs(120);

/// Puts each key that has a value, and deletes the others.
async fn write_all(keyspace: &KeyspaceHandle, writes: impl Iterator<Item = (String, Option<String>)>) {
    let keyspace = keyspace.clone().with_timeout(READY_WITHIN);
    let writes = writes.map(async |(key, value)| match value {
        Some(value) => keyspace.put(key, value).await.unwrap(),
        None => keyspace.delete(key).await.unwrap(),
    });
    concurrently(WRITES_MAX, writes).await;
}

fn numbered(number: usize, revision: &str) -> (String, Option<String>) {
    (format!("k{number}"), Some(format!("{revision}{number:0200}")))
}

async fn keys_of(scan: &mut Scan) -> Vec<String> {
    let mut keys = Vec::new();
    while let Some(entry) = scan.next().await {
        keys.push(entry.unwrap().key.to_string());
    }
    keys
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn each_key_is_scanned_once_while_a_node_is_killed_and_another_joins() {
    let live = std::env::var("ANSER_SCAN_KEYS").map_or(KEYS_DEFAULT, |keys| keys.parse().unwrap());
    let deleted = live..live + live / 10;
    let is_updated = |number: &usize| number.is_multiple_of(10);
    let cluster = TestCluster::start_with(&["--no-restart"]);
    block_on(async {
        let client = cluster.client().await;
        let keyspace = client.keyspace("default");
        write_all(&keyspace, (0..deleted.end).map(|number| numbered(number, "old"))).await;
        // n3 misses these writes, so the scan starts with a stale replica, which it soon cannot avoid.
        cluster.nodes[2].kill();
        write_all(&keyspace, deleted.clone().map(|number| (format!("k{number}"), None))).await;
        write_all(&keyspace, (0..live).filter(is_updated).map(|number| numbered(number, "new"))).await;
        let address = format!("127.0.0.1:{}", cluster.port + 6);
        let _new = start_new_node(&cluster, "n4", "dc1", cluster.port + 6);
        let _stale = start_node(&cluster.nodes[2].directory);
        cluster.wait_ready(2);

        let mut scan = keyspace.clone().text().scan().timeout(PAGE_WITHIN);
        let started = Instant::now();
        let mut is_seen = vec![false; live];
        let mut count = 0;
        while let Some((key, value)) = scan.next_value().await.transpose().unwrap() {
            let number: usize = key.to_string()[1..].parse().unwrap();
            assert!(number < live, "{key} was deleted");
            assert!(!std::mem::replace(&mut is_seen[number], true), "{key} was returned twice");
            assert_eq!(Some(value), numbered(number, if is_updated(&number) { "new" } else { "old" }).1);
            count += 1;
            if count == live / 10 {
                cluster.nodes[0].kill();
            } else if count == live / 3 {
                cluster.anser(&["join", &address, "--no-wait"]).exits(0);
            }
        }
        assert_eq!((count, scan.progress()), (live, 1.0));
        let ring = client.ring().await.unwrap();
        assert_eq!(ring.members().len(), 4);
        eprintln!(
            "scanned {count} keys in {:?}; {} replicas still have to move",
            started.elapsed(),
            ring.moving()
        );
    });
}

#[test]
fn cursors_parts_and_large_values_cover_a_keyspace_and_outages_are_reported() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    block_on(async {
        let keyspace = cluster.client().await.keyspace("default").with_timeout(SOON);
        write_all(&keyspace, (0..300).map(|number| numbered(number, ""))).await;
        let large = Bytes::from(vec![7; 2 << 20]);
        keyspace.put("large", large.clone()).await.unwrap();
        let all = keys_of(&mut keyspace.scan()).await;
        assert_eq!((all.len(), all.iter().collect::<BTreeSet<_>>().len()), (301, 301));
        assert_eq!(keyspace.scan().prefix("l").next_value().await.unwrap().unwrap().1, large);

        let mut paged = Vec::new();
        let mut cursor = Some(Cursor::START);
        while let Some(after) = cursor {
            let mut page = keyspace.scan().keys_only().after(after).limit(70);
            paged.push(keys_of(&mut page).await);
            cursor = (!page.is_complete()).then(|| page.cursor());
        }
        assert_eq!((paged.len(), paged.concat()), (5, all.clone()));
        let mut parts = Vec::new();
        for index in 0..3 {
            parts.extend(keys_of(&mut keyspace.scan().keys_only().part(index, 3)).await);
        }
        assert_eq!(parts, all);

        let mut typed = keyspace.clone().json::<bool>().scan().prefix("k1");
        for _ in 0..2 {
            assert_eq!(
                typed.next().await.unwrap().unwrap_err().kind(),
                ErrorKind::Decode,
                "and the scan continues"
            );
        }

        cluster.nodes[2].kill();
        let mut reachable = keyspace.scan().keys_only().all_reachable();
        assert_eq!(keys_of(&mut reachable).await, all);
        let unread: Vec<_> =
            reachable.unread().into_iter().map(|node| (node.name, node.partitions)).collect();
        assert_eq!(unread, [("n3".to_owned(), 256)]);

        cluster.wait_dead(&[2]);
        let mut strict = keyspace.scan().level(Level::All).timeout(Duration::from_secs(1));
        assert!(strict.next().await.unwrap().unwrap_err().is_retryable());
        assert!(strict.next().await.is_none() && !strict.is_complete());
    });
}

#[test]
fn command_prints_keys_values_counts_and_cursors_and_obeys_grants() {
    let cluster = TestCluster::start();
    cluster.cli("keyspace create other").exits(0);
    block_on(async {
        let keyspace = cluster.client().await.keyspace("default").with_timeout(SOON);
        keyspace.put("gone", "v").await.unwrap();
        keyspace.delete("gone").await.unwrap();
        keyspace.put("expired", "v").ttl(Duration::from_millis(1)).await.unwrap();
        keyspace.put(b"b\xff", "binary").await.unwrap();
        for value in ["x", "y"] {
            keyspace.put("cart", value).sibling().await.unwrap();
        }
        // More than a pipe holds.
        write_all(&keyspace, (0..40).map(|number| (format!("k{number}"), Some("v".repeat(10_000))))).await;
    });
    assert_eq!(cluster.cli("scan --count").exits(0).text(), "42\n");
    assert_eq!(cluster.cli("scan default/none --count --json").exits(0).json(), json!({ "count": 0 }));
    assert_eq!(cluster.cli("scan default/b").exits(0).out, b"b\xff\n");
    assert_eq!(cluster.cli("scan default/b --json").exits(0).json(), json!({ "key_base64": "Yv8=" }));
    assert_eq!(cluster.cli("scan default/c --values").exits(0).text(), "cart\tx\ncart\ty\n");
    assert_eq!(cluster.cli("scan default/c --values --json").exits(0).json()["versions"][1]["value"], "y");

    let all = json_lines(&cluster.cli("scan --json").exits(0).text());
    let mut first = json_lines(&cluster.cli("scan --json --limit 30").exits(0).text());
    let cursor = first.pop().unwrap()["cursor"].as_u64().unwrap();
    let rest = json_lines(&cluster.cli(&format!("scan --json --cursor {cursor}")).exits(0).text());
    assert_eq!((first.len(), [first, rest].concat()), (30, all));
    assert!(cluster.cli("scan --limit 30").exits(0).err.ends_with(&format!("--cursor {cursor}\n")));

    cluster.cli("scan --cursor 12345").refused(2, &["the cursor 12345 is invalid"]);
    cluster.cli("scan --cursor abc").refused(2, &["a cursor is a number"]);
    cluster.cli("scan missing").refused(2, &["no keyspace missing", "default/PREFIX"]);
    cluster.cli("scan --r 4").refused(2, &["4 replicas"]);

    let mut command = cluster.command();
    command.args(["scan", "--values"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    BufReader::new(child.stdout.take().unwrap()).read_until(b'\n', &mut Vec::new()).unwrap();
    let closed = child.wait_with_output().unwrap();
    assert_eq!((closed.status.code(), closed.stderr), (Some(0), Vec::new()), "a closed pipe is no error");

    cluster.cli("access grant client other read").exits(0);
    cluster.cli("scan").refused(6, &["certificate"]);
    assert_eq!(cluster.cli("scan other --count").exits(0).text(), "0\n");
}
