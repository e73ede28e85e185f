//! Expired values free their space while a member is down, and are erased once it is back.

use anser_testkit::{SOON, Setup, TestCluster, wait_for};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
/// Values may be freed 12 s after their expiry.
const SETUP: Setup = Setup {
    words: &["--no-restart"],
    settings: &[("ANSER_TESTING_RETRY_WINDOW", "10s"), ("ANSER_LIMITS_MEMORY", "128MiB")],
    alone: false,
    confined: false,
};
const VALUE_BYTES: usize = 1 << 20;
/// Per keyspace. Together they fill several memtables.
const VALUES: usize = 12;
const KEYSPACES: [&str; 2] = ["tokens", "leases"];

#[test]
#[ignore = "waits for expiry and compaction"]
fn expired_values_free_their_space_while_a_member_is_down() {
    let mut cluster = TestCluster::start_as(SETUP);
    wait_for("the keyspace is created", SOON, || {
        cluster.cli("keyspace create tokens --compression off").code == 0
    });
    cluster.cli("keyspace create leases --compression off --mode linearizable").exits(0);
    cluster.wait_ring_known();
    cluster.cli("put tokens/lasting kept").exits(0);
    cluster.take_down(&[2]);
    let survivors = &cluster.nodes[..2];
    std::thread::scope(|scope| {
        // On a slow machine, the first values are freed before the last are written.
        for node in survivors {
            scope.spawn(|| {
                let table_bytes = || node.metric("anser_table_bytes", &[]);
                wait_for("values are flushed", PATIENCE, || table_bytes() > VALUE_BYTES as f64);
                wait_for("they count as expired", PATIENCE, || node.metric("anser_expired_bytes", &[]) > 0.0);
            });
        }
        for keyspace in KEYSPACES {
            for number in 0..VALUES {
                let words = ["put", &format!("{keyspace}/{number}"), "--ttl", "10s", "--timeout", "30s"];
                cluster.anser_with_input(&words, &vec![b'v'; VALUE_BYTES]).exits(0);
            }
        }
    });
    for node in survivors {
        let stored_bytes =
            || node.metric("anser_table_bytes", &[]) + node.metric("anser_memtable_bytes", &[]);
        wait_for("the values are freed", PATIENCE, || stored_bytes() < VALUE_BYTES as f64);
        wait_for("only stubs remain", PATIENCE, || {
            node.metric("anser_stubs", &[]) == VALUES as f64 && node.metric("anser_expired_bytes", &[]) == 0.0
        });
        assert!(node.metric("anser_tombstone_gc_paused_seconds", &[("cause", "member_down")]) > 10.0);
    }
    assert_eq!(cluster.cli("scan tokens").exits(0).text().lines().count(), 1);

    cluster.restart();
    wait_for("all keys are erased", PATIENCE, || cluster.metric("anser_tombstones", &[]) == 0.0);
    wait_for("GC has resumed", PATIENCE, || cluster.metric("anser_tombstone_gc_paused_seconds", &[]) == 0.0);
    assert_eq!(cluster.cli("get tokens/lasting --consistency all").exits(0).text().trim(), "kept");
    assert_eq!(cluster.cli("scan tokens").exits(0).text().lines().count(), 1);
}
