//! The current build restores the snapshots that `save_snapshot.sh` has saved, and recognizes them.

use anser_testkit::TestCluster;

#[test]
fn saved_snapshot_is_restored() {
    for file in crate::of_releases("snapshot.anser") {
        let cluster = TestCluster::start_with(&["--nodes", "1"]);
        let restored = cluster.anser(&["restore", file.to_str().unwrap(), "--json"]).exits(0).json();
        assert_eq!(restored["snapshots"], serde_json::json!(["bank"]));
        assert_eq!(cluster.cli("get bank/ada").exits(0).text().trim(), "100");
        assert_eq!(cluster.cli("get greeting").exits(0).text().trim(), "hello");
    }
}
