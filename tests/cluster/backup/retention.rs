//! The last good backups outlive the loss of their data, and are not mixed with those of its successor.

use super::{ONE_NODE, path_in};
use anser_testkit::TestCluster;
use std::fs;

#[test]
fn good_backup_survives_an_emptied_and_a_new_cluster() {
    let store = tempfile::tempdir().unwrap();
    let job = format!("backup {} --keep 1 --json", path_in(store.path(), "shop-{time}.anser"));
    let parts = ["1", "2"].map(|number| path_in(store.path(), number));
    let old = TestCluster::start_as(ONE_NODE);
    old.cli("keyspace create orders").exits(0);
    old.cli("put orders/1 bread").exits(0);
    let good = old.cli(&job).exits(0).json()["file"].as_str().unwrap().to_owned();
    old.cli("keyspace drop orders").exits(0);
    for _ in 0..2 {
        let emptied = old.cli(&job).exits(0);
        assert!(emptied.err.contains(&format!("spares {good}: it has 1 keys")), "{}", emptied.err);
    }
    assert_eq!(fs::read_dir(store.path()).unwrap().count(), 2, "the empty backups replace each other");
    old.cli(&format!("backup {} --part 1/2", parts[0])).exits(0);
    drop(old);

    let new = TestCluster::start_as(ONE_NODE);
    new.cli("put unrelated 1").exits(0);
    new.cli(&job).exits(0).reports(&["another cluster"]);
    new.cli(&format!("restore {good} --keyspace orders")).exits(0);
    assert_eq!(new.cli("get orders/1").exits(0).text(), "bread");

    new.cli(&format!("backup {} --part 2/2", parts[1])).exits(0);
    let mixed = format!("restore {} --keyspace default --into mixed", parts.join(" "));
    new.cli(&mixed).refused(2, &["different clusters", "--allow-mixed"]);
    new.cli(&format!("{mixed} --allow-mixed")).exits(0);
}
