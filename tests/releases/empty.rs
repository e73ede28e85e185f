//! The current build starts a cluster on the saved directory of a node that had entered none.
//!
//! `save_empty.sh` created the fixtures, which have the format `11-empty`.

use crate::data::start_saved;
use anser_testkit::{READY_WITHIN, Setup, wait_for};

#[test]
fn saved_empty_directory_enters_a_cluster() {
    for archive in crate::of_releases("empty.tar.gz") {
        let cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        cluster.cli("put greeting hello").exits(0);
        assert_eq!(cluster.cli("get greeting").exits(0).text(), "hello");
        wait_for("the directory has the newest format", READY_WITHIN, || {
            cluster.nodes[0].has_newest_format()
        });
    }
}
