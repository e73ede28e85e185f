//! `backup`, `restore`, `export` and `load` carry every acknowledged write to another cluster or keyspace,
//! and fail without losing anything.

mod access;
mod failures;
mod incremental;
mod linearizable;
mod overwrite;
mod resume;
mod retention;
mod samples;
mod snapshots;
mod undo;

use anser_client::Level;
use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{Setup, TestCluster};
use samples::Samples;
use serde_json::json;
use std::fs;
use std::path::Path;

const ONE_NODE: Setup = Setup { words: &["--nodes", "1"], settings: &[], alone: false, confined: false };

fn path_in(directory: &Path, name: &str) -> String {
    directory.join(name).to_str().unwrap().to_owned()
}

/// A new five-node cluster, with its own CA and a data centre that the source does not have.
fn five_nodes() -> TestCluster {
    let settings = &[("ANSER_NODE_DC", "west")];
    TestCluster::start_as(Setup { words: &["--nodes", "5"], settings, ..Setup::default() })
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn copies_taken_under_load_with_a_node_down_hold_everything_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let file = path_in(directory.path(), "all.anser");
    let source = TestCluster::start_with(&["--no-restart"]);
    source.cli("keyspace create carts --replicas dc1=3 --blind reject").exits(0);
    let samples = Samples::write(&source, "carts");
    // Values without expiry must not acquire the TTL that their keyspace got later.
    source.cli("keyspace alter carts --ttl 1h").exits(0);
    let earlier = Load::start(source.profile(), "earlier", Plan::default());
    earlier.await_writes(300);
    source.nodes[1].kill();
    let meanwhile = Load::start(source.profile(), "meanwhile", Plan { writers: 2, ..Plan::default() });
    earlier.await_writes(300);
    meanwhile.await_writes(10);
    let ledger = earlier.end();
    let backup = source.cli(&format!("backup {file} --json")).exits(0);
    let [export, carts] = ["export", "export carts"].map(|line| source.cli(line).exits(0));
    meanwhile.await_writes(10);
    meanwhile.end().assert_valid_reads();
    assert_eq!(backup.json()["unread_nodes"], json!(["n2"]));
    assert!(backup.err.contains("n2") && export.err.contains("n2"), "{}{}", backup.err, export.err);
    source.wait_dead(&[1]);
    source
        .cli(&format!("backup {file} --consistency all --timeout 1s"))
        .exits(3)
        .reports(&["no file was created or changed"]);
    drop(source);

    let target = five_nodes();
    let restored = target.cli(&format!("restore {file} --json")).exits(0);
    assert_eq!(restored.json()["restored"], backup.json()["keys"]);
    assert!(restored.err.contains("replicas is 3 instead of {dc1:3}"), "{}", restored.err);
    let shown = target.cli("keyspace show carts --json").exits(0).json();
    assert_eq!((&shown["blind"], &shown["ttl"]), (&json!("reject"), &json!("1h")));
    target.assert_holds(&ledger, Some(Level::Quorum));
    samples.check(&target, "carts");
    drop(target);

    let target = five_nodes();
    target.anser_with_input(&["load", "-"], &export.out).exits(0);
    target.cli("keyspace create carts --blind reject --ttl 1h").exits(0);
    target.anser_with_input(&["load", "-", "--keyspace", "carts"], &carts.out).exits(0);
    target.assert_holds(&ledger, Some(Level::Quorum));
    samples.check(&target, "carts");
    println!("{} acknowledged keys are in both copies; {}", ledger.acknowledged(), backup.text());
}

