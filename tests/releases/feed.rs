//! The current build continues a change feed from a saved cursor, without a resync. The changes are in
//! SSTables and in the commit log. `save_feed.sh` created the fixtures.

use crate::data::{check_directories, start_saved};
use anser_testkit::{Setup, TestCluster};
use serde_json::{Map, Value, json};

/// The keys that have changed since the saved cursor, with their values. That of a deleted key is null.
fn changes(cluster: &TestCluster, keyspace: &str) -> Value {
    let cursor = cluster.dir.join(format!("{keyspace}.cursor"));
    let printed =
        cluster.anser(&["feed", keyspace, "--cursor-file", cursor.to_str().unwrap()]).exits(0).text();
    let mut values = Map::new();
    for line in printed.lines() {
        let event: Value = serde_json::from_str(line).unwrap();
        assert_ne!(event["event"], "resync", "{printed}");
        if let Some(key) = event["key"].as_str() {
            values.insert(key.to_owned(), event["versions"][0]["value"].clone());
        }
    }
    Value::Object(values)
}

#[test]
fn saved_feed_continues_from_its_cursor() {
    let expected = json!({
        "added": "new",
        "erased": null,
        "flushed-delete": null,
        "flushed-put": "new",
        "logged-delete": null,
        "logged-put": "new",
    });
    for archive in crate::of_releases("feed.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        for keyspace in ["available", "linearizable"] {
            cluster.cli(&format!("put {keyspace}/added new")).exits(0);
            assert_eq!(changes(&cluster, keyspace), expected, "{keyspace}");
        }
        cluster.stop();
        check_directories(&cluster);
    }
}
