//! The current build keeps the exclusions and confirmations of a saved cluster.
//!
//! `save_confirmations.sh` created the fixtures. n5 died, and n4 confirmed that before it died too. Without
//! the saved confirmation, each would hold the other's removal.

use crate::data::restore_saved;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, Setup, node_command, wait_for};

#[test]
fn saved_confirmations_let_members_that_died_in_turn_be_removed() {
    for archive in crate::of_releases("confirmations.tar.gz") {
        let cluster = restore_saved(&archive, Setup { words: &["--nodes", "5"], ..Setup::default() });
        let running = [0, 1, 2].map(|index| {
            let node = &cluster.nodes[index];
            let mut command = node_command(node.directory.join("node.toml"));
            command.env("ANSER_CLUSTER_REPLACE_AFTER", "1s").env("ANSER_CLUSTER_REMOVE_AFTER", "1s");
            StandaloneNode::start(command, node.http, node.directory.join("log"))
        });
        wait_for("both are removed", READY_WITHIN, || {
            let ring = cluster.cli("cluster ring --json").exits(0).json();
            ring["members"].as_object().is_some_and(|members| members.len() == 3)
        });
        assert_eq!(cluster.cli("get k --consistency all").exits(0).text(), "kept");
        running.into_iter().for_each(StandaloneNode::stop);
    }
}
