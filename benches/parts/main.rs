//! Microbenchmarks without sockets, threads or disks: codec, versions, placement, memtable, and a quorum
//! round through the state machines.
//!
//! Run one group with `cargo measure parts -- codec`. `cargo test-benches` runs each case once. There
//! are no pass/fail thresholds: results vary with machine load, so compare only within one run.

mod codec;
mod memtable;
mod placement;
mod round;
mod sample;
mod versions;

use criterion::Criterion;
use std::time::Duration;

fn main() {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .sample_size(50)
        .configure_from_args();
    codec::bench(&mut criterion);
    versions::bench(&mut criterion);
    placement::bench(&mut criterion);
    memtable::bench(&mut criterion);
    round::bench(&mut criterion);
    criterion.final_summary();
}
