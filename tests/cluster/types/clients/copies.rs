//! Checks of typed values in `scan`, `export`, `load`, `backup` and `restore`.

use super::{anser, create};
use anser_testkit::TestCluster;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Every type, with binary data, extreme scores and expiry, and a string that looks like a collection.
const ROWS: &str = r#"{"key":"set","versions":[{"type":"set","items":["","a",{"base64":"/w=="}]}]}
{"key":"map","versions":[{"type":"map","items":[["f","\u001b"]],"expires_at_ms":4000000000000}]}
{"key":"scores","versions":[{"type":"sorted_set","items":[["a","-inf"],["b",5e-324],["c","inf"]]}]}
{"key":"list","versions":[{"type":"list","items":["b","a","b"]}]}
{"key":"text","versions":[{"value":{"type":"set","items":["a"]},"content_type":"text/plain"}]}
{"key":"counter","versions":[{"value":"7","content_type":"text/plain"}]}
"#;

/// The versions of each row, whichever form it has.
fn versions(rows: &str) -> BTreeMap<String, Value> {
    let entry = |line| {
        let row: Value = serde_json::from_str(line).unwrap();
        let plain = json!([{ "value": row["value"], "content_type": row["content_type"] }]);
        (row["key"].as_str().unwrap().to_owned(), row.get("versions").cloned().unwrap_or(plain))
    };
    rows.lines().map(entry).collect()
}

fn export(cluster: &TestCluster, keyspace: &str) -> String {
    anser(cluster, &format!("export {keyspace}")).exits(0).text()
}

/// Loads rows, and returns the exit status.
fn load(cluster: &TestCluster, options: &str, rows: &str) -> i32 {
    let words = Vec::from_iter(["load", "-", "--keyspace"].into_iter().chain(options.split(' ')));
    cluster.anser_with_input(&words, rows.as_bytes()).code
}

fn revision(cluster: &TestCluster, key: &str) -> u64 {
    anser(cluster, &format!("get {key} --json")).exits(0).json()["revision"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

pub fn exports_and_backups_keep_types(cluster: &TestCluster) {
    create(cluster, &["origin", "registers --mode linearizable"]);
    let file = cluster.scratch().join("typed.anser").display().to_string();
    assert_eq!(load(cluster, "origin", &ROWS.replace("\"7\"", "\"3\"")), 0);
    anser(cluster, "counter add origin/counter 4").exits(0);
    let exported = export(cluster, "origin");
    assert_eq!(versions(&exported), versions(ROWS));
    let ahead =
        exported.replace("{\"key\":\"list\",", "{\"key\":\"list\",\"revision\":\"4000000000000000000\",");
    assert_eq!((load(cluster, "registers", &ahead), load(cluster, "registers --verify", ROWS)), (0, 0));
    assert_eq!(
        load(cluster, "origin --verify", r#"{"key":"list","value":{"type":"list","items":["b","a","b"]}}"#),
        5
    );
    assert_eq!(load(cluster, "guarded", &exported), 2);
    let listed = anser(cluster, "scan origin/list --values --json").exits(0).json();
    assert_eq!(listed, json!({ "key": "list", "collections": versions(ROWS)["list"] }));

    anser(cluster, &format!("backup {file} --keyspace origin,registers")).exits(0);
    let verified = anser(cluster, &format!("backup --verify {file} --json")).exits(0).json();
    assert_eq!(verified["keyspaces"][0]["collections"], 4);
    let saved = revision(cluster, "registers/list");
    anser(cluster, &format!("restore {file} --keyspace registers --into fenced")).exits(0);
    assert!(saved > 4_000_000_000_000_000_000 && revision(cluster, "fenced/list") > saved);
    for (from, into) in [("origin", "origin"), ("registers", "origin"), ("origin", "registers")] {
        for change in [
            "list push @/list c",
            "put @/set text",
            "counter add @/counter 1",
            "del @/text",
            "set add @/text b",
        ] {
            anser(cluster, &change.replace('@', into)).exits(0);
        }
        anser(cluster, &format!("restore {file} --keyspace {from} --into {into} --overwrite")).exits(0);
        assert_eq!(versions(&export(cluster, into)), versions(ROWS), "{from} into {into}");
    }
    anser(cluster, &format!("restore {file} --keyspace origin --into guarded --overwrite"))
        .refused(2, &["nothing changed", "--blind supersede"]);
    hidden_values_are_saved_and_reported(cluster, &file);
}

fn hidden_values_are_saved_and_reported(cluster: &TestCluster, file: &str) {
    anser(cluster, "put origin/list hidden --context none").exits(0);
    let exported = export(cluster, "origin");
    assert_eq!(versions(&exported)["list"][1]["value"], "hidden");
    assert_eq!(load(cluster, "registers", &exported), 5);
    anser(cluster, &format!("backup {file} --keyspace origin")).exits(0);
    anser(cluster, &format!("restore {file} --overwrite")).exits(5).reports(&["origin/list", "1 hidden"]);
    assert_eq!(versions(&export(cluster, "origin")), versions(ROWS));
}
