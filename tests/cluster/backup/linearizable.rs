//! Scans, exports and backups of linearizable keyspaces return decided values with their revisions, and their
//! copies get greater revisions.

use super::samples::Samples;
use super::{ONE_NODE, path_in};
use anser_client::{Revision, StoredValue};
use anser_testkit::{SOON, TestCluster, block_on};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

/// An expiry time in the year 2100.
const LATER_MS: u64 = 4_102_444_800_123;
const ACCOUNTS: usize = 200;

/// The value, expiry time and revision of each key.
type Contents = BTreeMap<String, (String, Option<u64>, u64)>;

/// Parses the lines of `export` or `scan --values --json`.
fn contents(cluster: &TestCluster, command: &str) -> Contents {
    let row = |line: &str| {
        let row: Value = serde_json::from_str(line).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let version = &row["versions"][0];
        let revision = text(&row["revision"]).parse().unwrap();
        (text(&row["key"]), (text(&version["value"]), version["expires_at_ms"].as_u64(), revision))
    };
    let text = cluster.cli(command).exits(0).text();
    let contents: Contents = text.lines().map(row).collect();
    assert_eq!(contents.len(), text.lines().count(), "a key is listed twice");
    contents
}

/// Asserts that a keyspace has the values and expiry times of `saved` and greater revisions, and returns
/// them.
#[track_caller]
fn check_copy(cluster: &TestCluster, keyspace: &str, saved: &Contents) -> Contents {
    let copy = contents(cluster, &format!("export {keyspace}"));
    assert!(copy.keys().eq(saved.keys()), "{:?}", copy.keys());
    for ((key, (value, expiry, revision)), saved) in copy.iter().zip(saved.values()) {
        assert!(
            (value, expiry) == (&saved.0, &saved.1) && *revision > saved.2,
            "{key}: {revision} after {saved:?}"
        );
    }
    copy
}

/// Writes `value` to every account, and a deleted key, an expired key and a key whose revision is an hour
/// ahead of the clock. Returns the keys that exist.
fn write(cluster: &TestCluster, value: &str) -> Contents {
    block_on(async {
        let bank = cluster.client().await.keyspace("bank").with_timeout(SOON);
        let now_ms =
            u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
        let ahead = anser_model::Hlc::from_ms(now_ms + 3_600_000).0;
        let accounts = (0..ACCOUNTS).map(|number| (format!("account-{number}"), None, 0));
        let others =
            [("ahead", Some(LATER_MS), ahead), ("expired", Some(now_ms - 60_000), 0), ("deleted", None, 0)];
        let keys = accounts.chain(others.map(|(key, at, above)| (key.to_owned(), at, above)));
        let writes = keys.map(async |(key, expiry, above)| {
            let stored = StoredValue::new(value.to_owned(), expiry);
            let revision = bank.restore(key.clone(), &stored, Revision::new(above)).await.unwrap();
            (key, (value.to_owned(), expiry, revision.get()))
        });
        let written = join_all(writes).await.into_iter();
        bank.delete("deleted").await.unwrap();
        written.filter(|(key, _)| !["expired", "deleted"].contains(&key.as_str())).collect()
    })
}

