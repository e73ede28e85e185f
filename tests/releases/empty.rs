//! The current build starts a cluster on the saved directory of a node that had entered none.
//!
//! `save_empty.sh` created the fixtures, which have the format `11-empty`.

use crate::data::restore_saved;
use anser_testkit::{READY_WITHIN, Setup, wait_for};

#[test]
fn saved_empty_directory_enters_a_cluster() {
    for archive in crate::of_releases("empty.tar.gz") {
        let mut cluster = restore_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        cluster.run_dev();
        cluster.wait_healthy();
        assert_eq!(cluster.nodes[0].page("/api/v1/cluster")["this_node"]["set_aside"], serde_json::json!([]));
        cluster.cli("put greeting hello").exits(0);
        assert_eq!(cluster.cli("get greeting").exits(0).text(), "hello");
        wait_for("the directory has the newest format", READY_WITHIN, || {
            cluster.nodes[0].has_newest_format()
        });
    }
}
