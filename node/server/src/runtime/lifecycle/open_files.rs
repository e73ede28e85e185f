//! Divides the limit on open files between the store and the client connections.
//!
//! The store has a fixed reserve. The connections come next, and more open volumes get whatever they leave.

use crate::config::NodeConfig;
use crate::platform::OPEN_FILES_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The log target that operators know for the limit on connections.
const LOG_TARGET: &str = "anser_node::runtime::lifecycle::gateway";
/// The file descriptors that connections must leave for the store, HTTP and certificate files.
const DESCRIPTORS_RESERVED: u64 = 512;
/// The reserve includes this many open volumes, or a quarter of a lower limit.
const VOLUMES_RESERVED: u64 = 256;
/// Enough for a terabyte in full volumes.
const OPEN_VOLUMES_MAX: u64 = 16_384;

/// Raises the soft limit on open files to `needed`, as far as the hard limit allows. Returns the soft limit.
fn raise_limit(needed: u64) -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    let raised = needed.min(maximum.unwrap_or(OPEN_FILES_MAX));
    let is_raised =
        raised > current && setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }).is_ok();
    if is_raised { raised } else { current }
}

/// Raises the limit on open files for the volumes, and returns the number that may stay open.
pub(super) fn reserve_volumes(config: &NodeConfig) -> usize {
    let redis = config.gateway.as_ref().filter(|gateway| gateway.redis_address.is_some());
    let redis_connections = redis.map_or(0, |redis| redis.connections_max);
    let api_connections = config.api.as_ref().map_or(0, |api| api.connections_max);
    let connections = redis_connections.saturating_add(api_connections) as u64;
    let limit = raise_limit(connections.saturating_add(DESCRIPTORS_RESERVED + OPEN_VOLUMES_MAX));
    volumes_within(limit, connections) as usize
}

fn volumes_within(descriptors: u64, connections: u64) -> u64 {
    let spare = descriptors.saturating_sub(connections).saturating_sub(DESCRIPTORS_RESERVED);
    VOLUMES_RESERVED.min(descriptors / 4).saturating_add(spare).min(OPEN_VOLUMES_MAX)
}

/// Lowers the listeners' limits on connections in proportion, until all of them fit.
pub(super) fn share_descriptors(limits: Vec<&mut usize>) {
    let wanted: u128 = limits.iter().map(|limit| **limit as u128).sum();
    let allowed = reserve_descriptors(usize::try_from(wanted).unwrap_or(usize::MAX)) as u128;
    for limit in limits {
        *limit = ((*limit as u128 * allowed / wanted) as usize).max(1);
    }
}

/// Raises the limit on open files for `wanted` connections, and returns the number that fit. The store stops
/// if it cannot open a file, so connections must never use the last descriptors.
fn reserve_descriptors(wanted: usize) -> usize {
    let needed = (wanted as u64).saturating_add(DESCRIPTORS_RESERVED);
    let limit = raise_limit(needed);
    let allowed = connections_within(limit).min(wanted);
    if allowed < wanted {
        tracing::warn!(
            target: LOG_TARGET,
            "the limit of {limit} open files allows only {allowed} client connections; raise it to {needed} \
             (`ulimit -n`, or LimitNOFILE in systemd), or lower max_connections in [redis] or [api]"
        );
    }
    allowed
}

fn connections_within(descriptors: u64) -> usize {
    let connections = descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(descriptors / 8);
    usize::try_from(connections).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_get_what_the_connections_leave() {
        let limits = [256, 1024, 12_000, 65_536, u64::MAX];
        assert_eq!(limits.map(|limit| volumes_within(limit, 10_000)), [64, 256, 1744, 16_384, 16_384]);
    }

    #[test]
    fn connections_leave_descriptors_for_the_store() {
        assert_eq!([256, 1024, 65_536].map(connections_within), [32, 512, 65_024]);
    }
}
