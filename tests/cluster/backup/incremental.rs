//! Incremental backups are small, restore exactly, and are refused without their bases.

use super::samples::Samples;
use super::{ONE_NODE, path_in};
use anser_testkit::TestCluster;
use serde_json::{Value, json};
use std::fs;

const KEYS: usize = 1_500;

/// Writes every `step`-th key.
fn write(cluster: &TestCluster, keyspace: &str, step: usize) {
    let row = |number| {
        let value = [0; 4].map(|_| getrandom::u64().unwrap());
        format!("{}\n", json!({ "key": format!("{{{}}}{number}", number % 7), "value": value }))
    };
    let rows: String = (0..KEYS).step_by(step).map(row).collect();
    cluster.anser_with_input(&["load", "-", "--keyspace", keyspace], rows.as_bytes()).exits(0);
}

/// The sorted rows of an export, without their revisions.
fn rows(cluster: &TestCluster, keyspace: &str) -> Vec<String> {
    let without_revision = |line| {
        let mut row: Value = serde_json::from_str(line).unwrap();
        row["revision"] = Value::Null;
        row.to_string()
    };
    let export = cluster.cli(&format!("export {keyspace}")).exits(0).text();
    let mut rows: Vec<String> = export.lines().map(without_revision).collect();
    rows.sort();
    rows
}

#[test]
fn chain_is_small_and_restores_exactly() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let [sunday, monday, tuesday] =
        ["sunday", "monday", "tuesday"].map(|name| path_in(cluster.scratch(), name));
    let back_up = |words: &str| cluster.cli(&format!("backup {words} --json")).exits(0).json();
    cluster.cli("keyspace create events --grouped").exits(0);
    cluster.cli("keyspace create bank --mode linearizable").exits(0);
    let keyspaces = ["default", "events", "bank"];
    keyspaces.iter().for_each(|keyspace| write(&cluster, keyspace, 1));
    let full = back_up(&sunday)["bytes"].as_u64().unwrap();
    for keyspace in keyspaces {
        write(&cluster, keyspace, 100);
        cluster.cli(&format!("del {keyspace}/{{1}}1")).exits(0);
    }
    let incremental = back_up(&format!("{monday} --base {sunday}"))["bytes"].as_u64().unwrap();
    assert!(incremental * 100 < full * 3, "{incremental} of {full} bytes");

    cluster.cli("keyspace drop events").exits(0);
    cluster.cli("keyspace create events").exits(0);
    write(&cluster, "events", 10);
    cluster.cli("keyspace create carts").exits(0);
    let samples = Samples::write(&cluster, "carts");
    assert_eq!(back_up(&format!("{tuesday} --base {monday}"))["bases"], json!([monday, sunday]));
    let expected = keyspaces.map(|keyspace| rows(&cluster, keyspace));
    let store = tempfile::tempdir().unwrap();
    let renamed = [(sunday, "1"), (monday, "2"), (tuesday, "3")].map(|(file, name)| {
        fs::copy(file, store.path().join(name)).unwrap();
        path_in(store.path(), name)
    });
    drop(cluster);

    let target = TestCluster::start_as(ONE_NODE);
    target.cli(&format!("restore {}", renamed.join(" "))).exits(0).reports(&["only as a base"]);
    assert_eq!(keyspaces.map(|keyspace| rows(&target, keyspace)), expected);
    samples.check(&target, "carts");
}

#[test]
fn broken_chain_changes_nothing_and_a_job_starts_a_new_one() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let [full, next, moved] = ["full", "next", "moved"].map(|name| path_in(cluster.scratch(), name));
    write(&cluster, "default", 10);
    cluster.cli(&format!("backup {full}")).exits(0);
    cluster.cli(&format!("backup {next} --base {full} --part 1/2")).refused(2, &["part 1/1 instead of 1/2"]);
    cluster.cli(&format!("backup {next} --base {full}")).exits(0);
    cluster.cli(&format!("backup {full} --base {next}")).refused(2, &["belongs to the chain"]);

    let restore = format!("restore {next} --keyspace default --into copy");
    fs::rename(&full, &moved).unwrap();
    cluster.cli(&restore).refused(2, &["base full is missing", "--base"]);
    let mut damaged = fs::read(&moved).unwrap();
    damaged[1_000] ^= 1;
    fs::write(&full, &damaged).unwrap();
    cluster.cli(&restore).refused(2, &[&full, "corrupt", "nothing changed"]);
    let piped = ["restore", "-", "--base", &full, "--keyspace", "default", "--into", "copy"];
    cluster.anser_with_input(&piped, &fs::read(&next).unwrap()).refused(2, &["corrupt", "nothing changed"]);
    cluster.cli(&format!("backup {next}2 --base {next}")).refused(2, &["corrupt", "no file was created"]);
    cluster.cli("keyspace show copy").exits(2);
    cluster.cli(&format!("{restore} --base {moved}")).exits(0);
    assert_eq!(rows(&cluster, "copy"), rows(&cluster, "default"));
    cluster.cli(&format!("backup {moved}")).exits(0).reports(&["can no longer be restored"]);
    cluster.cli(&format!("backup {next} --base {moved} --keyspace copy")).exits(0);
    cluster.cli(&format!("restore {moved} {next} --overwrite")).exits(0).reports(&["its keyspace default"]);

    let store = tempfile::tempdir().unwrap();
    let pattern = path_in(store.path(), "{time}");
    let job = format!("backup {pattern} --base {pattern} --full-every 2 --keep 1 --json");
    for files in [1, 2, 1] {
        assert_eq!(cluster.cli(&job).exits(0).json()["bases"].as_array().unwrap().len(), files - 1);
        assert_eq!(fs::read_dir(store.path()).unwrap().count(), files);
    }
    let newest = fs::read_dir(store.path()).unwrap().next().unwrap().unwrap().path();
    fs::write(newest, damaged).unwrap();
    cluster.cli(&job).exits(0).reports(&["warning: writing a full backup"]);
}
