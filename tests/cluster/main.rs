//! End-to-end tests of real clusters on this machine: processes, sockets, disks, the command line and the
//! SDK.
//!
//! Each module tests one guarantee. They share `harness` (clusters, processes, HTTP), `standalone` (nodes
//! without `anser dev`) and `ledger` (a workload that checks its own writes). Every wait is for a condition
//! with a deadline. Anything that the simulator can check in virtual time is tested there instead.

// Tests report failures by panicking, in helper functions too.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod accepted_loss;
mod access;
mod certificate_expiry;
mod certificates;
mod command_line;
mod config_drift;
mod demo;
mod detection;
mod dev;
mod disk_faults;
mod disk_room;
mod drain;
mod fallbacks;
#[cfg(feature = "faults")]
mod faults;
mod flat;
mod forgetting;
mod founding;
mod garbage;
mod harness;
mod http_limits;
mod keyspaces;
mod killed_cluster;
mod killed_node;
mod large_states;
mod ledger;
mod load;
mod lone;
mod members;
mod names;
mod new_version;
mod non_members;
mod pages;
mod rebuild;
mod refused_nodes;
mod refused_requests;
mod replication_lag;
mod samples;
mod scrub;
mod service_unit;
mod siblings;
mod stale_metrics;
mod store_check;
mod surroundings;
mod trial;
