//! `anser store salvage` turns an intact, a quarantined or a damaged directory into a backup that restores.
//!
//! I-209: a salvage changes nothing in its directory.

use crate::store_check::contents;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{
    CommandOutput, READY_WITHIN, Setup, TestCluster, http_get, node_command, program, run, wait_for,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Fills an element in the middle of the list `bank/jobs`.
const MIDDLE: &str = "the middle of a list";
/// The start of each row of a volume.
const ROW_MAGIC: &[u8] = b"ANSERRW1";

/// The siblings or elements of each key.
type Export = BTreeMap<String, Vec<Value>>;

fn salvage(dir: &Path, file: &Path) -> CommandOutput {
    run(program().args(["store", "salvage", "--json"]).arg(dir).arg(file), b"")
}

fn load(cluster: &TestCluster, keyspace: &str, rows: impl IntoIterator<Item = Value>) {
    let rows: Vec<String> = rows.into_iter().map(|row| row.to_string()).collect();
    cluster.anser_with_input(&["load", "-", "--keyspace", keyspace], rows.join("\n").as_bytes()).exits(0);
}

/// The values of a keyspace, without their revisions, the order of siblings and the bounds of pieces.
fn export(cluster: &TestCluster, keyspace: &str) -> Export {
    let mut keys = Export::new();
    for line in cluster.anser(&["export", keyspace]).exits(0).text().lines() {
        let row: Value = serde_json::from_str(line).unwrap();
        let mut versions = row["versions"].as_array().cloned().unwrap_or_else(|| vec![row.clone()]);
        versions.sort_by_key(|version| version["value"].to_string());
        let parts = keys.entry(row["key"].as_str().unwrap().to_owned()).or_default();
        for version in versions {
            let items =
                version["items"].as_array().cloned().unwrap_or_else(|| vec![version["value"].clone()]);
            parts.extend(
                items.into_iter().map(|item| json!([version["type"], version["expires_at_ms"], item])),
            );
        }
    }
    keys
}

/// One node with every kind of value in `default` and `bank`, in SSTables, value tables and the log.
fn filled_node() -> TestCluster {
    let settings = &[("ANSER_LIMITS_MEMORY", "128MiB")];
    let cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    cluster.cli("keyspace create bank --mode linearizable --grouped").exits(0);
    cluster.cli("keyspace alter bank --compression off").exits(0);
    for keyspace in ["default", "bank"] {
        for command in [
            "put @/changed old",
            "put @/deleted old",
            "put @/expiring v --ttl 1d",
            "counter add @/visits 7",
            "map set @/{ada}home city London",
            "set add @/{ada}tags a b",
        ] {
            cluster.cli(&command.replace('@', keyspace)).exits(0);
        }
    }
    load(
        &cluster,
        "default",
        [json!({ "key": "siblings", "versions": [{ "value": "a" }, { "value": "b" }] })],
    );
    let piece = |piece: u32| {
        let mut items: Vec<String> = (0..500).map(|item| format!("{piece}{item:01000}")).collect();
        if piece == 5 {
            items[0] = MIDDLE.repeat(50);
        }
        json!({ "key": "jobs", "versions": [{ "type": "list", "items": items, "offset": piece * 500, "last": piece == 9 }] })
    };
    load(&cluster, "bank", (0..10).map(piece));
    let large = |number: u32| json!({ "key": format!("large-{number}"), "value": format!("{number:05}").repeat(20_000) });
    load(&cluster, "default", (0..150).map(large));
    wait_for("memtables are flushed", READY_WITHIN, || cluster.metric("anser_flushes_total", &[]) >= 2.0);
    for keyspace in ["default", "bank"] {
        cluster.cli(&format!("put {keyspace}/changed new")).exits(0);
        cluster.cli(&format!("del {keyspace}/deleted")).exits(0);
    }
    cluster
}

fn data_and_file(cluster: &TestCluster) -> (PathBuf, PathBuf) {
    (cluster.nodes[0].directory.join("data"), cluster.scratch().join("salvaged.anser"))
}

/// Restores a backup into a new cluster, in place of the stopped one.
fn restore_anew(cluster: &mut TestCluster, file: &Path) {
    cluster.nodes[0].wipe();
    cluster.run_dev();
    cluster.anser(&["restore", file.to_str().unwrap()]).exits(0);
}

#[test]
fn quarantined_directory_is_salvaged_unchanged_and_restored() {
    let mut cluster = filled_node();
    let expected = ["default", "bank"].map(|keyspace| export(&cluster, keyspace));
    let (data, file) = data_and_file(&cluster);
    salvage(&data, &file).refused(2, &["in use"]);
    cluster.stop();
    salvage(&data, &data.join("backup")).refused(2, &["inside the data directory"]);
    for identity in ["identity", "store/identity"] {
        fs::remove_file(data.join(identity)).unwrap();
    }
    run(cluster.dev_command(), b"").exits(2).reports(&["anser store salvage", "--ignore-quarantine"]);

    let quarantined = data.with_extension("aside-1");
    let before = contents(&quarantined);
    run(Command::new("chmod").args(["-R", "a-w"]).arg(&quarantined), b"").exits(0);
    let output = salvage(&quarantined, &file);
    run(Command::new("chmod").args(["-R", "u+w"]).arg(&quarantined), b"").exits(0);
    let report = output.exits(0).json();
    assert_eq!(report["complete"], true, "{report}");
    assert!(contents(&quarantined) == before, "the salvage modified or created a file");
    fs::remove_dir_all(quarantined).unwrap();
    restore_anew(&mut cluster, &file);
    assert!(["default", "bank"].map(|keyspace| export(&cluster, keyspace)) == expected);
    assert_eq!(cluster.cli("keyspace show bank --json").exits(0).json()["grouped"], true);
}

#[test]
#[ignore = "fills a node and salvages it"]
fn volumes_are_searched_if_both_catalogues_are_lost() {
    let mut cluster = filled_node();
    let expected = ["default", "bank"].map(|keyspace| export(&cluster, keyspace));
    cluster.stop();
    let (data, file) = data_and_file(&cluster);
    for catalogue in ["store/catalogue-a", "store/catalogue-b"] {
        fs::remove_dir_all(data.join(catalogue)).unwrap();
    }
    let report = salvage(&data, &file).exits(0).json();
    assert_eq!(report["complete"], false, "{report}");
    assert!(report["stale"]["count"].as_u64() >= report["keys"].as_u64(), "{report}");
    restore_anew(&mut cluster, &file);
    assert!(["default", "bank"].map(|keyspace| export(&cluster, keyspace)) == expected);
}

#[test]
#[ignore = "fills a node and salvages it"]
fn flushed_keys_are_salvaged_without_the_log_and_the_ring_record() {
    let mut cluster = filled_node();
    let expected = export(&cluster, "default");
    cluster.stop();
    let (data, file) = data_and_file(&cluster);
    for part in ["store/log", "store/slots"] {
        fs::remove_dir_all(data.join(part)).unwrap();
    }
    let report = salvage(&data, &file).exits(0).json();
    assert!(report["problems"].to_string().contains("no ring record"), "{report}");

    // Without any key, the previous backup stays.
    fs::remove_dir_all(data.join("store/volumes")).unwrap();
    salvage(&data, &file).refused(2, &["no key to save"]);
    restore_anew(&mut cluster, &file);
    let mut restored = export(&cluster, "default");
    restored.retain(|key, _| key.starts_with("large-"));
    assert!(!restored.is_empty() && restored.iter().all(|(key, value)| expected[key] == *value));
}

#[test]
fn hints_are_salvaged_and_reported_as_partial() {
    // With two nodes, the survivor is the fallback node of every key.
    let cluster = TestCluster::start_with(&["--nodes", "2", "--no-restart"]);
    cluster.cli("keyspace create single --replicas 1").exits(0);
    cluster.wait_ring_known();
    cluster.take_down(&[1]);
    load(&cluster, "single", (0..60).map(|number| json!({ "key": format!("key-{number}"), "value": "v" })));
    cluster.nodes[0].kill();
    let (data, file) = data_and_file(&cluster);
    let report = salvage(&data, &file).exits(0).json();
    assert_eq!(report["keys"], 60, "{report}");
    assert!((1..60).contains(&report["partial"]["count"].as_u64().unwrap()), "{report}");
    assert_eq!(report["unread_nodes"].as_array().unwrap().len(), 1, "{report}");
}

/// Damages every occurrence of `text` in a volume, and then the parity row, which is the last one.
fn destroy(volume: &Path, text: &[u8]) {
    let mut content = fs::read(volume).unwrap();
    let places: Vec<usize> = (0..content.len()).filter(|place| content[*place..].starts_with(text)).collect();
    if places.is_empty() {
        return;
    }
    for place in places {
        content[place] ^= 1;
    }
    let parity = content.windows(ROW_MAGIC.len()).rposition(|window| window == ROW_MAGIC).unwrap();
    content[parity..].fill(0xff);
    fs::write(volume, content).unwrap();
}

#[test]
#[ignore = "fills a node and salvages it"]
fn collection_with_a_missing_page_is_reported_and_restores_as_a_prefix() {
    let mut cluster = filled_node();
    // The register is then in the log, and shares no block with the page.
    cluster.cli("list push bank/jobs last").exits(0);
    let expected = export(&cluster, "bank").remove("jobs").unwrap();
    cluster.stop();
    let (data, file) = data_and_file(&cluster);
    for volume in fs::read_dir(data.join("store/volumes")).unwrap() {
        destroy(&volume.unwrap().path().join("db"), MIDDLE.as_bytes());
    }
    let report = salvage(&data, &file).exits(0).json();
    restore_anew(&mut cluster, &file);
    let restored = export(&cluster, "bank").remove("jobs").unwrap_or_default();
    assert!(restored.len() < expected.len() && expected.starts_with(&restored), "{report}");
    // The bad block may also have held an inner page, which every piece needs.
    let doubt = if restored.is_empty() { "unreadable" } else { "truncated" };
    assert_eq!(report[doubt]["keys"], json!(["bank/jobs"]), "{report}");
}

#[test]
fn removed_member_is_salvaged_with_its_keyspaces() {
    let cluster = TestCluster::start_with(&["--nodes", "4", "--no-restart"]);
    cluster.cli("keyspace create everywhere --replicas 4").exits(0);
    cluster.wait_ring_known();
    cluster.cli("put everywhere/key value --consistency all").exits(0);
    cluster.take_down(&[1]);
    cluster.cli("cluster remove n2 --dead --fewer-replicas").exits(0);
    let node = &cluster.nodes[1];
    let command = node_command(node.directory.join("node.toml"));
    let running = StandaloneNode::start(command, node.http, node.directory.join("log"));
    wait_for("the node knows that it was removed", READY_WITHIN, || {
        http_get(node.http, "/ready").is_some_and(|(_, page)| page.contains("was permanently removed"))
    });
    running.stop();

    let file = cluster.scratch().join("salvaged.anser");
    let report = salvage(&node.directory.join("data"), &file).exits(0).json();
    assert_eq!(report["complete"], true, "{report}");
    cluster
        .anser(&["restore", file.to_str().unwrap(), "--keyspace", "everywhere", "--into", "default"])
        .exits(0);
    assert_eq!(cluster.cli("get key").exits(0).text(), "value");
}
