//! The current build restores the incremental backups that `save_chain.sh` has saved.

use anser_testkit::TestCluster;

#[test]
fn saved_chain_is_restored() {
    for newest in crate::of_releases("chain-3.anser") {
        let cluster = TestCluster::start_with(&["--nodes", "1"]);
        cluster.anser(&["restore", newest.to_str().unwrap()]).exits(0);
        let listed = cluster.cli("scan --values").exits(0).text();
        let mut lines: Vec<&str> = listed.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, ["added\tthird", "changed\tsecond", "kept\tfirst"]);
    }
}
