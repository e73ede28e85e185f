//! End-to-end tests of real clusters on this machine: processes, sockets, disks, the command line and the
//! SDK. `cargo test-all --test cluster NAME` runs some of them. `tests/smoke` has those of `cargo test`.
//!
//! Each module tests one guarantee, with the clusters and workloads of `anser_testkit`. Every wait is for a
//! condition with a deadline. Anything that the simulator can check in virtual time is tested there instead.

// Tests report failures by panicking, in helper functions too.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod accepted_loss;
mod access;
mod api;
mod backup;
mod ca_rotation;
mod certificate_checks;
mod certificate_expiry;
mod certificates;
mod conditional_writes;
mod config_drift;
mod console;
mod data_centres;
mod delete_keys;
mod demo;
mod dev;
// Its faults are injected with LD_PRELOAD.
#[cfg(target_os = "linux")]
mod disk_faults;
mod disk_full;
mod environment;
mod events;
mod expiry;
// It needs `prlimit`.
#[cfg(target_os = "linux")]
mod failed_writes;
mod failure_detection;
#[cfg(feature = "faults")]
mod faults;
mod first_use;
mod gateway_certificates;
mod groups;
mod healing;
mod host_names;
mod http_endpoints;
mod http_hosts;
mod http_limits;
mod init;
mod join_tokens;
mod keyspaces;
mod killed_cluster;
mod killed_node;
mod kubernetes_secrets;
mod large_collections;
mod large_states;
mod linearizable;
mod load;
mod members;
mod non_members;
mod opening;
mod protocol_upgrade;
mod quarantine;
mod quotas;
mod rebuild;
mod reconcile;
mod redis;
mod refused_nodes;
mod refused_requests;
mod replication_factor;
mod replication_lag;
mod request_threads;
mod salvage;
mod sample_data;
mod scan;
mod scrub;
mod sdk;
#[cfg(target_os = "linux")]
mod service_unit;
mod site_failover;
mod slow_requests;
mod soak;
mod stale_metrics;
mod stalls;
mod store_check;
mod tombstone_gc;
mod top;
mod twenty_nodes;
mod types;
mod udp_garbage;
mod value_tables;
mod watches;
