//! Tests of the coordinator's public interface: the exact effects of single steps, and randomized clusters of
//! coordinators with fake replicas and injected faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "tests")]

mod gets;
mod interval;
mod puts;
mod rig;
mod storms;
mod weather;
