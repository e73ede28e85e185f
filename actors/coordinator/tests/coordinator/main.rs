//! Tests of the coordinator's public interface: the exact effects of single steps, and randomized clusters of
//! coordinators with fake replicas and injected faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "tests")]

mod affinity;
mod channels;
mod cluster;
mod copies;
mod faults;
mod feeds;
mod gets;
mod interval;
mod journals;
mod puts;
mod registers;
mod relays;
mod rig;
mod scans;
mod shedding;
mod snapshots;
mod updates;
mod watches;