#[test]
fn copies_hold_the_decided_values_and_get_greater_revisions() {
    let directory = tempfile::tempdir().unwrap();
    let [backup, export] = ["bank.anser", "bank.jsonl"].map(|name| path_in(directory.path(), name));
    let source = TestCluster::start_with(&["--no-restart"]);
    source.cli("keyspace create bank --mode linearizable").exits(0);
    let first = write(&source, "first");
    assert_eq!(contents(&source, "scan bank --values --json --consistency one"), first);
    source.nodes[1].kill();
    let saved = write(&source, "second");
    // Values without expiry must not acquire the TTL that their keyspace got later.
    source.cli("keyspace alter bank --ttl 1h").exits(0);
    assert_eq!(contents(&source, "scan bank --values --json --consistency all"), saved);
    assert_eq!(source.cli("scan bank --count").exits(0).text().trim(), saved.len().to_string());
    fs::write(&export, source.cli("export bank").exits(0).out).unwrap();
    let report = source.cli(&format!("backup {backup} --keyspace bank --json")).exits(0).json();
    let bank = json!({ "name": "bank", "mode": "linearizable", "keys": saved.len(), "collections": 0 });
    assert_eq!(report["keyspaces"], json!([bank]));
    assert_eq!(report["unread_nodes"], json!([]));
    source.nodes[2].kill();
    source.wait_dead(&[1, 2]);
    let minority = source.cli("scan bank --consistency one --timeout 500ms").exits(3);
    assert_eq!(minority.text(), "");
    drop(source);

    let target = TestCluster::start_as(ONE_NODE);
    let restored = target.cli(&format!("restore {backup} --json")).exits(0);
    assert_eq!((&restored.json()["created"], restored.warnings().as_str()), (&json!(["bank"]), ""));
    let shown = target.cli("keyspace show bank --json").exits(0).json();
    assert_eq!((&shown["mode"], &shown["ttl"]), (&json!("linearizable"), &json!("1h")));
    let copy = check_copy(&target, "bank", &saved);
    target.cli(&format!("put bank/ahead stale --if-revision {}", saved["ahead"].2)).exits(5);
    target.cli(&format!("put bank/ahead changed --if-revision {}", copy["ahead"].2)).exits(0);
    let mut current = contents(&target, "export bank");
    current.get_mut("ahead").unwrap().0 = "second".to_owned();
    current.get_mut("ahead").unwrap().1 = Some(LATER_MS);
    target.cli(&format!("restore {backup}")).refused(5, &["already holds keys"]);
    target.cli(&format!("restore {backup} --overwrite")).exits(0);
    check_copy(&target, "bank", &current);
    target.cli(&format!("restore {backup} --keyspace bank --into renamed")).exits(0);
    check_copy(&target, "renamed", &saved);

    target.cli("keyspace create loaded --mode linearizable --ttl 1h").exits(0);
    target.cli(&format!("load {export} --keyspace loaded")).exits(0);
    target.cli(&format!("load {export} --keyspace loaded --verify")).exits(0);
    check_copy(&target, "loaded", &saved);

    target
        .cli(&format!("restore {backup} --keyspace bank --into default"))
        .exits(0)
        .reports(&["default is not linearizable"]);
    target.cli(&format!("load {export} --verify")).exits(0);
    target.cli(&format!("load {export}")).exits(0);
}

#[test]
fn available_data_enters_a_linearizable_keyspace_only_without_siblings() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let file = path_in(cluster.scratch(), "default.anser");
    let mut samples = Samples::write(&cluster, "default");
    let restore = format!("restore {file} --keyspace default --into restored");
    for keyspace in ["restored", "loaded"] {
        cluster.cli(&format!("keyspace create {keyspace} --mode linearizable")).exits(0);
    }
    cluster.cli(&format!("backup {file}")).exits(0);
    cluster.cli(&restore).refused(2, &["2 keys of the backup have siblings", "nothing changed"]);
    let piped = ["restore", "-", "--keyspace", "default", "--into", "restored"];
    cluster.anser_with_input(&piped, &fs::read(&file).unwrap()).refused(2, &["pipe", "nothing changed"]);
    Samples(BTreeMap::new()).check(&cluster, "restored");

    let mut rows = cluster.cli("export").exits(0).out;
    let loaded = cluster.anser_with_input(&["load", "-", "--keyspace", "loaded", "--json"], &rows).exits(2);
    assert!(loaded.err.contains("has 3 siblings") && loaded.json()["failed"] == 2, "{}", loaded.err);
    samples.0.retain(|_, versions| versions.len() == 1);
    samples.check(&cluster, "loaded");
    rows = br#"{"key":"k","versions":[{"value":1}],"revision":"18446744073709551615"}"#.to_vec();
    cluster
        .anser_with_input(&["load", "-", "--keyspace", "loaded"], &rows)
        .exits(2)
        .reports(&["saved revision is greater"]);

    for key in ["cart", "large"] {
        cluster.cli(&format!("del {key}")).exits(0);
    }
    cluster.cli(&format!("backup {file}")).exits(0);
    cluster.cli(&restore).exits(0).reports(&["mode is linearizable instead of available"]);
    samples.check(&cluster, "restored");
}
