//! Concurrent writes create siblings, and a write with their combined context resolves them.

use anser_testkit::{CommandOutput, TestCluster};
use serde_json::Value;

/// Runs commands on one key.
struct OneKey<'a> {
    cluster: &'a TestCluster,
    key: &'a str,
}

impl OneKey<'_> {
    /// Writes a value and returns the context. Writes to all replicas, so that the choice of the next minter
    /// does not matter.
    fn put(&self, value: &str, more: &[&str]) -> String {
        let words = [&["put", self.key, value, "--consistency", "all", "--json"], more].concat();
        let json = self.cluster.anser(&words).exits(0).json();
        assert_eq!(json["receipt"]["durable"], 3, "{json}");
        json["context"].as_str().unwrap().to_owned()
    }

    fn get(&self) -> CommandOutput {
        self.cluster.anser(&["get", self.key, "--json"])
    }

    /// Returns the sorted values and their context, and checks that the exit status matches their number.
    fn values(&self) -> (Vec<String>, String) {
        let output = self.get();
        let json = output.json();
        let versions = json["versions"].as_array().unwrap();
        let code = match versions.len() {
            0 => 1,
            1 => 0,
            _ => 5,
        };
        output.exits(code);
        let text = |version: &Value| version["value"].as_str().unwrap().to_owned();
        let mut values: Vec<String> = versions.iter().map(text).collect();
        values.sort();
        (values, json["context"].as_str().unwrap().to_owned())
    }
}

#[test]
fn concurrent_writes_create_siblings() {
    let cluster = TestCluster::start();
    two_writers_with_the_same_context(&OneKey { cluster: &cluster, key: "cart" });
    a_stale_context(&OneKey { cluster: &cluster, key: "stale" });
    without_context(&OneKey { cluster: &cluster, key: "blind" });
    deletes(&OneKey { cluster: &cluster, key: "gone" });
    documents(&cluster);
}

fn two_writers_with_the_same_context(key: &OneKey<'_>) {
    let seen = key.put("bread", &[]);
    key.put("bread, milk", &["--context", &seen]);
    key.put("bread, eggs", &["--context", &seen]);
    let (values, both) = key.values();
    assert_eq!(values, ["bread, eggs", "bread, milk"]);

    // Without `--json`, the versions are listed on stderr; `--all` prints them on stdout.
    let listed = key.cluster.anser(&["get", key.key]).exits(5);
    assert_eq!(listed.text(), "");
    assert!(listed.err.contains("bread, eggs") && listed.err.contains("bread, milk"), "{}", listed.err);
    let all = key.cluster.anser(&["get", key.key, "--all"]).exits(5).text();
    let mut lines: Vec<&str> = all.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["bread, eggs", "bread, milk"]);

    key.put("bread, milk, eggs", &["--context", &both]);
    assert_eq!(key.values().0, ["bread, milk, eggs"]);
}

fn a_stale_context(key: &OneKey<'_>) {
    let first = key.put("1", &[]);
    let second = key.put("2", &["--context", &first]);
    assert_eq!(key.values().0, ["2"]);
    // A writer that saw only 1 must not supersede 2.
    key.put("3", &["--context", &first]);
    assert_eq!(key.values().0, ["2", "3"]);
    // A writer that saw only 2 must not supersede 3.
    key.put("4", &["--context", &second]);
    let (values, all) = key.values();
    assert_eq!(values, ["3", "4"]);
    key.put("5", &["--context", &all]);
    assert_eq!(key.values().0, ["5"]);
    // Reusing the combined context does not supersede later writes.
    key.put("6", &["--context", &all]);
    assert_eq!(key.values().0, ["5", "6"]);
}

fn without_context(key: &OneKey<'_>) {
    key.put("1", &[]);
    key.put("2", &[]);
    assert_eq!(key.values().0, ["2"], "a write without context supersedes");
    key.put("3", &["--context", "none"]);
    assert_eq!(key.values().0, ["2", "3"], "`none` creates a sibling");
    key.put("4", &[]);
    assert_eq!(key.values().0, ["4"], "a write without context supersedes both siblings");
}

fn deletes(key: &OneKey<'_>) {
    let delete = |more: &[&str]| {
        let words = [&["del", key.key, "--consistency", "all", "--json"], more].concat();
        key.cluster.anser(&words).exits(0).json()
    };
    assert_eq!(delete(&[])["receipt"]["durable"], 3, "deleting a missing key succeeds");
    let first = key.put("1", &[]);
    delete(&[]);
    assert_eq!(key.values().0, [] as [&str; 0]);
    let missing = key.cluster.anser(&["get", key.key]);
    missing.refused(1, &["does not exist"]);
    // A delete that saw only 1 does not remove later writes.
    key.put("2", &[]);
    delete(&["--context", &first]);
    assert_eq!(key.values().0, ["2"]);
    delete(&["--context", &key.values().1]);
    assert_eq!(key.values().0, [] as [&str; 0]);
    // The context of a missing key is valid for a write.
    let context = key.values().1;
    key.put("3", &["--context", &context]);
    assert_eq!(key.values().0, ["3"]);
}

/// Checks the JSON fields and raw output that scripts rely on.
fn documents(cluster: &TestCluster) {
    let path = "default/shape/of/it";
    let put = cluster.anser(&["put", path, "hé", "--json"]).exits(0).json();
    let receipt = &put["receipt"];
    assert_eq!((&receipt["replicas"], &receipt["fallbacks"]), (&3.into(), &0.into()), "{put}");
    assert!(receipt["durable"].as_u64().is_some_and(|durable| durable >= 2), "{put}");
    assert_eq!((&receipt["step"], &receipt["consistency"]), (&1.into(), &"quorum".into()), "{put}");
    let get = cluster.anser(&["get", path, "--json"]).exits(0).json();
    assert_eq!(
        (&get["keyspace"], &get["key"], &get["found"]),
        (&"default".into(), &"shape/of/it".into(), &true.into())
    );
    let version = &get["versions"][0];
    assert_eq!((&version["value"], &version["value_base64"]), (&"hé".into(), &"aMOp".into()), "{get}");
    assert_eq!(version["content_type"], "text/plain");
    assert!(version["written_at_ms"].as_u64().is_some_and(|ms| ms > 1_700_000_000_000), "{get}");
    assert!(version["dot"].is_string() && get["context"].is_string(), "{get}");
    assert!(get["receipt"]["answered"].as_u64().is_some_and(|answered| answered >= 2), "{get}");
    let bytes = [0xff, 0x00, b'\n'];
    cluster.anser_with_input(&["put", "bytes", "-"], &bytes).exits(0);
    assert_eq!(cluster.anser(&["get", "bytes"]).exits(0).out, bytes, "bytes are printed as they are");
    let get = cluster.anser(&["get", "bytes", "--json"]).exits(0).json();
    assert_eq!(
        (&get["versions"][0]["value"], &get["versions"][0]["value_base64"]),
        (&Value::Null, &"/wAK".into())
    );
}
