//! The current build completes the committed transactions of a saved cluster, and discards the others.
//!
//! `save_transactions.sh` created the fixtures. Their `expected.json` has the value that each key must get.

mod save;

use crate::data::{check_directories, start_saved};
use anser_testkit::{READY_WITHIN, Setup, TestCluster, block_on, wait_for};
use std::collections::BTreeMap;
use std::fs;

const KEYSPACE: &str = "bank";
const EXPECTED_FILE: &str = "expected.json";

/// The value of each key; `None` for a deleted one.
type Values = BTreeMap<String, Option<String>>;

#[test]
fn reads_resolve_saved_intents_by_their_commit_records() {
    for archive in crate::of_releases("transactions.tar.gz") {
        let cluster = start_saved(&archive, Setup::default());
        assert_outcomes(cluster);
    }
}

#[test]
fn saved_transactions_end_without_requests() {
    let settings = &[("ANSER_TESTING_RETRY_WINDOW", "5s")];
    for archive in crate::of_releases("transactions.tar.gz") {
        let cluster = start_saved(&archive, Setup { settings, ..Setup::default() });
        // Tombstone GC tracks intents and commit records like tombstones.
        wait_for("no intent or commit record remains", 3 * READY_WITHIN, || {
            resolutions(&cluster) > 0.0 && cluster.metric("anser_tombstones", &[]) == 0.0
        });
        assert_outcomes(cluster);
    }
}

fn resolutions(cluster: &TestCluster) -> f64 {
    cluster.metric("anser_transaction_resolutions_total", &[])
}

/// Asserts that every key has its expected value, and can be locked again.
fn assert_outcomes(mut cluster: TestCluster) {
    let expected: Values =
        serde_json::from_slice(&fs::read(cluster.dir.join(EXPECTED_FILE)).unwrap()).unwrap();
    block_on(async {
        let client = cluster.client().await;
        let bank = client.keyspace(KEYSPACE).text().with_timeout(READY_WITHIN);
        // In this order, secondaries are read before their primaries, and so have to ask for the outcome.
        for (key, value) in expected.iter().rev() {
            assert_eq!(&bank.get(key).await.unwrap(), value, "{key}");
        }
        assert!(resolutions(&cluster) > 0.0, "the saved cluster had no intent");
        let keys = Vec::from_iter(expected.keys());
        let locked = bank.transaction(|tx| {
            let keys = keys.clone();
            async move { tx.get_many(keys).await }
        });
        assert_eq!(locked.await.unwrap(), Vec::from_iter(expected.values().cloned()));
    });
    cluster.stop();
    check_directories(&cluster);
}
