//! Load generation for any store: closed loops, which keep a fixed number of operations in flight, and open
//! loops, which start them at a fixed rate.

use futures_util::{StreamExt, stream};
use hdrhistogram::Histogram;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Upper bound of the latency histogram. Longer latencies are clamped.
const LATENCY_US_MAX: u64 = 60_000_000;
/// The most operations that a late open loop starts before the replies get their turn.
const BURST_MAX: u32 = 256;

/// The result of a load run.
pub struct LoadResult {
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
) -> LoadResult {
    run_at(None, outstanding, more, operation).await
}

/// Like [`run`], but with a `pace` each call waits until it is due, and its latency counts from then.
pub async fn run_at(
    pace: Option<Pace>,
    outstanding: u64,
    more: impl Fn(u64) -> bool + Clone + 'static,
    operation: impl AsyncFn(u64) -> Result<(), String> + Clone + 'static,
) -> LoadResult {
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
                let asked = match pace {
                    Some(pace) => {
                        let n = u32::try_from(n).unwrap();
                        pace.wait(n).await;
                        pace.due(n)
                    }
                    None => Instant::now(),
                };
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
    LoadResult {
        elapsed: started.elapsed(),
        latency_us: Rc::into_inner(latency_us).unwrap().into_inner(),
        failed: u64::try_from(failures.len()).unwrap(),
        failure: failures.into_iter().next(),
    }
}

/// Starts operations at a fixed rate for `time`, however many are in flight. Each gets the time at which it
/// was due. The unfinished ones stay in `tasks`, so that the next phase of a load can follow without a pause.
pub async fn open_loop<F: Future<Output = ()> + 'static>(
    per_second: f64,
    time: Duration,
    tasks: &mut JoinSet<()>,
    operation: impl Fn(Instant) -> F,
) {
    let pace = Pace::start(per_second);
    let end = pace.due(0) + time;
    for n in (0..).take_while(|n| pace.due(*n) < end) {
        pace.wait(n).await;
        tasks.spawn_local(operation(pace.due(n)));
        while let Some(finished) = tasks.try_join_next() {
            finished.unwrap();
        }
    }
    tokio::time::sleep_until(end.into()).await;
}

/// Runs `operations` with at most `outstanding` in flight, and returns their results in order of completion.
/// Unlike [`run`], it measures nothing and spawns no task, so the operations may borrow.
pub async fn concurrently<T>(
    outstanding: usize,
    operations: impl IntoIterator<Item: Future<Output = T>>,
) -> Vec<T> {
    stream::iter(operations).buffer_unordered(outstanding).collect().await
}

/// The start times of operations at a fixed rate.
#[derive(Clone, Copy)]
pub struct Pace {
    started: Instant,
    per_second: f64,
}

impl Pace {
    /// A schedule whose operation 0 is due now.
    pub fn start(per_second: f64) -> Pace {
        Pace { started: Instant::now(), per_second }
    }

    /// The time at which operation `n` is due. Measure latency from it, to avoid coordinated omission.
    pub fn due(self, n: u32) -> Instant {
        self.started + Duration::from_secs_f64(f64::from(n) / self.per_second)
    }

    /// Waits until operation `n` is due.
    pub async fn wait(self, n: u32) {
        let due = self.due(n);
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        } else if n.is_multiple_of(BURST_MAX) {
            tokio::task::yield_now().await;
        }
    }
}
