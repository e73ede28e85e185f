//! The repetition of a restore skips the keys that are still as it wrote them, and no other.

use super::failures::fill;
use super::{ONE_NODE, path_in};
use anser_testkit::{READY_WITHIN, TestCluster, block_on, run};
use std::fs;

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
