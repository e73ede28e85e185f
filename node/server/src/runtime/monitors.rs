//! Background tasks and threads that watch for trouble, and log it, publish it or end the process.

pub(super) mod client_expiry;
pub(super) mod config_drift;
pub(super) mod disk_hang;
pub(super) mod disk_space;
pub(super) mod keyspace_limits;
pub(super) mod partial_cuts;
pub(super) mod quarantine;
pub(super) mod removed_peers;
pub(super) mod stalled_rebuild;
pub(super) mod stuck_actors;
pub(super) mod upgrade;
pub(super) mod usage_reports;
pub(super) mod wan_traffic;
