//! The cost of a change in a watched group, which must not depend on the size of the group.

use crate::bench::{Bench, GROUPED, Operation};
use anser_benches::load::{self, any_of};
use anser_client::watch::RangeEvent;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;
use tokio::sync::Mutex;

const SMALL_KEYS: u64 = 10;
const LARGE_KEYS: u64 = 100_000;

/// Compares a put and its report in a small group and in a large one.
pub async fn measure(bench: &Bench) {
    let large_keys = bench.scaled(LARGE_KEYS);
    let small = reported_put(bench, SMALL_KEYS).await;
    let large = reported_put(bench, large_keys).await;
    let [small, large] = bench.compare(1, small, large).await;
    println!("a put and its report\n  {SMALL_KEYS} keys: {small}\n  {large_keys} keys: {large}");
    println!(
        "  ratio: {:.2} in time, {:.2} in CPU (target 2)",
        small.per_second / large.per_second,
        large.cpu_us / small.cpu_us
    );
}

/// Fills and watches a group. The operation overwrites a scattered key, and awaits its report.
async fn reported_put(bench: &Bench, keys: u64) -> impl Operation {
    let key = move |n| format!("{{of{keys}}}{n:08}");
    bench.put_all(GROUPED, 0..keys, key).await;
    let keyspace = bench.keyspace(GROUPED);
    let mut watch = keyspace.range(format!("of{keys}")).watch();
    let started = Instant::now();
    let mut listed = 0;
    while watch.next_event().await.unwrap().unwrap() != RangeEvent::Listed {
        listed += 1;
    }
    assert_eq!(listed, keys);
    println!("the first listing of {keys} keys: {:.2?}", started.elapsed());
    let watch = Rc::new(Mutex::new(watch));
    let writes = Rc::new(Cell::new(keys));
    async move |n| {
        writes.update(|writes| writes + 1);
        let key = key(any_of(keys, n));
        let value = load::value(writes.get());
        keyspace.put(key.clone(), value.clone()).await.map_err(|error| error.to_string())?;
        let change = watch.lock().await.next().await.unwrap().map_err(|error| error.to_string())?;
        assert_eq!(change.key.to_string(), key);
        assert_eq!(change.versions[0].value, value);
        Ok(())
    }
}
