//! A restore outlasts an outage, and its repetition skips only the keys that are still as it wrote them.
//!
//! I-461: a restore records that it sets up a keyspace before it changes the ring, so that its repetition
//! completes the definition.
//!
//! I-397: a repeated restore skips a key only if an earlier run had it acknowledged, and a read shows that it
//! is unchanged.

use super::failures::fill;
use super::{ONE_NODE, path_in};
use crate::access::{issue, run_as};
use crate::members::start_node;
use anser_testkit::{READY_WITHIN, Running, TestCluster, block_on, run, wait_for};
use std::fs::{self, File};
use std::process::Stdio;

fn records(cluster: &TestCluster) -> usize {
    fs::read_dir(cluster.scratch().join("anser/restores")).unwrap().count()
}

#[test]
fn repetition_skips_only_the_keys_that_are_unchanged() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let samples = fill(&cluster);
    let backup = cluster.cli("backup -").exits(0).out;
    let restore = ["restore", "-", "--keyspace", "default", "--into", "again", "--overwrite", "--json"];
    let interrupt = || cluster.anser_with_input(&restore, &backup[..backup.len() - 1]).exits(2);
    let skipped = || {
        let report = cluster.anser_with_input(&restore, &backup).exits(0).json();
        samples.check(&cluster, "again");
        assert_eq!(report["restored"], samples.0.len());
        report["skipped"].as_u64().unwrap()
    };

    interrupt();
    assert_eq!(records(&cluster), 1);
    let written = cluster.cli("export again").exits(0).text();
    let key =
        |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["key"].as_str().unwrap().to_owned();
    let written: Vec<String> = written.lines().map(key).collect();
    cluster.cli(&format!("put again/{} damaged", written[0])).exits(0);
    cluster.cli(&format!("del again/{}", written[1])).exits(0);
    assert_eq!(skipped(), written.len() as u64 - 2);
    assert_eq!(records(&cluster), 0);
    assert_eq!(skipped(), 0, "a finished restore is not resumed");

    let file = path_in(cluster.scratch(), "backup");
    fs::write(&file, &backup).unwrap();
    let mut command = cluster.command();
    command.args(restore).env("XDG_STATE_HOME", &file);
    run(command, &backup[..backup.len() - 1]).exits(2).reports(&["cannot record the progress", "truncated"]);
}

/// A level that no keyspace can meet stops the restore between a keyspace's creation and its first key.
#[test]
fn repetition_completes_the_definition_of_the_keyspace_that_it_has_begun() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let file = path_in(cluster.scratch(), "backup");
    cluster.cli("keyspace create app --feed 1h --set-order timestamp --ttl 1d").exits(0);
    cluster.cli("put app/key value").exits(0);
    cluster.cli(&format!("backup {file}")).exits(0);
    let definition = |name: &str| {
        let shown = cluster.cli(&format!("keyspace show {name} --json")).exits(0).json();
        ["feed", "set_order", "ttl"].map(|field| shown[field].clone())
    };
    let restore = format!("restore {file} --keyspace app --into copy");
    cluster.cli(&format!("{restore} --consistency three")).exits(2).reports(&["no key was written"]);
    assert_eq!(records(&cluster), 1);
    // This is its state after the first change of the ring.
    cluster.cli("keyspace alter copy --feed off --set-order executor").exits(0);
    cluster.cli(&restore).exits(0);
    assert_eq!(definition("copy"), definition("app"));
    assert_eq!(records(&cluster), 0);

    cluster.cli("keyspace create own --ttl 1d").exits(0);
    let restore = format!("restore {file} --keyspace app --into own --overwrite");
    cluster.cli(&restore).exits(0).reports(&["feed is off instead of 1h"]);
}

/// A client may not create `later`, so its restore stops after it has begun with `default`.
#[test]
fn repetition_completes_the_definition_of_the_default_keyspace() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let file = path_in(cluster.scratch(), "backup");
    issue(&cluster, "client", "job");
    cluster.cli("keyspace create later").exits(0);
    cluster.cli("keyspace alter default --feed 1h --ttl 1d").exits(0);
    cluster.cli(&format!("backup {file}")).exits(0);
    cluster.cli("keyspace drop later --yes").exits(0);
    cluster.cli("keyspace alter default --feed off --ttl off").exits(0);
    run_as(&cluster, "job", &format!("restore {file}")).exits(6);
    cluster.cli("keyspace alter default --feed 1h").exits(0);
    cluster.cli(&format!("restore {file}")).exits(0);
    assert_eq!(cluster.cli("keyspace show default --json").exits(0).json()["ttl"], "1d");
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn changes_of_the_ring_wait_for_a_majority() {
    let cluster = TestCluster::start_with(&["--nodes", "3", "--no-restart"]);
    let file = path_in(cluster.scratch(), "backup");
    let log = cluster.scratch().join("stderr");
    cluster.cli("keyspace create app --feed 1h").exits(0);
    cluster.cli("put app/key value").exits(0);
    cluster.cli("access revoke thief").exits(0);
    cluster.cli(&format!("backup {file}")).exits(0);
    cluster.cli("access reset thief").exits(0);
    cluster.take_down(&[1, 2]);
    // The first has a keyspace to create, and the second a name to revoke.
    let restores = ["--keyspace app --into copy", "--keyspace default --access --overwrite"].map(|options| {
        let mut command = cluster.command();
        command.args(["restore", &file]).args(options.split(' '));
        let restore = Running::spawn(command.stdout(Stdio::null()).stderr(File::create(&log).unwrap()));
        wait_for("the restore waits", READY_WITHIN, || {
            fs::read_to_string(&log).unwrap().contains("waiting up to")
        });
        fs::remove_file(&log).unwrap();
        restore
    });
    let _node = start_node(&cluster.nodes[1].directory);
    for mut restore in restores {
        assert!(restore.wait().unwrap().success());
    }
    assert_eq!(cluster.cli("get copy/key").exits(0).text().trim(), "value");
    assert!(cluster.cli("access list").exits(0).text().contains("thief"));
}

#[test]
#[ignore = "writes much data"]
fn half_written_list_is_completed_and_not_duplicated() {
    const ITEMS: u64 = 120;
    let cluster = TestCluster::start_as(ONE_NODE);
    cluster.cli("keyspace create app --mode linearizable").exits(0);
    let length = |keyspace| {
        block_on(async { cluster.client().await.keyspace(keyspace).list("jobs").len().await.unwrap() })
    };
    block_on(async {
        let keys = cluster.client().await.keyspace("app").with_timeout(READY_WITHIN);
        for _ in 0..ITEMS {
            let mut item = vec![0; 100_000];
            getrandom::fill(&mut item).unwrap();
            keys.list("jobs").extend_back([item]).await.unwrap();
        }
    });
    let backup = cluster.cli("backup - --keyspace app").exits(0).out;
    let restore = ["restore", "-", "--keyspace", "app", "--into", "copy", "--overwrite"];
    cluster.anser_with_input(&restore, &backup[..backup.len() * 3 / 4]).exits(2);
    assert!((1..ITEMS).contains(&length("copy")));
    cluster.anser_with_input(&restore, &backup).exits(0).reports(&["resuming"]);
    assert_eq!(length("copy"), ITEMS);
}
