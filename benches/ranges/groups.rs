//! The cost of a group's latest keys, and of one very large group.

use crate::bench::{Bench, GROUPED, OUTSTANDING, Operation};
use anser_benches::load::{self, any_of};

const GROUP_KEYS: u64 = 100;
const LATEST: u64 = 20;
/// The large group is filled in this many equal steps.
const FILL_STEPS: u64 = 5;

fn event(group: u64, sequence: u64) -> String {
    format!("{{user{group}}}{sequence:08}")
}

fn get(bench: &Bench, keyspace: &str, key: impl Fn(u64) -> String + Clone + 'static) -> impl Operation {
    let keyspace = bench.keyspace(keyspace);
    async move |n| {
        assert!(keyspace.get(key(n)).await.map_err(|error| error.to_string())?.is_some());
        Ok(())
    }
}

/// Compares the latest keys of a scattered group with a get of one of them, at two sizes of the keyspace.
pub async fn latest(bench: &Bench) {
    let mut filled = 0;
    for keys in [100_000, 2_000_000].map(|keys| bench.scaled(keys)) {
        let groups = keys / GROUP_KEYS;
        let added = groups - filled;
        // In order of time, as events arrive, which spreads every group over the SSTables.
        bench.put_all(GROUPED, 0..added * GROUP_KEYS, move |n| event(filled + n % added, n / added)).await;
        filled = groups;
        let get =
            get(bench, GROUPED, move |n| event(any_of(groups, n), GROUP_KEYS - 1 - n / groups % LATEST));
        let keyspace = bench.keyspace(GROUPED);
        let range = async move |n| {
            let mut range = keyspace.range(format!("user{}", any_of(groups, n))).reverse().limit(LATEST);
            let mut found = 0;
            while let Some(entry) = range.next_value().await {
                entry.map_err(|error| error.to_string())?;
                found += 1;
            }
            assert_eq!(found, LATEST);
            Ok(())
        };
        for outstanding in [1, OUTSTANDING] {
            let [get, range] = bench.compare(outstanding, get.clone(), range.clone()).await;
            println!("{keys} keys, {outstanding} in flight\n  get: {get}\n  latest {LATEST}: {range}");
            println!(
                "  ratio: {:.2} in time, {:.2} in CPU (target 3)",
                get.per_second / range.per_second,
                range.cpu_us / get.cpu_us
            );
        }
    }
}

/// Fills one group in scattered order, and reads other keys before and after.
pub async fn fill(bench: &Bench) {
    let others = bench.scaled(20_000);
    bench.put_all("default", 0..others, load::key).await;
    bench.put_all(GROUPED, 0..others, |n| event(n + 1, 0)).await;
    let read_others = async |when: &str| {
        let plain = get(bench, "default", move |n| load::key(any_of(others, n)));
        let grouped = get(bench, GROUPED, move |n| event(any_of(others, n) + 1, 0));
        let [plain, grouped] = bench.compare(OUTSTANDING, plain, grouped).await;
        println!("gets {when}\n  in another keyspace: {plain}\n  in other groups: {grouped}");
    };
    let keys = bench.scaled(1_000_000);
    let step = keys / FILL_STEPS;
    // The same number of ordinary keys is the baseline, and also flushes the others to SSTables.
    let ordinary = bench.put_all("default", others..others + keys, load::key).await;
    println!("{keys} ordinary keys: {ordinary}");
    read_others("without the large group").await;
    for start in (0..FILL_STEPS).map(|nth| nth * step) {
        let cost = bench.put_all(GROUPED, start..start + step, move |n| event(0, any_of(keys, n))).await;
        println!("keys {start} to {} of one group: {cost}", start + step);
    }
    read_others("with the large group").await;
}
