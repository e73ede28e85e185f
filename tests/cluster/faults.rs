//! Faults injected inside the node: actor panics and a slow disk.
//!
//! Needs the feature `faults`: `cargo test --features faults --test cluster faults`.

mod panics;
mod slow_disk;
