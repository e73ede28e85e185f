//! Damage in a table that nobody reads: the node finds it by itself, and the other replicas make it good.

use crate::harness::{SOON, Setup, TestCluster, block_on, wait_for};
use crate::ledger::{keyspace, name};
use crate::store_check::store;
use anser_client::{Level, PutOptions};
use std::fs;

/// All tables are written anew within two seconds, and there are some: memory keeps less than is stored.
const SCRUBBED: Setup = Setup {
    words: &["--no-restart"],
    settings: &[("ANSER_LIMITS_SCRUB", "2s"), ("ANSER_LIMITS_MEMORY", "128MiB")],
    alone: false,
    confined: false,
};
const VALUES: u64 = 400;
/// Of eight bytes each.
const WORDS: u64 = 8 << 10;

/// No bytes that could be packed: they lie in the file as they are.
fn value(number: u64) -> Vec<u8> {
    let word = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes();
    (number * WORDS..(number + 1) * WORDS).flat_map(word).collect()
}

#[test]
fn damage_that_nobody_reads_is_found_and_made_good() {
    let mut cluster = TestCluster::start_as(SCRUBBED);
    block_on(async {
        let client = cluster.client().await;
        let options = PutOptions { level: Some(Level::All), timeout: SOON, ..PutOptions::default() };
        for number in 0..VALUES {
            let key = name(&format!("key-{number}"));
            client.put(&keyspace(), &key, value(number), options.clone()).await.unwrap();
        }
    });
    cluster.stop();
    // What was written since the last start is read at the next one: damage there is found then.
    cluster.run_dev();
    cluster.stop();
    let node = cluster.nodes[2].directory.clone();
    let (data, log) = (node.join("data"), node.join("log"));
    let check = || store(&["check"], &data);
    check().exits(0);
    let tables = data.join("store/tables/db");
    let mut content = fs::read(&tables).unwrap();
    let oldest = &value(0)[..16];
    // Where sled moved it, the old place is there too.
    let places: Vec<usize> =
        (0..content.len() - oldest.len()).filter(|at| content[*at..].starts_with(oldest)).collect();
    assert!(!places.is_empty(), "it is in no table");
    places.iter().for_each(|place| content[*place] ^= 1);
    fs::write(&tables, content).unwrap();
    check().exits(2);

    cluster.run_dev();
    let is_told = || fs::read_to_string(&log).unwrap().contains("copies lost what they held");
    wait_for("the damage to be found", SOON, is_told);
    cluster.wait_whole();
    cluster.stop();
    check().exits(0);
}
