//! The current build continues the rebuilds that follow a saved acceptance of a loss.
//!
//! `save_acceptance.sh` created the fixtures. n2 and n3 have lost their data, and their status slots have
//! format 7. Without the acceptance, each would wait for the other.

use crate::data::restore_saved;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, Setup, node_command, wait_for};

#[test]
fn saved_acceptance_lets_the_rebuilds_finish() {
    for archive in crate::of_releases("acceptance.tar.gz") {
        let mut cluster = restore_saved(&archive, Setup::default());
        let start = |index: usize| {
            let node = &cluster.nodes[index];
            let command = node_command(node.directory.join("node.toml"));
            StandaloneNode::start(command, node.http, node.directory.join("log"))
        };
        let running = [1, 2].map(start);
        wait_for("the rebuilds wait for n1", READY_WITHIN, || {
            cluster.nodes[1..]
                .iter()
                .all(|node| node.metric("anser_partitions", &[("state", "joining")]) > 0.0)
        });
        running.into_iter().for_each(StandaloneNode::stop);

        cluster.run_dev();
        cluster.wait_healthy();
        assert_eq!(cluster.cli("get survivor --consistency all").exits(0).text(), "on the first node");
    }
}
