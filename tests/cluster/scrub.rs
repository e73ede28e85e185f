//! Scrubbing finds corruption in an SSTable that no client reads, and the node fetches the damaged keys
//! from other replicas.

use crate::healing::bit_rot::{Damage, HOLES_FOUND, HOLES_REPAIRED, damage_first};
use crate::store_check::store;
use anser_client::Level;
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, wait_for};

/// The memory limit is low enough to force flushes.
const SMALL_MEMORY: (&str, &str) = ("ANSER_LIMITS_MEMORY", "128MiB");
const UNSCRUBBED: Setup =
    Setup { words: &["--no-restart"], settings: &[SMALL_MEMORY], alone: false, confined: false };
/// Scrubs all tables every two seconds.
const SCRUBBED: &[(&str, &str)] = &[("ANSER_LIMITS_SCRUB", "2s"), SMALL_MEMORY];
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
    let mut cluster = TestCluster::start_as(UNSCRUBBED);
    cluster.put_all(Level::All, (0..VALUES).map(|number| (format!("key-{number}"), value(number))));
    cluster.stop();
    let data = cluster.nodes[2].directory.join("data");
    let check = || store(&["check"], &data);
    check().exits(0);
    assert!(damage_first(&data, [value(0)], Damage::BeyondParity).is_some(), "the value is not in any table");
    check().exits(2);

    cluster.set_settings(SCRUBBED);
    cluster.run_dev();
    let metric = |name| cluster.nodes[2].metric(name, &[]);
    wait_for("the corruption is found", SOON, || metric(HOLES_FOUND) > 0.0);
    wait_for("the hole is repaired", SOON, || metric(HOLES_REPAIRED) == metric(HOLES_FOUND));
    assert!(cluster.cli("get key-0 --consistency all").exits(0).out == value(0));
    cluster.wait_healthy();
    // The repair leaves the bad block as garbage in its value table, until that is vacated.
    wait_for("the bad block is gone", 4 * READY_WITHIN, || {
        cluster.stop();
        let is_intact = check().code == 0;
        if !is_intact {
            cluster.run_dev();
            cluster.wait_healthy();
        }
        is_intact
    });
}
