//! The current build reads and changes the keyspace options in the ring record of a saved data directory.
//! `save_options.sh` created the fixture.

use crate::data::restore_saved;
use anser_testkit::{Setup, TestCluster};

fn set_order(cluster: &TestCluster, keyspace: &str) -> serde_json::Value {
    cluster.cli(&format!("keyspace show {keyspace} --json")).exits(0).json()["set_order"].clone()
}

#[test]
fn saved_keyspace_options_are_read_and_changed() {
    for archive in crate::of_releases("options.tar.gz") {
        let mut cluster = restore_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        cluster.run_dev();
        assert_eq!(set_order(&cluster, "sessions"), "timestamp");
        assert_eq!(set_order(&cluster, "default"), "executor");
        cluster.cli("keyspace alter sessions --set-order executor").exits(0);
        assert_eq!(set_order(&cluster, "sessions"), "executor");
        assert_eq!(cluster.cli("get sessions/alice").exits(0).text(), "token");
    }
}
