//! Real clusters on this machine: processes that are killed, stopped and refused, sockets, disks, the command line and the SDK.
//!
//! One module a promise; what they share is in `harness` (clusters, processes, pages) and `ledger` (what was written, and
//! what must be there after). Every wait is for a condition with a deadline. Deliberately absent: what the simulator can
//! show in virtual time.

// A test says what went wrong by panicking, also outside of the functions that are tests themselves.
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
