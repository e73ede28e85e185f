//! A node that does not serve yet says so, and remembers the keyspace that its clients have selected.

use super::Connection;
use anser_testkit::standalone::Site;
use anser_testkit::{READY_WITHIN, wait_for};

#[test]
fn node_outside_a_cluster_fails_ping_and_keeps_the_selected_index() {
    let site = Site::new(1);
    let address = site.address(1);
    let node = site.start(1, site.node_command(1).env("ANSER_LISTEN_REDIS", &address));
    let mut redis = Connection::open(address.parse().unwrap());
    for line in ["PING", "GET k", "SELECT 1"] {
        redis.run(line).is_error("LOADING", "not serving");
    }
    assert!(redis.run("INFO").to_string().contains("\nloading:1"));

    site.anser(&["init", "--profile", "alice.toml", "--member", &format!("n1={address}")]).exits(0);
    wait_for("the node is ready", READY_WITHIN, || node.answers("/ready"));
    redis.expect("PING", "PONG");
    assert!(redis.run("INFO").to_string().contains("\nloading:0"));
    redis.run("SET k v").is_error("ERR", "no keyspace db1");
}
