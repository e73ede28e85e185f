//! A closed-loop load generator that works with any store, and the keys and values that it uses.

use bytes::Bytes;
use hdrhistogram::Histogram;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const VALUE_BYTES: usize = 100;
/// Coprime to the key counts in use, so that gets visit all keys in scattered order.
const STRIDE: u64 = 61_813;
/// Upper bound of the latency histogram. Longer latencies are clamped.
const LATENCY_US_MAX: u64 = 60_000_000;

/// The result of a load run.
pub struct Run {
    pub elapsed: Duration,
    /// One sample per operation.
    pub latency_us: Histogram<u64>,
    pub failed: u64,
    /// The first failure.
    pub failure: Option<String>,
}

/// Calls `operation` with 0, 1, 2, ... while `more` returns true, keeping `outstanding` calls in flight.
pub async fn run(
    outstanding: u64,
    more: impl Fn(u64) -> bool + Clone + 'static,
    operation: impl AsyncFn(u64) -> Result<(), String> + Clone + 'static,
) -> Run {
    let next = Rc::new(Cell::new(0));
    let latency_us = Rc::new(RefCell::new(Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).unwrap()));
    let mut failures = Vec::new();
    let started = Instant::now();
    let mut workers = JoinSet::new();
    for _ in 0..outstanding {
        let next = next.clone();
        let latency_us = latency_us.clone();
        let more = more.clone();
        let operation = operation.clone();
        workers.spawn_local(async move {
            let mut failures = Vec::new();
            while more(next.get()) {
                let n = next.replace(next.get() + 1);
                let asked = Instant::now();
                failures.extend(operation(n).await.err());
                latency_us
                    .borrow_mut()
                    .saturating_record(u64::try_from(asked.elapsed().as_micros()).unwrap());
            }
            failures
        });
    }
    while let Some(worker) = workers.join_next().await {
        failures.append(&mut worker.unwrap());
    }
    Run {
        elapsed: started.elapsed(),
        latency_us: Rc::into_inner(latency_us).unwrap().into_inner(),
        failed: u64::try_from(failures.len()).unwrap(),
        failure: failures.into_iter().next(),
    }
}

/// The key number, below `keys`, that the `n`-th get reads.
pub fn any_of(keys: u64, n: u64) -> u64 {
    n * STRIDE % keys
}

/// The name of key `n`.
pub fn key(n: u64) -> String {
    format!("user:{n:011}")
}

/// The value of key `n`, distinct for each key.
pub fn value(n: u64) -> Bytes {
    let text = format!("{n:020}");
    Bytes::from(text.bytes().cycle().take(VALUE_BYTES).collect::<Vec<u8>>())
}
