//! Faults injected inside the node: actor panics and a slow disk.
//!
//! Needs the feature `faults`: `cargo test-all --features faults --test cluster faults`.

mod panics;
mod slow_disk;
