//! A get of a damaged key names the damage through every interface, in both keyspace modes.

use super::bit_rot::{Damage, damage_first, value};
use super::keys::{Keys, VALUE_BYTES};
use crate::redis::{AVAILABLE, Gateways, LINEARIZABLE};
use anser_client::ErrorKind;
use anser_testkit::api_client::Http;
use anser_testkit::{READY_WITHIN, SOON, Setup, TestNode, block_on, wait_for};

/// The memory limit is low enough to force flushes. A read that waits for its timeout fails the test.
const SETUP: Setup = Setup {
    words: &["--no-restart"],
    settings: &[("ANSER_LIMITS_MEMORY", "128MiB"), ("ANSER_TESTING_REQUEST_TIMEOUT", "1m")],
    alone: false,
    confined: false,
};
const KEYS: usize = 3000;
const REASON: &str = "the key is damaged";

/// Damages one of the keys beyond what parity restores, and returns that key.
fn damage<'a>(node: &TestNode, keys: &'a [String]) -> &'a str {
    let mut index = None;
    wait_for("one of the keys is in a table", READY_WITHIN, || {
        let _paused = node.pause();
        let values = keys.iter().map(|key| value(key, 0, VALUE_BYTES));
        index = damage_first(&node.directory.join("data"), values, Damage::BeyondParity);
        index.is_some()
    });
    &keys[index.unwrap()]
}

/// Damages a key on one node while another is dead, and reads it at both remaining nodes.
fn assert_reads_name_the_damage(keyspace: &'static str, database: u32) {
    let gateways = Gateways::start_as(SETUP);
    let cluster = &gateways.cluster;
    let keys = block_on(async { Keys::fill(&cluster.client().await, keyspace, KEYS).await }).unchanged();
    wait_for("the format is raised", READY_WITHIN, || cluster.nodes.iter().all(TestNode::has_newest_format));
    cluster.take_down(&[2]);
    let key = damage(&cluster.nodes[0], &keys);
    let path = format!("{keyspace}/{key}");
    wait_for("a get finds the damage", READY_WITHIN, || cluster.anser(&["get", &path]).err.contains(REASON));

    cluster.anser(&["get", &path]).refused(3, &[REASON, "damaged keys on n1"]);
    block_on(async {
        let handle = cluster.client().await.keyspace(keyspace).with_timeout(SOON * 10);
        let error = tokio::time::timeout(SOON, handle.entry(key)).await.unwrap().unwrap_err();
        assert!(error.is_damaged_key() && error.is_retryable(), "{error}");
        assert_eq!(error.kind(), ErrorKind::Unavailable);
    });
    for node in [0, 1] {
        gateways.connect(node, database).run(&format!("GET {key}")).is_error("NOREPLICAS", REASON);
        Http::open(cluster.nodes[node].http).get(&format!("kv/{path}")).refused(503, REASON);
    }
}

#[test]
#[ignore = "writes much data"]
fn get_of_a_damaged_key_says_so_in_an_available_keyspace() {
    assert_reads_name_the_damage("default", AVAILABLE);
}

#[test]
#[ignore = "writes much data"]
fn get_of_a_damaged_key_says_so_in_a_linearizable_keyspace() {
    assert_reads_name_the_damage("db2", LINEARIZABLE);
}
