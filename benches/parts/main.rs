//! A microbenchmark without sockets, threads or disks: a quorum round through the state machines.
//!
//! Run with `cargo measure parts`. `cargo test-benches` runs each case once. There are no pass/fail
//! thresholds: results vary with machine load, so compare only within one run.

#[path = "../../tests/budgets/machines.rs"]
mod machines;
mod round;
#[path = "../../tests/budgets/sample.rs"]
mod sample;

use criterion::Criterion;
use std::time::Duration;

fn main() {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .sample_size(50)
        .configure_from_args();
    round::bench(&mut criterion);
    criterion.final_summary();
}
