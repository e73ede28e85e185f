//! Large collections in the SDK, in scans, and in exports and backups.

use super::{LARGE, await_no_pages, element};
use anser_client::types::Elements;
use anser_client::{ErrorKind, KeyspaceHandle};
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, block_on};
use serde_json::json;
use std::time::Duration;

const JOBS: &str = "{app}jobs";
const USERS: &str = "{app}users";
/// Paged, but small enough for one reply.
const TAGS: &str = "{app}tags";
const HOUR: Duration = Duration::from_secs(3600);

async fn all<T>(mut elements: Elements<T>) -> Vec<T> {
    let mut all = Vec::new();
    while let Some(element) = elements.next().await {
        all.push(element.unwrap());
    }
    all
}

async fn fill(keys: &KeyspaceHandle) {
    for numbers in [0..LARGE / 2, LARGE / 2..LARGE] {
        keys.list(JOBS).extend_back(numbers.clone().map(element)).ttl(HOUR).await.unwrap();
        keys.map(USERS)
            .insert_all(numbers.map(|number| (format!("{number:06}"), element(number))))
            .await
            .unwrap();
    }
    keys.set(TAGS).insert_all((0..5).map(element)).await.unwrap();
}

async fn assert_filled(keys: &KeyspaceHandle) {
    assert!(all(keys.list(JOBS).scan()).await.into_iter().eq((0..LARGE).map(element)));
    assert!(keys.list(JOBS).time_to_live().await.unwrap().is_some());
    let mut users = all(keys.map(USERS).scan()).await;
    users.sort();
    assert!(users.into_iter().map(|(_, value)| value).eq((0..LARGE).map(element)));
    assert!(all(keys.set(TAGS).scan()).await.into_iter().eq((0..5).map(element)));
}

#[test]
#[ignore = "writes much data"]
fn large_collections_survive_a_restart_an_export_and_a_backup() {
    let mut cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], ..Setup::default() });
    cluster.cli("keyspace create app --mode linearizable --grouped").exits(0);
    cluster.cli("keyspace create loaded --mode linearizable").exits(0);
    block_on(async { fill(&cluster.client().await.keyspace("app").with_timeout(READY_WITHIN)).await });
    cluster.restart();
    block_on(async {
        let client = cluster.client().await;
        let keys = |name| client.keyspace(name).with_timeout(READY_WITHIN);
        whole_reads_are_refused_or_summarized(&cluster, &keys("app")).await;
        export_continues_over_several_rows(&cluster);
        sorted_set_resumes_at_any_of_its_rows(&cluster);
        backup_needs_a_linearizable_target(&cluster);
        assert_filled(&keys("restored")).await;
        range_watch_reports_the_new_length(&keys("app")).await;
        for key in [JOBS, USERS, TAGS] {
            keys("app").delete(key).await.unwrap();
        }
    });
    await_no_pages(&cluster, "app");
}

async fn whole_reads_are_refused_or_summarized(cluster: &TestCluster, keys: &KeyspaceHandle) {
    assert_eq!(keys.list(JOBS).all().await.unwrap().len(), LARGE);
    assert_eq!(keys.set(JOBS).scan().next().await.unwrap().unwrap_err().kind(), ErrorKind::WrongType);
    cluster.cli(&format!("get app/{JOBS}")).refused(2, &["at most 4 MiB"]);
    assert!(cluster.cli(&format!("get app/{TAGS}")).exits(0).text().contains(&element(4)));
    assert_eq!(cluster.cli("scan app").exits(0).text(), format!("{JOBS}\n{TAGS}\n{USERS}\n"));
    let listed = cluster.cli("range app/app --values").exits(0).text();
    assert!(listed.contains(&element(4)) && listed.ends_with("\t{\"type\":\"map\",\"length\":220}\n"));
    let mut typed = keys.scan().typed();
    assert!(typed.next().await.unwrap().unwrap_err().exceeds_limit());
    assert_eq!(typed.next().await.unwrap().unwrap().collections[0].len(), 5);
}

fn export_continues_over_several_rows(cluster: &TestCluster) {
    let export = cluster.cli("export app").exits(0).reports(&["exported 3 keys"]).text();
    let rows: Vec<&str> = export.lines().collect();
    let load = |options: &[&str], rows: &[&str]| {
        let words = [&["load", "-", "--timeout", "30s", "--keyspace"], options].concat();
        cluster.anser_with_input(&words, rows.join("\n").as_bytes())
    };
    load(&["default"], &rows[..1]).exits(2).reports(&["needs a linearizable keyspace"]);
    load(&["loaded"], &[rows[0], rows[1], rows[3]]).exits(5).reports(&["precede this piece"]);
    load(&["loaded", "--verify"], &rows[..3])
        .exits(5)
        .reports(&["missing or different", "before the last row"]);
    // Resuming repeats the second row.
    assert!(!load(&["loaded", "--from", "2"], &rows).exits(0).err.contains("duplicate"));
    load(&["loaded", "--verify"], &rows).exits(0);
}

/// The rows of a sorted set are combined, and written in another order.
fn sorted_set_resumes_at_any_of_its_rows(cluster: &TestCluster) {
    const ROW_MEMBERS: usize = LARGE / 4;
    let row = |offset: usize| {
        let items: Vec<_> = (offset..offset + ROW_MEMBERS).map(|n| (element(n), n * 37 % LARGE)).collect();
        let is_last = offset + ROW_MEMBERS == LARGE;
        let piece = json!({"type": "sorted_set", "items": items, "offset": offset, "last": is_last});
        json!({"key": "board", "versions": [piece]}).to_string()
    };
    let rows: Vec<String> = (0..LARGE).step_by(ROW_MEMBERS).map(row).collect();
    let load = |options: &[&str], rows: &[String]| {
        let words = [&["load", "-", "--timeout", "30s", "--keyspace", "loaded", "--json"], options].concat();
        cluster.anser_with_input(&words, rows.join("\n").as_bytes())
    };
    assert_eq!(load(&[], &rows).exits(0).json()["loaded"], 4);
    load(&["--verify"], &rows).exits(0);
    load(&[], &rows[..2]).exits(0).reports(&["before the last row"]);
    load(&["--from", "4"], &rows).exits(5).reports(&["precede this piece"]);
    load(&["--from", "2"], &rows).exits(0);
    load(&["--verify"], &rows).exits(0);
}

fn backup_needs_a_linearizable_target(cluster: &TestCluster) {
    let file = cluster.scratch().join("app.anser").display().to_string();
    assert_eq!(cluster.cli(&format!("backup {file} --keyspace app --json")).exits(0).json()["keys"], 3);
    let restore = |target| cluster.cli(&format!("restore {file} --keyspace app --into {target}"));
    restore("default").refused(2, &["needs a linearizable keyspace", "nothing changed"]);
    assert_eq!(cluster.cli("scan default").exits(0).text(), "");
    assert!(restore("restored").exits(0).text().contains("restored 3 keys"));
}

async fn range_watch_reports_the_new_length(keys: &KeyspaceHandle) {
    let mut watch = keys.range("app").prefix("jobs").watch();
    for length in [LARGE, LARGE - 1] {
        let (_, value) = tokio::time::timeout(SOON, watch.next_value()).await.unwrap().unwrap().unwrap();
        assert_eq!(value.unwrap(), format!(r#"{{"type":"list","length":{length}}}"#));
        keys.list(JOBS).pop_front().await.unwrap();
    }
}
