//! The current build reads the timed counters and the quota of a saved data directory, and accepts its
//! contexts. `save_aging.sh` created the fixture.

use crate::data::restore_saved;
use anser_testkit::{Setup, TestCluster};
use std::fs;

/// The sorted values of a key's siblings.
fn values(cluster: &TestCluster, key: &str) -> Vec<String> {
    let found = cluster.cli(&format!("get {key} --json")).json();
    let versions = found["versions"].as_array().unwrap();
    let mut values = Vec::from_iter(versions.iter().map(|version| version["value"].as_str().unwrap().into()));
    values.sort();
    values
}

#[test]
fn saved_contexts_and_quota_still_hold() {
    for archive in crate::of_releases("aging.tar.gz") {
        let mut cluster = restore_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        cluster.run_dev();
        assert_eq!(cluster.cli("keyspace show logs --json").exits(0).json()["quota"], "50MiB");

        assert_eq!(values(&cluster, "setting"), ["setting 3"]);
        cluster.cli("put setting new").exits(0);
        assert_eq!(values(&cluster, "setting"), ["new"]);

        let context = |name| fs::read_to_string(cluster.dir.join(name)).unwrap().trim().to_owned();
        cluster.cli(&format!("put cart stale --context {}", context("stale.context"))).exits(0);
        assert_eq!(values(&cluster, "cart"), ["cart 3", "stale"]);
        cluster.cli(&format!("put cart current --context {}", context("current.context"))).exits(0);
        assert_eq!(values(&cluster, "cart"), ["current", "stale"]);
    }
}
