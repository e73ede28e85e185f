//! Scrubbing finds corruption in an SSTable that no client reads, and the node rebuilds the data from other
//! replicas.

use crate::store_check::store;
use anser_client::Level;
use anser_testkit::{SOON, Setup, TestCluster, wait_for};
use std::fs;

/// Scrubs all SSTables every two seconds. The memory limit is low enough to force flushes.
const SCRUBBED: Setup = Setup {
    words: &["--no-restart"],
    settings: &[("ANSER_LIMITS_SCRUB", "2s"), ("ANSER_LIMITS_MEMORY", "128MiB")],
    alone: false,
    confined: false,
};
const VALUES: u64 = 400;
/// Eight-byte words per value.
const WORDS: u64 = 8 << 10;

/// An incompressible value, so that it appears verbatim in the file.
fn value(number: u64) -> Vec<u8> {
    let word = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes();
    (number * WORDS..(number + 1) * WORDS).flat_map(word).collect()
}

#[test]
fn scrub_finds_and_repairs_corruption_in_unread_data() {
    let mut cluster = TestCluster::start_as(SCRUBBED);
    cluster.put_all(Level::All, (0..VALUES).map(|number| (format!("key-{number}"), value(number))));
    cluster.stop();
    // Startup verifies the data written since the previous start. Restart once, so that only the scrub can
    // find the corruption.
    cluster.run_dev();
    cluster.stop();
    let data = cluster.nodes[2].directory.join("data");
    let check = || store(&["check"], &data);
    check().exits(0);
    let tables = data.join("store/tables/db");
    let mut content = fs::read(&tables).unwrap();
    let oldest = &value(0)[..16];
    // If sled has moved the value, the old copy is still in the file.
    let places: Vec<usize> =
        (0..content.len() - oldest.len()).filter(|at| content[*at..].starts_with(oldest)).collect();
    assert!(!places.is_empty(), "the value is not in any SSTable");
    places.iter().for_each(|place| content[*place] ^= 1);
    fs::write(&tables, content).unwrap();
    check().exits(2);

    cluster.run_dev();
    let is_logged = || cluster.nodes[2].log().contains("replicas lost their data");
    wait_for("the corruption is found", SOON, is_logged);
    cluster.wait_healthy();
    cluster.stop();
    check().exits(0);
}
