//! A range returns each key of a group once and in order, and groups survive every way of copying data.

use crate::members::{start_new_node, start_node};
use crate::redis::{Connection, Reply};
use anser_client::scan::Range;
use anser_client::{ErrorKind, KeyspaceHandle, Level};
use anser_testkit::load::concurrently;
use anser_testkit::{READY_WITHIN, TestCluster, block_on};
use std::time::{Duration, Instant};

/// The size of the large group unless `ANSER_GROUP_KEYS` is set.
const KEYS_DEFAULT: usize = 3_000;
const WRITES_MAX: usize = 256;
/// A page may have to wait until its partition has moved to the new node.
const PAGE_WITHIN: Duration = Duration::from_secs(120);

fn key(number: usize) -> String {
    format!("{{big}}{number:07}")
}

async fn put_all(keyspace: &KeyspaceHandle, keys: impl Iterator<Item = String>, value: &str) {
    concurrently(WRITES_MAX, keys.map(async |key| keyspace.put(key, value).await.unwrap())).await;
}

async fn keys_of(mut range: Range) -> Vec<String> {
    let mut keys = Vec::new();
    while let Some(entry) = range.next().await {
        keys.push(entry.unwrap().key.to_string());
    }
    keys
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn group_is_read_in_both_directions_while_a_node_is_killed_and_another_joins() {
    let count = std::env::var("ANSER_GROUP_KEYS").map_or(KEYS_DEFAULT, |keys| keys.parse().unwrap());
    let (deleted, live): (Vec<usize>, Vec<usize>) =
        (0..count + count / 10).partition(|number| number % 11 == 0);
    let value = |number: usize| if number % 11 == 1 { "new" } else { "old" }.repeat(100);
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.cli("keyspace create available --grouped").exits(0);
    cluster.cli("keyspace create linearizable --grouped --mode linearizable").exits(0);
    cluster.wait_ring_known();
    block_on(async {
        let client = cluster.client().await;
        let keyspaces =
            ["available", "linearizable"].map(|name| client.keyspace(name).with_timeout(READY_WITHIN));
        for keyspace in &keyspaces {
            put_all(keyspace, live.iter().chain(&deleted).copied().map(key), &value(0)).await;
        }
        // n3 misses these writes, so the ranges start with a stale replica, which they soon cannot avoid.
        cluster.take_down(&[2]);
        for keyspace in &keyspaces {
            concurrently(
                WRITES_MAX,
                deleted.iter().map(async |number| keyspace.delete(key(*number)).await.unwrap()),
            )
            .await;
            put_all(keyspace, deleted.iter().map(|number| key(number + 1)), &value(1)).await;
        }
        let _new = start_new_node(&cluster, "n4", "dc1", cluster.port + 6);
        let _stale = start_node(&cluster.nodes[2].directory);
        cluster.wait_ready(2);

        let range = |keyspace: &KeyspaceHandle| keyspace.range("big").timeout(PAGE_WITHIN);
        let mut ranges = keyspaces.each_ref().map(|keyspace| [range(keyspace), range(keyspace).reverse()]);
        let started = Instant::now();
        for at in 0..live.len() {
            for (range, number) in
                ranges.iter_mut().flat_map(|both| both.iter_mut().zip([live[at], live[live.len() - 1 - at]]))
            {
                let (found, content) = range.next_value().await.unwrap().unwrap();
                assert_eq!(found.to_string(), key(number));
                assert_eq!(content, value(number));
            }
            if at == count / 10 {
                cluster.nodes[0].kill();
            } else if at == count / 3 {
                cluster.cli(&format!("join 127.0.0.1:{} --no-wait", cluster.port + 6)).exits(0);
            }
        }
        for range in ranges.as_flattened_mut() {
            assert!(range.next().await.is_none() && range.is_complete());
        }
        // The node that answers may be busy, or not have the newest ring yet.
        let deadline = Instant::now() + READY_WITHIN;
        while !client.ring().await.is_ok_and(|ring| ring.members().len() == 4) {
            assert!(Instant::now() < deadline, "n4 has not joined");
        }
        eprintln!("read {} keys in both directions and both modes in {:?}", live.len(), started.elapsed());
    });
}

#[test]
fn groups_work_with_bounds_scans_copies_and_grants() {
    let cluster = TestCluster::start();
    assert_eq!(cluster.cli("keyspace create db1 --grouped --json").exits(0).json()["grouped"], true);
    cluster.wait_ring_known();
    block_on(async {
        let keyspace =
            cluster.client().await.keyspace("db1").with_timeout(READY_WITHIN).with_level(Level::All);
        let others = ["{a}", "{a}1", "{a}2", "{a}21", "{a}3", "{ab}1", "{a", "x{a}1"];
        put_all(&keyspace, (0..1500).map(key).chain(others.map(String::from)), "v").await;
        concurrently(
            WRITES_MAX,
            (1200..1500).map(async |number| keyspace.delete(key(number)).await.unwrap()),
        )
        .await;
        ranges_pass_tombstones_and_continue_at_their_cursors(&keyspace).await;
    });
    command_applies_bounds_and_refuses_bad_input(&cluster);
    scans_return_whole_groups(&cluster);
    backups_and_exports_keep_groups(&cluster);
    cluster.cli("access grant client default write").exits(0);
    cluster.wait_ring_known();
    for line in ["range db1/a", "scan db1", "watch db1/a", "watch db1/a --group"] {
        cluster.cli(line).refused(6, &["certificate"]);
    }
}

async fn ranges_pass_tombstones_and_continue_at_their_cursors(keyspace: &KeyspaceHandle) {
    let mut latest = keyspace.range("big").reverse().limit(1);
    assert_eq!(latest.next().await.unwrap().unwrap().key.to_string(), key(1199));
    assert!(latest.next().await.is_none() && !latest.is_complete());
    let older = keyspace.range("big").after(latest.cursor().unwrap()).reverse().limit(2);
    assert_eq!(keys_of(older).await, [key(1198), key(1197)]);
    assert_eq!(keys_of(keyspace.range("big").after(key(1198))).await, [key(1199)]);
    assert!(keys_of(keyspace.range("big").limit(0)).await.is_empty());
    for mut invalid in
        [keyspace.range("a}"), keyspace.range("a").after("{b}1"), keyspace.range("a").to([0; 20_000])]
    {
        assert_eq!(invalid.next().await.unwrap().unwrap_err().kind(), ErrorKind::InvalidInput);
        assert!(invalid.next().await.is_none());
    }
}

fn command_applies_bounds_and_refuses_bad_input(cluster: &TestCluster) {
    for (options, expected) in [
        ("a", "{a} {a}1 {a}2 {a}21 {a}3 "),
        ("a --from 2 --to 3", "{a}2 {a}21 "),
        ("a --from 2 --to 3 --reverse", "{a}21 {a}2 "),
        ("a --prefix 2 --reverse --limit 1 --values", "{a}21\tv "),
        ("a --after {a}21 --json", "{\"key\":\"{a}3\"} "),
        ("a --from 3 --to 1", ""),
        ("a --from 3 --to 1 --reverse", ""),
        ("nobody", ""),
    ] {
        assert_eq!(
            cluster.cli(&format!("range db1/{options}")).exits(0).text().replace('\n', " "),
            expected,
            "{options}"
        );
    }
    cluster.cli("range a").refused(2, &["not grouped", "--grouped"]);
    cluster.cli("range db1/{a}").refused(2, &["without its braces"]);
    cluster.cli("range missing/a").refused(2, &["no keyspace missing"]);
    cluster.cli("keyspace alter default --grouped").refused(2, &["cannot be changed"]);
}

fn scans_return_whole_groups(cluster: &TestCluster) {
    assert_eq!(cluster.cli("scan db1 --count").exits(0).text(), "1208\n");
    assert_eq!(cluster.cli("scan db1/{a --count").exits(0).text(), "7\n");
    assert_eq!(cluster.cli("scan db1/{b --limit 1 --count").exits(0).text(), "1200\n");
    let mut redis = Connection::open(cluster.nodes[0].quic);
    redis.expect("SELECT 1", "OK");
    let pages = || cluster.metric("anser_requests_total", &[("op", "scan")]);
    let before = pages();
    assert_eq!(cluster.cli("scan db1/{a}2").exits(0).text(), "{a}2\n{a}21\n");
    redis.expect("KEYS {a}2*", r#"["{a}2", "{a}21"]"#);
    assert!(pages() - before < 20.0, "only one of the 256 partitions is read");
    redis.expect("DBSIZE", "1208");
    let mut cursor = b"0".to_vec();
    let mut sizes = Vec::new();
    while sizes.is_empty() || cursor != b"0" {
        let Reply::Array(reply) = redis.call(&[&b"SCAN"[..], &cursor]) else { panic!("SCAN failed") };
        let [Reply::Bulk(next), Reply::Array(keys)] = reply.as_slice() else { panic!("{reply:?}") };
        cursor = next.to_vec();
        sizes.push(keys.len());
    }
    assert_eq!(sizes.iter().sum::<usize>(), 1208, "{sizes:?}");
}

fn backups_and_exports_keep_groups(cluster: &TestCluster) {
    let file = cluster.scratch().join("groups.anser");
    let file = file.display();
    cluster.cli(&format!("backup {file} --keyspace db1")).exits(0);
    cluster.cli(&format!("restore {file} --keyspace db1 --into restored")).exits(0);
    cluster.cli("keyspace create loaded --grouped --mode linearizable").exits(0);
    cluster.wait_ring_known();
    cluster
        .anser_with_input(&["load", "-", "--keyspace", "loaded"], &cluster.cli("export db1").exits(0).out)
        .exits(0);
    let [original, restored, loaded] = ["db1", "restored", "loaded"]
        .map(|name| cluster.cli(&format!("range {name}/big --values")).exits(0).text());
    assert!(original.lines().count() == 1200 && restored == original && loaded == original);
}