#[test]
fn keys_are_copied_exactly_in_parts_through_pipes_and_under_other_names() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let samples = Samples::write(&cluster, "default");
    let parts = [1, 2, 3].map(|number| {
        let file = path_in(cluster.scratch(), &format!("part{number}"));
        cluster.cli(&format!("backup {file} --keyspace default --part {number}/3")).exits(0);
        file
    });
    let report = cluster.cli(&format!("restore {} --keyspace default --into a --json", parts.join(" ")));
    assert_eq!(report.exits(0).json()["restored"], samples.0.len(), "the parts do not overlap");
    samples.check(&cluster, "a");
    cluster
        .cli(&format!("restore {} --keyspace default --into part", parts[0]))
        .exits(0)
        .reports(&["only 1 of 3 parts"]);

    let piped = cluster.cli("backup /dev/fd/1 --keyspace a part").exits(0).reports(&["backed up"]);
    cluster.anser_with_input(&["restore", "-", "--keyspace", "a", "--into", "b"], &piped.out).exits(0);
    samples.check(&cluster, "b");

    let export = path_in(cluster.scratch(), "a.jsonl");
    fs::write(&export, cluster.cli("export a").exits(0).out).unwrap();
    cluster.cli("keyspace create c").exits(0);
    cluster.cli(&format!("load {export} --keyspace c")).exits(0);
    samples.check(&cluster, "c");
    cluster.cli(&format!("load {export} --keyspace c --verify")).exits(0);
    cluster.cli("put c/expiring soon").exits(0);
    cluster.cli(&format!("load {export} --keyspace c --verify")).exits(5).reports(&["expiry times"]);
}

#[test]
fn unused_default_keyspace_takes_the_properties_in_the_backup() {
    let cluster = TestCluster::start_as(ONE_NODE);
    cluster.cli("keyspace alter default --ttl 7d --blind sibling --set-order timestamp").exits(0);
    let backup = cluster.cli("backup -").exits(0).out;
    let restore = || cluster.anser_with_input(&["restore", "-"], &backup).exits(0).warnings();
    cluster.cli("keyspace alter default --ttl 1d --set-order executor").exits(0);
    let notes = restore();
    assert!(notes.contains("ttl is 1d instead of 7d"), "an altered keyspace keeps its properties");
    assert!(notes.contains("set_order is executor instead of timestamp"), "{notes}");
    cluster.cli("keyspace alter default --ttl off --blind supersede").exits(0);
    assert_eq!(restore(), "");
    let shown = cluster.cli("keyspace show default --json").json();
    assert_eq!((&shown["blind"], &shown["ttl"]), (&json!("sibling"), &json!("7d")));
    assert_eq!(shown["set_order"], "timestamp");

    cluster.anser_with_input(&["restore", "-", "--keyspace", "default", "--into", "copy"], &backup).exits(0);
    assert_eq!(cluster.cli("keyspace show copy --json").exits(0).json()["set_order"], "timestamp");
}

#[test]
fn dropped_siblings_and_an_unmeetable_level_are_reported() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let samples = Samples::write(&cluster, "default");
    let [export, backup] = ["export", "backup -"].map(|line| cluster.cli(line).exits(0).out);
    let run =
        |line: &str, input: &[u8]| cluster.anser_with_input(&line.split(' ').collect::<Vec<_>>(), input);
    cluster.cli("keyspace create latest --conflicts last_write_wins").exits(0);
    run("load - --keyspace latest", &export).exits(0).reports(&["2 keys had siblings"]);
    let restored = run("restore - --keyspace default --into latest --overwrite --json", &backup).exits(0);
    assert_eq!(restored.json()["resolved"], 2);

    run("restore - --overwrite --consistency three", &backup)
        .refused(2, &["needs 3 replicas", "no key was written"]);
    samples.check(&cluster, "default");
}

#[test]
fn restore_continues_after_a_value_that_is_too_large() {
    let source = TestCluster::start_as(ONE_NODE);
    let samples = Samples::write(&source, "default");
    let backup = source.cli("backup -").exits(0).out;
    drop(source);
    let target = TestCluster::start_as(Setup { settings: &[("ANSER_LIMITS_MAX_VALUE", "1KiB")], ..ONE_NODE });
    let output =
        target.anser_with_input(&["restore", "-", "--json"], &backup).exits(2).reports(&["default/large"]);
    assert_eq!(
        (&output.json()["restored"], &output.json()["failed"]),
        (&json!(samples.0.len() - 1), &json!(1))
    );
}
